"""Asks the other members where their logs end. Event loop."""

import asyncio
import socket
import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from kvshim.advice.detection import own_pod
from kvshim.base.text import name_or_id
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import (
    CLUSTER_INFO,
    LOG_END,
    AddressCalls,
    LogEndReply,
    LogEndRequest,
    ask_address,
)
from kvshim.config.url import parse_url
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest
from kvshim.recovery.comparison.cluster_info import FOUNDING_CODE, NO_DATA_CODE
from raft.interface import LogError
from raft.transport import CallRefused
from raft.transport.failures import ConnectionEnded
from raft.transport.resolver import Resolver, connect

CONNECT_SECONDS: Final = 1.0


class Sign(StrEnum):
    """Says why a member may be running. The text follows its name."""

    ANSWERS = "is running"
    REFUSES = "is running, but cannot be asked"
    LISTENS = "accepts connections, but does not answer"
    NOT_RESOLVED = "could not be asked, because no name server answered in time"


@dataclass(frozen=True, slots=True)
class MemberAnswer:
    """Holds what the process at a member's address has said."""

    peer: Peer
    info: ClusterInfo | None = None
    """This is None if the process gave no answer."""
    log: LogEndReply | None = None
    """This is None also if only the second call has failed."""
    sign: Sign | None = None
    is_empty: bool = False
    """A node without data has answered. The member's own disk still counts as silent."""

    @property
    def is_unverified(self) -> bool:
        """A process runs at the address, but could not be asked."""
        return self.sign is Sign.REFUSES

    @property
    def is_silent(self) -> bool:
        """No process has answered, not even with a refusal."""
        return self.info is None and not self.is_unverified

    @property
    def name(self) -> str:
        return name_or_id(self.peer.name, self.peer.id)


async def ask_members(
    transport: AddressCalls, peers: Sequence[Peer], entry: LogEndRequest, seconds: float
) -> list[MemberAnswer]:
    """Ask all at once, also about `entry`, and give each `seconds` to answer."""
    if (pod := own_pod()) and pod.is_copy:  # the advice would concern the original's pods
        return [MemberAnswer(peer) for peer in peers]

    async def ask_at(peer: Peer, url: str) -> MemberAnswer:
        info, log = None, None
        try:
            async with asyncio.timeout(seconds):
                question = ClusterInfoRequest()
                info = await ask_address(transport, url, CLUSTER_INFO, question, seconds)
                log = await ask_address(transport, url, LOG_END, entry, seconds)
        except (OSError, CallRefused, LogError) as error:
            if isinstance(error, CallRefused) and error.code in (NO_DATA_CODE, FOUNDING_CODE):
                return MemberAnswer(peer, is_empty=True)
            if info is None:
                return MemberAnswer(peer, sign=await _sign_of(url, error, seconds))
        if info.founding:
            return MemberAnswer(peer, is_empty=True)
        listed = (Peer.of(member) for member in info.members.members if member.id == info.member_id)
        return MemberAnswer(next(listed, peer), info, log, Sign.ANSWERS)

    async def ask(peer: Peer) -> MemberAnswer:
        answers = await asyncio.gather(*(ask_at(peer, url) for url in peer.peer_urls))
        best_first = (answer for sign in Sign for answer in answers if answer.sign is sign)
        return next(best_first, MemberAnswer(peer, is_empty=any(a.is_empty for a in answers)))

    return await asyncio.gather(*map(ask, peers))


async def _sign_of(url: str, failure: Exception, seconds: float) -> Sign | None:
    """Return what a call's failure shows about that address."""
    if isinstance(failure, ConnectionEnded):
        # TLS 1.3 rejects a client after the handshake. Without TLS, it may be a proxy for nothing.
        return Sign.REFUSES if url.startswith("https:") else None
    if isinstance(failure, LogError):  # as without this node's certificate: nothing was dialled
        sign = await _probe(url, seconds)
        return Sign.REFUSES if sign is Sign.LISTENS else sign
    if isinstance(failure, TimeoutError | socket.gaierror):
        return await _probe(url, seconds)
    return Sign.REFUSES if isinstance(failure, ssl.SSLError | CallRefused) else None


async def _probe(url: str, lookup_seconds: float) -> Sign | None:
    """Look up and connect separately, since a timeout does not say which step it ended."""
    resolver = Resolver()
    try:
        address = parse_url(url)
        found = await resolver.find(address.host, lookup_seconds)
    except OSError as error:
        return Sign.NOT_RESOLVED if error.errno == socket.EAI_AGAIN else None
    except ValueError:
        return None
    for host in found:
        with suppress(OSError), await connect(resolver, host, address.port, CONNECT_SECONDS):
            return Sign.LISTENS
    return None
