"""Asks the other members where their logs end. Event loop."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

from kvshim.base.errors import KvshimError
from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import (
    CLUSTER_INFO,
    LOG_END,
    AddressCalls,
    LogEndReply,
    LogEndRequest,
    ask_address,
)
from kvshim.cluster.operator.node_setup import NodeSetup
from kvshim.node.startup.cluster_info import NoReceiver
from kvshim.node.startup.offline_member import is_listening
from kvshim.pb.kvshim.member_pb2 import ClusterInfo, ClusterInfoRequest, Member
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import probe_context, survey_context
from raft.interface import LogError
from raft.transport import CallRefused, Formats, Identity, PeerTransport, TransportOptions
from raft.transport.failures import ConnectionEnded


@dataclass(frozen=True, slots=True)
class MemberAnswer:
    """What the process at a member's address has said."""

    peer: Peer
    info: ClusterInfo | None = None
    """None without an answer."""
    log: LogEndReply | None = None
    """None also from 0.3.0."""
    is_unverified: bool = False
    """A process runs there, but could not be asked."""

    @property
    def is_silent(self) -> bool:
        """Is there no sign of a running member?"""
        return self.info is None and not self.is_unverified

    @property
    def name(self) -> str:
        return self.peer.name or f"{self.peer.id:x}"


@asynccontextmanager
async def outside_caller(directory: Path, setup: NodeSetup) -> AsyncIterator[AddressCalls]:
    """Makes calls for a node that is not running, without acting as its member."""
    tls = _client_tls(directory, setup)
    options = TransportOptions(directory, formats=Formats(FORMAT_VERSION), client_tls=tls)
    transport = PeerTransport(Identity(0, 0), NoReceiver(), options=options)
    try:
        yield transport
    finally:
        await transport.stop()


async def ask_members(
    transport: AddressCalls, peers: Sequence[Peer], entry: LogEndRequest, seconds: float
) -> list[MemberAnswer]:
    """Ask all at once, also about `entry`, for at most `seconds`."""

    async def ask_at(peer: Peer, url: str) -> MemberAnswer:
        info, log = None, None
        try:
            async with asyncio.timeout(seconds):
                question = ClusterInfoRequest()
                info = await ask_address(transport, url, CLUSTER_INFO, question, seconds)
                log = await ask_address(transport, url, LOG_END, entry, seconds)
        except (OSError, CallRefused, LogError) as error:
            if info is None:
                return MemberAnswer(peer, is_unverified=await _is_running(url, error))
        if info.founding:
            return MemberAnswer(peer)
        listed = (Peer.of(member) for member in info.members.members if member.id == info.member_id)
        return MemberAnswer(next(listed, peer), info, log)

    async def ask(peer: Peer) -> MemberAnswer:
        answers = await asyncio.gather(*(ask_at(peer, url) for url in peer.peer_urls))
        unknown = MemberAnswer(peer, is_unverified=any(answer.is_unverified for answer in answers))
        return next((answer for answer in answers if answer.info is not None), unknown)

    return await asyncio.gather(*map(ask, peers))


async def _is_running(url: str, failure: Exception) -> bool:
    """True if a call's failure shows a process at that address."""
    if isinstance(failure, ConnectionEnded):
        # TLS 1.3 rejects a client after the handshake. Without TLS, it may be a proxy for nothing.
        return url.startswith("https:")
    if isinstance(failure, LogError):  # as without this node's certificate: nothing was dialled
        return await asyncio.to_thread(is_listening, Member(peer_urls=[url]))
    return isinstance(failure, ssl.SSLError | CallRefused)


def _client_tls(directory: Path, setup: NodeSetup) -> ssl.SSLContext | None:
    """Trust what the node trusts. None if its files cannot be read."""
    pki = Pki.of(directory)
    try:
        if pki.exists() and not setup.peer_cert_file:
            return survey_context(pki.ca_certificate())
        context = probe_context()  # as with --peer-auto-tls
        if setup.peer_ca_file:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(setup.peer_ca_file)
        if setup.peer_cert_file:
            context.load_cert_chain(setup.peer_cert_file, setup.peer_key_file, password="")
    except (OSError, KvshimError):
        return None
    return context
