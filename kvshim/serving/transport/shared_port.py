"""One listening socket for an http and an https address with the same port, as in etcd.

A TLS client begins with a handshake record, whose first byte begins no other protocol. Event loop.
"""

import asyncio
import socket
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from kvshim.config.url import Url
from kvshim.serving.transport.tls.listener import ClientListener, Service
from raft.transport.sockets import wait_readable

HANDSHAKE_RECORD: Final = b"\x16"


class SharedListener(ClientListener):
    """Accepts until it is closed; a connection without TLS gets the same protocol."""

    async def _shake_hands(self, connection: socket.socket, address: str, service: Service) -> None:
        try:
            async with asyncio.timeout(service.handshake_seconds_max):
                first = await _first_byte(connection)
        except OSError, TimeoutError:
            connection.close()
            return
        except asyncio.CancelledError:
            connection.close()
            raise
        if first != HANDSHAKE_RECORD:
            service = replace(service, context=None)
        await super()._shake_hands(connection, address, service)


def without_duplicates(urls: Sequence[Url]) -> list[Url]:
    """`urls` without a second scheme of the same address; the URL with TLS is kept."""
    kept: dict[str, Url] = {}
    for url in urls:
        if url.address not in kept or url.tls:
            kept[url.address] = url
    return list(kept.values())


async def _first_byte(connection: socket.socket) -> bytes:
    """The client's first byte, which stays in the socket's buffer; empty if the client leaves."""
    await wait_readable(connection)
    return connection.recv(1, socket.MSG_PEEK)
