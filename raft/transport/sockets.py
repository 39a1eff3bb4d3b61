"""Options of TCP and Unix sockets: listening, accepting, keepalive. No protocol and no TLS.

TCP sockets listen where Go's `net.Listen` does, since addresses are written for etcd: a wildcard of
either family stands for every address of both, `localhost` for 127.0.0.1. The functions block and
are used at start, except for `accept`, which belongs to the event loop.
"""

import asyncio
import errno
import ipaddress
import os
import socket
import stat
from collections.abc import Collection
from pathlib import Path
from typing import Any, Final

WILDCARDS: Final = ("", "0.0.0.0", "::")
BACKLOG: Final = 1024

KEEPALIVE_SECONDS: Final = 30
"""Idle time before the first probe and between probes, as in etcd."""

KEEPALIVE_PROBES: Final = 3

STALE_SOCKET_SECONDS_MAX: Final = 1.0
"""How long a process may take to accept a connection on a Unix socket that is in the way."""


def listen_tcp(
    host: str,
    port: int,
    *,
    reuse_port: bool = False,
    elsewhere: Collection[tuple[str, int]] = (),
) -> socket.socket:
    """A non-blocking listening socket. Raises `OSError`.

    `elsewhere` are the other addresses that this program listens on. Where one of them, or another
    program, has the port in one family, a wildcard takes only the family that it is written in.

    Accepted connections inherit the keepalive, which ends those whose other side has vanished.
    """
    shared = port != 0 and any(port == other for _, other in elsewhere)
    if host in WILDCARDS and not shared and socket.has_dualstack_ipv6():
        try:
            return _listen_tcp("::", port, dual_stack=True, reuse_port=reuse_port)
        except OSError:
            if not host:
                raise
    host = {"": "0.0.0.0", "localhost": "127.0.0.1"}.get(host, host)
    return _listen_tcp(host, port, dual_stack=False, reuse_port=reuse_port)


def listen_unix(path: str) -> socket.socket:
    """A non-blocking listening socket that replaces one left by a dead process.

    Raises `OSError`, also for a file that is not a socket and for a socket that is in use.
    """
    _remove_stale(Path(path))
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        sock.bind(path)
        return _listening(sock)
    except BaseException:
        sock.close()
        raise


def dual_stack_host(host: str) -> str:
    """The numeric host for a library that opens its own sockets, where `listen_tcp` would listen.

    `::` stands for all addresses of both families.
    """
    if host == "localhost":
        return "127.0.0.1"
    if host in WILDCARDS:
        return "::" if socket.has_dualstack_ipv6() else "0.0.0.0"
    return host


def plain_host(host: str) -> str:
    """An IPv4 address that a dual-stack socket shows as an IPv6 one, in its usual form."""
    if not host.startswith("::ffff:"):
        return host
    mapped = ipaddress.IPv6Address(host).ipv4_mapped
    return host if mapped is None else str(mapped)


async def accept(listener: socket.socket, retry_seconds: float) -> tuple[socket.socket, Any]:
    """The next connection of a non-blocking listening socket, and its address.

    A lack of descriptors or memory may pass: it is reported to the event loop, and `accept` tries
    again after `retry_seconds`.

    asyncio's `sock_accept` accepts in a callback: a task that is cancelled in that moment loses the
    connection, and the loop reports an error. Here the connection stays in the kernel's queue.
    """
    loop = asyncio.get_running_loop()
    while True:
        try:
            connection, address = listener.accept()
        except BlockingIOError, InterruptedError:
            await wait_readable(listener)
            continue
        except OSError as error:
            # As asyncio reports it of the sockets that it accepts from itself.
            context = {"message": "cannot accept a connection", "exception": error}
            loop.call_exception_handler(context)
            await asyncio.sleep(retry_seconds)
            continue
        connection.settimeout(0)
        return connection, address


async def wait_readable(sock: socket.socket) -> None:
    """Return when there is something to read or to accept, or the other side has closed."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(sock, readable.set)
    try:
        await readable.wait()
    finally:
        loop.remove_reader(sock)


def tcp_socket(transport: asyncio.BaseTransport) -> socket.socket | None:
    """The socket of a transport if the options of TCP apply to it."""
    sock: socket.socket | None = transport.get_extra_info("socket")
    if sock is None or sock.family not in (socket.AF_INET, socket.AF_INET6):
        return None
    return sock


def set_keepalive(
    sock: socket.socket,
    idle_seconds: int,
    interval_seconds: int,
    probes: int | None = None,
    unacknowledged_seconds: int | None = None,
) -> None:
    """Probe a silent connection after `idle_seconds`, then every `interval_seconds`.

    The connection ends after this many `probes` without an answer, and after
    `unacknowledged_seconds` in which the other side takes nothing that was sent. None leaves the
    system's default. Systems other than Linux lack some of the options, which are left out there.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    timeout_ms = None if unacknowledged_seconds is None else unacknowledged_seconds * 1_000
    for option, value in (
        ("TCP_KEEPIDLE", idle_seconds),
        ("TCP_KEEPINTVL", interval_seconds),
        ("TCP_KEEPCNT", probes),
        ("TCP_USER_TIMEOUT", timeout_ms),
    ):
        if value is not None and hasattr(socket, option):
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, option), value)


def _listen_tcp(host: str, port: int, *, dual_stack: bool, reuse_port: bool) -> socket.socket:
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    family, _, _, _, address = min(found, key=lambda each: each[0] != socket.AF_INET)
    sock = socket.socket(family, socket.SOCK_STREAM)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if reuse_port:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, int(not dual_stack))
        set_keepalive(sock, KEEPALIVE_SECONDS, KEEPALIVE_SECONDS, KEEPALIVE_PROBES)
        sock.bind(address)
        return _listening(sock)
    except BaseException:
        sock.close()
        raise


def _listening(sock: socket.socket) -> socket.socket:
    sock.listen(BACKLOG)
    sock.settimeout(0)
    return sock


def _remove_stale(path: Path) -> None:
    """Remove a socket that a dead process left; keep one that is still in use."""
    try:
        if not stat.S_ISSOCK(path.stat().st_mode):
            raise OSError(errno.EEXIST, "it exists and is not a socket", str(path))
    except FileNotFoundError:
        return
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.settimeout(STALE_SOCKET_SECONDS_MAX)
        try:
            probe.connect(str(path))
        except ConnectionRefusedError:
            path.unlink(missing_ok=True)
            return
    raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE), str(path))
