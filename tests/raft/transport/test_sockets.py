"""Listening sockets: their addresses, keepalive, and accepting connections."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import closing

import pytest

from raft.transport.sockets import KEEPALIVE_SECONDS, accept, listen_tcp, plain_host


def answers(host: str, port: int) -> bool:
    try:
        socket.create_connection((host, port), 5).close()
    except OSError:
        return False
    return True


def has_ipv6() -> bool:
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return True
    except OSError:
        return False


both_families = pytest.mark.skipif(not has_ipv6(), reason="needs IPv6")


@both_families
@pytest.mark.parametrize("host", ["", "0.0.0.0", "::"])
def test_wildcard_of_either_family_listens_on_both(host: str) -> None:
    with closing(listen_tcp(host, 0)) as sock:
        port = sock.getsockname()[1]
        assert answers("127.0.0.1", port)
        assert answers("::1", port)


@both_families
def test_two_wildcards_share_a_port_by_family() -> None:
    with closing(socket.create_server(("127.0.0.1", 0))) as free:
        port = free.getsockname()[1]
    written = [("0.0.0.0", port), ("::", port)]
    with (
        closing(listen_tcp("0.0.0.0", port, elsewhere=written[1:])) as four,
        closing(listen_tcp("::", port, elsewhere=written[:1])) as six,
    ):
        assert (four.family, six.family) == (socket.AF_INET, socket.AF_INET6)


@both_families
def test_wildcard_skips_a_family_that_another_program_uses() -> None:
    with closing(socket.create_server(("::1", 0), family=socket.AF_INET6)) as other:
        port = other.getsockname()[1]
        with closing(listen_tcp("0.0.0.0", port)):
            assert answers("127.0.0.1", port)
        with pytest.raises(OSError, match="in use"):
            listen_tcp("::", port)


def test_localhost_listens_on_ipv4() -> None:
    with closing(listen_tcp("localhost", 0)) as sock:
        assert sock.getsockname()[0] == "127.0.0.1"


def test_accepted_connections_inherit_the_keepalive() -> None:
    with closing(listen_tcp("127.0.0.1", 0)) as sock:
        client = socket.create_connection(sock.getsockname())
        accepted, _ = sock.accept()
        with client, accepted:
            assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
            idle = accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)
            assert idle == KEEPALIVE_SECONDS


@pytest.mark.parametrize(
    ("host", "plain"),
    [("::ffff:10.0.0.1", "10.0.0.1"), ("10.0.0.1", "10.0.0.1"), ("::1", "::1"), ("", "")],
)
def test_plain_host_of_a_mapped_ipv4_address(host: str, plain: str) -> None:
    assert plain_host(host) == plain


RETRY_SECONDS = 0.05


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with closing(listen_tcp("127.0.0.1", 0)) as sock:
        yield sock


async def test_accept_returns_connections_in_their_order(listener: socket.socket) -> None:
    waiting = asyncio.create_task(accept(listener, RETRY_SECONDS))
    await asyncio.sleep(0)
    clients = [socket.create_connection(listener.getsockname()) for _ in range(3)]
    accepted = [
        await waiting,
        await accept(listener, RETRY_SECONDS),
        await accept(listener, RETRY_SECONDS),
    ]
    assert [address for _, address in accepted] == [client.getsockname() for client in clients]
    for sock in (*clients, *(connection for connection, _ in accepted)):
        sock.close()


async def test_accept_that_is_cancelled_loses_no_connection(listener: socket.socket) -> None:
    reported = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: reported.append(context["message"]))
    waiting = asyncio.create_task(accept(listener, RETRY_SECONDS))
    await asyncio.sleep(0)
    with socket.create_connection(listener.getsockname()) as client:
        # The loop sees the connection and the cancellation in the same turn.
        loop.call_soon(loop.call_soon, waiting.cancel)
        with pytest.raises(asyncio.CancelledError):
            await waiting
        async with asyncio.timeout(5):
            connection, address = await accept(listener, RETRY_SECONDS)
        assert address == client.getsockname()
        connection.close()
    assert not reported
