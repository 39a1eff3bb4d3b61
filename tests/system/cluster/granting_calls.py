"""What each call between members gives its caller, and how a removed member would ask for it.

A member that knows of a removal refuses the removed one at the handshake. One that lags still lists
it, so a call that grants something must first confirm the list with a quorum. A new call needs a
row in one of the three tables.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from kvshim.base.version import FORMAT_VERSION
from kvshim.cluster.joining import joiner
from kvshim.cluster.membership import member_calls as calls
from kvshim.cluster.membership.integrity_messages import StoreRequest, VersionsRequest
from kvshim.cluster.membership.member_calls import MemberCall, ask_address
from kvshim.cluster.membership.setup_messages import SetupRequest
from kvshim.pb.kvshim.join_pb2 import CaKeyRequest, ChallengeRequest, RenewRequest
from kvshim.pb.kvshim.member_pb2 import RenewLeasesRequest
from kvshim.pki import operations
from kvshim.pki.files import Pki
from kvshim.pki.tls_contexts import PeerContexts
from kvshim.pki.tokens import JoinToken
from raft.transport.calls import Caller
from raft.transport.dialler import Dialler
from raft.transport.options import Formats, Identity, TransportHooks, TransportOptions
from raft.transport.runs import Runs
from tests.system.cluster.joined_nodes import Node

LEASE = 7
ANSWER_SECONDS = 60.0
"""Longer than a member waits for a quorum, so that its refusal arrives."""


@dataclass(frozen=True, slots=True)
class StoppedMember:
    """Calls the member at `url` with the files of a node that does not run."""

    node: Node
    url: str
    token: JoinToken
    """A token that renews this member's certificate."""
    caller: Caller

    @property
    def id(self) -> int:
        return Pki.of(self.node.data).owner()[1]

    async def ask(self, call: MemberCall[Any, Any], request: object) -> Any:
        """Connect as the member does. Raises `CallRefused`."""
        return await ask_address(self.caller, self.url, call, request, ANSWER_SECONDS)

    async def ask_as_command(self, call: MemberCall[Any, Any], request: object) -> Any:
        """Show the member's certificate but no id, so that the handshake sees no removal."""
        data = self.node.data
        tls, anonymous = PeerContexts(Pki.of(data)).client, joiner.calls_before_joining(data)
        return await ask_address(anonymous, self.url, call, request, ANSWER_SECONDS, tls=tls)


@asynccontextmanager
async def calling(node: Node, asked: Node, token: JoinToken) -> AsyncIterator[StoppedMember]:
    pki, hooks = Pki.of(node.data), TransportHooks()
    options = TransportOptions(
        snapshot_dir=node.data,
        client_tls=PeerContexts(pki).client,
        formats=Formats(FORMAT_VERSION),
        connect_seconds=ANSWER_SECONDS,
        handshake_seconds=ANSWER_SECONDS,
    )
    me = Identity(*pki.owner(), run_id=0)  # so that it is never taken for a second process
    caller = Caller(Dialler(me, options, hooks, Runs(options, hooks)), lambda _: ())
    try:
        yield StoppedMember(node, asked.peer_url, token, caller)
    finally:
        await caller.stop()


Ask = Callable[[StoppedMember], Awaitable[object]]
"""Returns what was granted. A refusal is a false value, `CallRefused` or `JoinRefused`."""


async def secrets_and_client_certificate(member: StoppedMember) -> object:
    _, csr = operations.new_request()
    return await member.ask_as_command(calls.SETUP, SetupRequest(csr.hex(), "root"))


async def ca_key(member: StoppedMember) -> object:
    return (await member.ask(calls.CA_KEY, CaKeyRequest())).key


async def renewed_certificate(member: StoppedMember) -> object:
    _, csr = operations.new_request()
    return (await member.ask(calls.RENEW, RenewRequest(csr=csr))).certificate


async def certificate_for_a_token(member: StoppedMember) -> object:
    """The first call is repeated here, since a joining node gives up after a few seconds."""
    challenge = ChallengeRequest(token_id=member.token.id)
    if not (await member.ask_as_command(calls.CHALLENGE, challenge)).nonce:
        return None
    data, pki = member.node.data, Pki.of(member.node.data)
    requests = joiner._JoinRequests(
        joiner.calls_before_joining(data),
        PeerContexts(pki).client,
        member.token,
        joiner.Newcomer(member.node.name, (member.node.peer_url,)),
        pki.node_key(),
        data,
        member.id,
    )
    return (await requests.send(member.url)).certificate


async def renewed_leases(member: StoppedMember) -> object:
    return any((await member.ask(calls.LEASES_KEEPALIVE, RenewLeasesRequest(leases=[LEASE]))).ttls)


async def leaders_store(member: StoppedMember) -> object:
    return await member.ask(calls.SEND_STORE, StoreRequest(member.id, 1))


async def any_store(member: StoppedMember) -> object:
    return await member.ask(calls.SHARE_STORE, StoreRequest(member.id, 1))


async def versions_of_keys(member: StoppedMember) -> object:
    return (await member.ask(calls.INTACT_VERSIONS, VersionsRequest(0, 1 << 62))).text


REFUSED_WHILE_LAGGING: dict[MemberCall[Any, Any], Ask] = {
    calls.SETUP: secrets_and_client_certificate,
    calls.CA_KEY: ca_key,
    calls.RENEW: renewed_certificate,
    calls.JOIN: certificate_for_a_token,
    calls.LEASES_KEEPALIVE: renewed_leases,
    calls.SEND_STORE: leaders_store,
}
"""Grants that need a quorum, or a leader."""

GRANTED_WHILE_LAGGING: dict[MemberCall[Any, Any], Ask] = {
    calls.SHARE_STORE: any_store,
    calls.INTACT_VERSIONS: versions_of_keys,
}
"""Grants that must work without a quorum, since damaged members heal by them.

A store that lacks the removal holds only what was written while the caller was a member.
"""

_REPORT = "it reports the called member's state, and no secret"
_HASH = "it gives hashes or checksums of what the caller was allowed to read"
_NOTICE = "the caller tells or orders something, and gets nothing"
_THROUGH_LOG = "its effect is an entry, which commits only with a quorum that knows of the removal"

GRANTS_NOTHING: dict[MemberCall[Any, Any], str] = {
    calls.CLUSTER_INFO: _REPORT,
    calls.LOG_END: _REPORT,
    calls.OTHER_RUN: _REPORT,
    calls.STATUS: _REPORT,
    calls.ACCEPTS_NEWER: _REPORT,
    calls.DISK_TIMES: _REPORT,
    calls.LINK_FAULTS: _REPORT,
    calls.CLOCK: _REPORT,
    calls.NOTIFIED: _REPORT,
    calls.LEASE_TTL: _REPORT,
    calls.CHECK_STORE: _REPORT,
    calls.VOTER_REPORT: _REPORT,
    calls.LOG_MOVE_STEP: _REPORT,
    calls.HASHES: _HASH,
    calls.CONTENT_HASH: _HASH,
    calls.TABLES_HASH: _HASH,
    calls.BACKUP_HASH: _HASH,
    calls.APPLIED_ENTRIES: _HASH,
    calls.HAS_FORK: _NOTICE,
    calls.RUNS_TWICE: _NOTICE,
    calls.REPAIR: _NOTICE,
    calls.DISCARD_CACHE: _NOTICE,
    calls.PARTNER_STOPS: _NOTICE,
    calls.COMPARE_BALLOTS: _NOTICE,
    calls.LOG_MOVE_CHECK: _NOTICE,
    calls.LOG_MOVE_NOTE: _NOTICE,
    calls.AUTO_JOIN: _THROUGH_LOG,
    calls.COMPARE: _THROUGH_LOG,
    calls.LOG_MOVE_BEGIN: _THROUGH_LOG,
    calls.FOLLOW: "it lists the members, as `cluster-info` does for anybody",
    calls.CHALLENGE: "its nonce is of use only for `join`",
    calls.CLIENT_CA: "a CA's certificate is public",
    calls.BACKUP_ASSIGNMENT: "it only coordinates: the destination checks the sender's credentials",
}
"""The other calls, each with the reason why a lagging member may answer a removed one."""
