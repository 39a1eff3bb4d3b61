"""Gives a connected socket its protocol, after the TLS handshake if there is one. Event loop."""

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress

from raft.aio.socket_transport import SocketTransport
from raft.aio.tls_session import PIECE_BYTES, TlsSession


async def start_protocol[Protocol](
    new_protocol: Callable[[], Protocol],
    sock: socket.socket,
    context: ssl.SSLContext | None = None,
    server_hostname: str | None = None,
) -> Protocol:
    """Take over a non-blocking socket, and return its protocol after `connection_made`.

    With a context and without a host name, this is the server's side of TLS. The caller limits the
    time. Raises `OSError`, of which `ssl.SSLError` is a subclass; the socket is closed then.
    """
    try:
        if sock.family in (socket.AF_INET, socket.AF_INET6):
            # Nagle's algorithm would make a small write wait 40 ms for an acknowledgement.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        tls = None
        if context is not None:
            tls = TlsSession(context, server_hostname)
            await _shake_hands(sock, tls)
        protocol = new_protocol()
    except BaseException:
        sock.close()
        raise
    SocketTransport(sock, tls, protocol).start()
    return protocol


async def _shake_hands(sock: socket.socket, tls: TlsSession) -> None:
    loop = asyncio.get_running_loop()
    received = b""
    while True:
        try:
            is_complete = tls.shake_hands(received)
        except ssl.SSLError:
            with suppress(OSError):
                sock.send(tls.take_output())  # the alert, which tells the other side the reason
            raise
        if tls.has_output:
            await loop.sock_sendall(sock, tls.take_output())
        if is_complete:
            return
        received = await loop.sock_recv(sock, PIECE_BYTES)
        if not received:
            raise ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
