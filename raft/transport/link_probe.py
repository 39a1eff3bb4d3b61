"""Finds out why entries do not reach a member that is running. Event loop."""

from __future__ import annotations

import asyncio
import os
from enum import StrEnum
from typing import Final

from raft.pb import peer_pb2 as pb
from raft.transport.dialler import Address, Dialler
from raft.transport.frames import FrameKind, frame
from raft.transport.options import Purpose
from raft.transport.resolver import connect
from raft.types import LogError, MemberId

PROBE_BYTES: Final = 10_000
"""More than a jumbo frame, so that at least one packet has the full size."""


class LinkFault(StrEnum):
    """What is wrong with the link to a member. Members send each other these values."""

    SLOW = "slow"
    """Bytes arrive, but one message takes seconds."""
    STALLED = "stalled"
    """Pings pass on an old connection, but a new one gets no answer."""
    LOSES_LARGE_PACKETS = "loses-large-packets"


async def probe(dialler: Dialler, url: str, member: MemberId) -> LinkFault | None:
    """Try large and small packets, each on a new connection. `STALLED` if neither passes.

    Large ones must fail before and after the small one, or the member may just have been away.
    """
    if not await _large_times_out(dialler, url, member):
        return None
    if not await _small_passes(dialler, Address.of(url)):
        return LinkFault.STALLED
    return LinkFault.LOSES_LARGE_PACKETS if await _large_times_out(dialler, url, member) else None


async def _large_times_out(dialler: Dialler, url: str, member: MemberId) -> bool:
    """Make a large call, which every version refuses. A TLS handshake has large packets too."""
    try:
        connection, _ = await dialler.open(url, member, Purpose.CALLS)
        try:
            padding = os.urandom(PROBE_BYTES)  # which no VPN can compress
            request = pb.CallRequest(payload=padding)
            connection.write(frame(FrameKind.CALL_REQUEST, request.SerializeToString()))
            await dialler.links.receive(connection, dialler.options.handshake_seconds)
        finally:
            connection.abort("the link was probed")
    except (OSError, LogError) as error:
        return isinstance(error, TimeoutError)
    return False


async def _small_passes(dialler: Dialler, address: Address) -> bool:
    """Send a ping without a handshake. A running member answers it, or with TLS rejects it."""
    loop, seconds = asyncio.get_running_loop(), dialler.options.connect_seconds
    try:
        async with asyncio.timeout(seconds):
            with await connect(dialler.resolver, address.host, address.port, seconds) as sock:
                await loop.sock_sendall(sock, frame(FrameKind.PING))
                await loop.sock_recv(sock, 1)
    except OSError:
        return False
    return True
