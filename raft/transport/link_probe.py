"""Finds out why entries do not reach a member that is running. Event loop."""

import asyncio
import os
import socket
from contextlib import suppress
from dataclasses import replace
from enum import StrEnum
from typing import Final

from raft.pb import peer_pb2 as pb
from raft.transport.dialler import Address, Dialler
from raft.transport.frames import FrameKind, frame
from raft.transport.options import Purpose
from raft.transport.resolver import connect, is_name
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
    NO_NAME_SERVER = "no-name-server"
    """The lookup of the member's name gets no answer."""
    WRONG_NAME = "wrong-name"
    """The member answers, but its name does not exist or leads elsewhere."""


def name_in(url: str) -> str:
    """The host of a peer URL, if that is a name."""
    try:
        host = Address.of(url).host
    except LogError:
        return ""
    return host if is_name(host) else ""


async def probe_name(dialler: Dialler, url: str, member: MemberId) -> LinkFault | None:
    """Try a name again that did not lead to the member. `WRONG_NAME` also if the member is down."""
    resolver, host = dialler.resolver, name_in(url)
    if resolver.failure(host) is not None:
        with suppress(OSError, ValueError):
            await resolver.find(host, dialler.options.connect_seconds)
    if (failure := resolver.failure(host)) is not None:
        is_silent = failure.errno == socket.EAI_AGAIN
        return LinkFault.NO_NAME_SERVER if is_silent else LinkFault.WRONG_NAME
    if host and dialler.whereabouts.last_good(member) not in ("", *resolver.last_answer(host)):
        try:
            await dialler.verify(url, member)
        except OSError, LogError:
            return LinkFault.WRONG_NAME
    return None


async def probe(dialler: Dialler, url: str, member: MemberId) -> LinkFault | None:
    """Try large and small packets, each on a new connection. `STALLED` if neither passes.

    Large ones must fail before and after the small one, or the member may just have been away.
    """
    if not await _large_times_out(dialler, url, member):
        return None
    address = Address.of(url)
    if is_name(address.host):
        address = replace(address, host=dialler.whereabouts.last_good(member) or address.host)
    if not await _small_passes(dialler, address):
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
