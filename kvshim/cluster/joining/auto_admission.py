"""Admits an empty node with `--initial-cluster-state=auto`, and promotes it.

The node calls under its new id, so the handshake has checked it as it checks any member. Each step
can be repeated under any leader, and none leaves a record outside the member list. Event loop.
"""

import asyncio
import secrets
import zlib
from contextlib import suppress
from typing import Final

from kvshim.base.errors import ClusterHasNoLeader, KvshimError, RequestError
from kvshim.cluster.joining.replacement import LiveMembers, refuse_running
from kvshim.cluster.joining.statements import URLS_MAX
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import AUTO_JOIN
from kvshim.cluster.membership.peers import Peers
from kvshim.config.checks import share_address
from kvshim.logs import LogEvent
from kvshim.pb.kvshim.member_pb2 import Member, Members
from raft.interface import LogError, MemberId
from raft.transport import CallPeer, CallRefused

RETRY_SECONDS: Final = 0.2


def new_auto_id() -> int:
    """A random member id, whose second half is a checksum of the first."""
    return _with_checksum(secrets.randbits(32))


def is_auto_id(member_id: int) -> bool:
    """Is this id from `new_auto_id`? Any other id passes with a chance of one in 2**32."""
    return member_id == _with_checksum(member_id >> 32)


def _with_checksum(half: int) -> int:
    return half << 32 | zlib.crc32(half.to_bytes(4, "big"))


class AutoAdmission:
    """The leader adds such a node as a learner, which then asks for its own promotion."""

    def __init__(self, context: MemberContext, peers: Peers, cluster: LiveMembers) -> None:
        self._context, self._registry = context, context.registry
        self._transport = peers.transport
        self._cluster = cluster
        self._lock = asyncio.Lock()
        if not context.config.datastore_endpoint:
            peers.calls.answer_caller(AUTO_JOIN, self._answer)

    async def promote_self(self) -> None:
        """Return once this member is not a learner that `auto` has added."""
        context, own_id = self._context, self._registry.own_id
        while is_auto_id(own_id) and (
            self._registry.own is None or self._registry.refuses_clients()
        ):
            await context.leadership.wait_for_leader()
            with suppress(RequestError):
                await context.reader.confirmed()  # the leader checks only the log, not the store
                if not context.alarms.own_corrupt:
                    await self._registry.promote(own_id)
                    context.logger.info(LogEvent.AUTO_PROMOTED, member_id=f"{own_id:x}")
            await asyncio.sleep(RETRY_SECONDS)

    async def _answer(self, node: Member, caller: CallPeer) -> Members:
        has_urls = 0 < len(node.peer_urls) <= URLS_MAX
        if node.id != caller.member_id or not is_auto_id(node.id) or not has_urls:
            raise CallRefused("refused", "the request has an invalid member ID or peer URL")
        try:
            await self._reach(node)
            async with self._lock:
                await self._admit(node)
        except KvshimError as refusal:
            raise CallRefused("refused", str(refusal)) from None
        return Members(members=self._registry.members)

    async def _reach(self, node: Member) -> None:
        """Silence does not prove that a member is gone, but another node at its address does."""
        for url in node.peer_urls:
            try:
                await self._transport.verify_address(MemberId(node.id), url)
            except (OSError, LogError) as error:
                raise KvshimError(f"it cannot reach this node at {url}: {error}") from None

    async def _admit(self, node: Member) -> None:
        registry = self._registry
        await self._context.reader.confirmed()  # the list has all changes of earlier leaders
        if not self._context.leadership.leads:
            raise ClusterHasNoLeader
        if any(member.id == node.id for member in registry.members):
            return
        if any(member.managed for member in registry.members):
            raise KvshimError("the cluster adds its members with `kvshim add-node`")
        replaced = [m.id for m in registry.members if share_address(m.peer_urls, node.peer_urls)]
        for old_id in replaced:
            await refuse_running(self._cluster, old_id)
        for old_id in replaced:
            await registry.remove_node(old_id)
            self._context.logger.warn(
                LogEvent.AUTO_REPLACED, member_id=f"{old_id:x}", name=node.name
            )
        await registry.add_learner(node.id, node.name, node.peer_urls)
