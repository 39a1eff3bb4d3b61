"""The transport on real sockets, with and without TLS, against asyncio's on the other side."""

import asyncio
import errno
import gc
import random
import socket
import ssl
import struct
import weakref
from contextlib import asynccontextmanager

import pytest

from raft.aio import socket_transport
from raft.aio.connecting import start_protocol
from raft.aio.tls_session import PIECE_BYTES, TlsSession
from tests.support.authority import Authority
from tests.support.waiting import async_wait_until


class Recorder(asyncio.Protocol):
    def __init__(self):
        self.data = bytearray()
        self.events = []
        self.lost = asyncio.get_running_loop().create_future()

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.data += data

    def pause_writing(self):
        self.events.append("pause")

    def resume_writing(self):
        self.events.append("resume")

    def eof_received(self):
        self.events.append("eof")

    def connection_lost(self, error):
        self.lost.set_result(error)


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    authority = Authority(tmp_path_factory.mktemp("ca"))
    issued = authority.issue("server")
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(issued.cert_file, issued.key_file)
    return server, ssl.create_default_context(cafile=authority.ca_file)


@pytest.fixture(params=["plain", "tls"])
def contexts(request, tls):
    return tls if request.param == "tls" else (None, None)


def tcp_pair():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        far = socket.create_connection(listener.getsockname())
        near, _ = listener.accept()
    for sock in (near, far):
        sock.setblocking(False)
    return near, far


@asynccontextmanager
async def connected(contexts, protocol=Recorder):
    """Our server's protocol, and the protocol of asyncio's client."""
    server, client = contexts
    near, far = tcp_pair()
    async with asyncio.timeout(30):
        ours, (_, theirs) = await asyncio.gather(
            start_protocol(protocol, near, server),
            asyncio.get_running_loop().create_connection(
                Recorder, sock=far, ssl=client, server_hostname=client and "localhost"
            ),
        )
        yield ours, theirs
        ours.transport.abort()
        await ours.lost
        await theirs.lost
    assert near.fileno() == -1


async def test_writes_of_any_size_arrive_in_order_in_both_directions(contexts, seed: int):
    rng = random.Random(seed)
    sizes = [0, 1, 16383, 16384, 16385, PIECE_BYTES, PIECE_BYTES + 1, 3_000_000] * 3
    pieces = [rng.randbytes(size) for size in rng.sample(sizes, len(sizes))]
    whole = b"".join(pieces)
    async with connected(contexts) as (ours, theirs):
        for piece in pieces:
            ours.transport.write(rng.choice([bytes, bytearray, memoryview])(piece))
            theirs.transport.write(piece)
            await asyncio.sleep(0)
        await async_wait_until(lambda: len(ours.data) == len(theirs.data) == len(whole), 30)
        assert ours.data == theirs.data == whole


async def test_close_sends_all_that_was_written_and_drops_later_writes(contexts):
    async with connected(contexts) as (ours, theirs):
        theirs.transport.pause_reading()
        ours.transport.write(bytes(20_000_000))
        ours.transport.close()
        ours.transport.close()
        ours.transport.write(b"late")
        theirs.transport.resume_reading()
        assert (await ours.lost, await theirs.lost) == (None, None)
        assert theirs.data == bytes(20_000_000)
        assert ours.events == ["pause", "resume"]
        ours.transport.close()


async def test_close_gives_up_on_a_peer_that_does_not_read(contexts, monkeypatch):
    monkeypatch.setattr(socket_transport, "CLOSE_SECONDS_MAX", 0.05)
    async with connected(contexts) as (ours, theirs):
        theirs.transport.pause_reading()
        ours.transport.write(bytes(20_000_000))
        ours.transport.close()
        await ours.lost
        assert ours.transport.get_write_buffer_size() == 0
        theirs.transport.abort()


async def test_nothing_is_delivered_while_reading_is_paused(contexts):
    async with connected(contexts) as (ours, theirs):
        ours.transport.pause_reading()
        theirs.transport.write(b"last words")
        theirs.transport.close()
        await asyncio.sleep(0.05)
        assert (ours.data, ours.events) == (b"", [])
        ours.transport.resume_reading()
        assert await ours.lost is None
        assert (ours.data, ours.events) == (b"last words", ["eof"])


async def test_a_reset_ends_the_connection_and_frees_it_without_the_collector(contexts):
    gc.disable()
    try:
        async with connected(contexts) as (ours, theirs):
            sock = theirs.transport.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            theirs.transport.abort()
            assert isinstance(await ours.lost, ConnectionResetError)
        held = weakref.ref(ours.transport.get_extra_info("socket"))
        del ours
        await async_wait_until(lambda: held() is None, 5)
    finally:
        gc.enable()


async def test_a_failing_protocol_is_reported_and_disconnected(contexts):
    class Failing(Recorder):
        def data_received(self, data):
            raise KeyError(data)

    reported = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: reported.append(context))
    async with connected(contexts, Failing) as (ours, theirs):
        theirs.transport.write(b"x")
        assert [await ours.lost] == [context["exception"] for context in reported]


async def handshake_by_hand(far, client):
    """The client's session, whose last message of the handshake is not sent yet."""
    loop = asyncio.get_running_loop()
    session, received = TlsSession(client, "localhost"), b""
    while not session.shake_hands(received):
        await loop.sock_sendall(far, session.take_output())
        received = await loop.sock_recv(far, 1 << 16)
    return session


async def test_data_that_comes_with_the_handshake_or_byte_by_byte_is_delivered(tls):
    near, far = tcp_pair()
    with far:
        starting = asyncio.create_task(start_protocol(Recorder, near, tls[0]))
        session = await handshake_by_hand(far, tls[1])
        far.send(session.encrypt(b"early"))
        ours = await starting
        await async_wait_until(lambda: ours.data == b"early", 10)
        for byte in session.encrypt(b", slow") + session.close_notify():
            far.send(bytes([byte]))
            await asyncio.sleep(0.001)
        assert await asyncio.wait_for(ours.lost, 10) is None
        assert (ours.data, ours.events) == (b"early, slow", ["eof"])


async def test_a_damaged_record_ends_the_connection(tls):
    near, far = tcp_pair()
    with far:
        starting = asyncio.create_task(start_protocol(Recorder, near, tls[0]))
        records = bytearray((await handshake_by_hand(far, tls[1])).encrypt(b"data"))
        records[-1] ^= 1
        far.send(records)
        ours = await starting
        assert isinstance(await asyncio.wait_for(ours.lost, 10), ssl.SSLError)
        assert ours.data == b""


async def test_a_server_with_another_name_is_refused_and_both_sockets_are_closed(tls):
    near, far = tcp_pair()
    served, dialled = await asyncio.gather(
        start_protocol(Recorder, near, tls[0]),
        start_protocol(Recorder, far, tls[1], "elsewhere.example"),
        return_exceptions=True,
    )
    assert isinstance(dialled, ssl.SSLCertVerificationError)
    assert isinstance(served, OSError)
    assert near.fileno() == far.fileno() == -1


async def test_a_cancelled_handshake_closes_the_socket(tls):
    near, far = tcp_pair()
    with far, pytest.raises(TimeoutError):
        await asyncio.wait_for(start_protocol(Recorder, near, tls[0]), 0.02)
    assert near.fileno() == -1


async def test_two_sides_that_close_with_full_buffers_do_not_wait_for_each_other(tls):
    near, far = tcp_pair()
    sides = await asyncio.gather(
        start_protocol(Recorder, near, tls[0]), start_protocol(Recorder, far, tls[1], "localhost")
    )
    for side in sides:
        side.transport.write(bytes(12_000_000))
        side.transport.close()
    async with asyncio.timeout(socket_transport.CLOSE_SECONDS_MAX / 2):
        assert [await side.lost for side in sides] == [None, None]


def test_close_ignores_records_that_came_with_the_handshake(tls):
    server, client = TlsSession(tls[0], None), TlsSession(tls[1], "localhost")
    while not client.shake_hands(server.take_output()):
        server.shake_hands(client.take_output())
    assert server.shake_hands(client.take_output() + client.encrypt(b"early"))
    client.decrypt(server.close_notify())
    assert client.is_ended


async def test_client_learns_by_an_alert_why_its_handshake_is_refused():
    server, client = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
    )
    server.minimum_version = ssl.TLSVersion.TLSv1_3
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    near, far = tcp_pair()

    _, refusal = await asyncio.gather(
        start_protocol(Recorder, near, server),
        asyncio.open_connection(sock=far, ssl=client, server_hostname="localhost"),
        return_exceptions=True,
    )

    assert isinstance(refusal, ssl.SSLError)
    assert refusal.reason == "TLSV1_ALERT_PROTOCOL_VERSION"


async def read_to_the_end(far, session):
    data = b""
    async with asyncio.timeout(30):
        while received := await asyncio.get_running_loop().sock_recv(far, 1 << 16):
            data += session.decrypt(received)
    return data


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_request_followed_by_close_notify_is_answered(tls, version, monkeypatch):
    async def answer(reader, writer):
        writer.write((await reader.read()).upper())
        writer.close()

    monkeypatch.setattr(tls[1], "maximum_version", version)
    protocol = asyncio.StreamReaderProtocol(asyncio.StreamReader(), answer)
    near, far = tcp_pair()
    with far:
        starting = asyncio.create_task(start_protocol(lambda: protocol, near, tls[0]))
        session = await handshake_by_hand(far, tls[1])
        far.send(session.encrypt(b"request") + session.close_notify())
        await starting
        assert await read_to_the_end(far, session) == b"REQUEST"
        assert session.is_ended


async def test_sender_of_a_damaged_record_gets_an_alert(tls):
    near, far = tcp_pair()
    with far:
        starting = asyncio.create_task(start_protocol(Recorder, near, tls[0]))
        session = await handshake_by_hand(far, tls[1])
        records = bytearray(session.encrypt(b"data"))
        records[-1] ^= 1
        far.send(records)
        await starting
        with pytest.raises(ssl.SSLError, match="ALERT_BAD_RECORD_MAC"):
            await read_to_the_end(far, session)


async def test_connection_that_the_kernel_cannot_watch_is_closed(monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "the limit of epoll watches")

    monkeypatch.setattr(asyncio.get_running_loop(), "add_reader", refuse)
    near, far = tcp_pair()
    with far:
        ours = await start_protocol(Recorder, near)
        assert (await ours.lost).errno == errno.ENOSPC
    assert near.fileno() == -1


def test_untested_python_encrypts_through_the_public_methods(tls, monkeypatch):
    monkeypatch.setattr("raft.aio.tls_session.TESTED_PYTHON", False)
    server, client = TlsSession(tls[0], None), TlsSession(tls[1], "localhost")
    while not client.shake_hands(server.take_output()):
        server.shake_hands(client.take_output())
    assert server.shake_hands(client.take_output())
    assert server.decrypt(client.encrypt(bytes(100_000))) == bytes(100_000)
    assert server._read.__self__ is server._write.__self__ is server.ssl_object
