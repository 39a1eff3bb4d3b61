"""Connects admission to the log, so that it does not depend on it. Event loop."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from google.protobuf.message import Message

from kvshim.base.errors import ClusterHasNoLeader
from kvshim.cluster.joining.admission import NO_CA_KEY, AdmissionRefused
from kvshim.cluster.joining.retirement import IntactStores, remove_node
from kvshim.cluster.membership.member_calls import CLIENT_CA, CLUSTER_INFO, STATUS, MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.role_steps import needs_standby
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT, RoleNumbers
from kvshim.pb.kvshim.join_pb2 import ClientCaRequest
from kvshim.pb.kvshim.member_pb2 import (
    ClusterInfoRequest,
    Member,
    MemberChange,
    MembersResponse,
    SpareRequest,
)
from kvshim.pb.kvshim.token_pb2 import Token
from kvshim.pki.files import Pki
from kvshim.store.apply.commands import Command
from kvshim.store.apply.join_tokens import find_token
from kvshim.store.apply.members import removed_of
from raft.paths import exists
from raft.transport.options import CallRefused
from raft.types import ChangeKind, ConfChange, ConfChangeRefused, LogError, MemberId

ADD_TIMEOUT_SECONDS: Final = 10.0
RETRY_SECONDS: Final = 0.2
ANSWER_SECONDS: Final = 2.0


class LoggedCluster:
    """Implements `admission.AdmittingCluster` with the member registry and the log."""

    def __init__(
        self,
        cluster_id: int,
        registry: MemberRegistry,
        proposer: Proposer,
        reader: Reader,
        *,
        calls: MemberCalls,
        pki: Pki,
        numbers: Callable[[], RoleNumbers | None],
        intact: IntactStores,
    ) -> None:
        """`numbers` returns how many voters and standbys the cluster wants."""
        self.cluster_id = cluster_id
        self._numbers = numbers
        self._intact = intact
        self.member_id = registry.own_id
        self._registry = registry
        self._proposer = proposer
        self._reader = reader
        self._calls = calls
        self._pki = pki

    def members(self) -> Sequence[Member]:
        """All members, as this one has applied them."""
        return self._registry.members

    async def answers(self, member_id: int) -> bool:
        """Does this member or its leader reach that one?"""
        if member_id == self.member_id:
            return True
        with suppress(OSError, CallRefused, LogError):
            await self._calls.ask(member_id, CLUSTER_INFO, ClusterInfoRequest(), ANSWER_SECONDS)
            return True
        with suppress(OSError, CallRefused, LogError, ClusterHasNoLeader):
            seen = (await self._calls.ask_leader(STATUS, "")).view.members
            return any(member.id == member_id and member.reached for member in seen)
        return False

    async def add(self, member: Member) -> None:
        """Add a member, with the id that admission chose, as a standby or a spare.

        Waits while another change of the members is in progress.
        """
        if await self._reader.read_short(lambda view: member.id in removed_of(view)):
            raise AdmissionRefused(
                "this node was removed while it was joining: move its data aside, then run "
                "`kvshim add-node` for a new join command"
            )
        old = next((known for known in self.members() if known.id == member.replaces), None)
        if old is not None and old.spare:  # apply refuses a second spare at one address
            await self.remove(old.id)
        inherits_data = old is not None and not old.spare
        wanted = self._numbers() or ROLE_NUMBERS_DEFAULT
        if not inherits_data and not needs_standby(self._registry.members, wanted):
            await self._proposer.propose(
                Command("spare", SpareRequest(add=member)), MembersResponse
            )
            return

        def change(command_id: int) -> ConfChange:
            context = MemberChange(id=command_id, member=member).SerializeToString()
            return ConfChange(ChangeKind.ADD_LEARNER, MemberId(member.id), context)

        loop = asyncio.get_running_loop()
        until = loop.time() + ADD_TIMEOUT_SECONDS
        while not any(known.id == member.id for known in self._registry.members):
            try:
                await self._proposer.propose_change(change, MembersResponse)
            except ConfChangeRefused as refusal:  # it was not proposed, so it is safe to repeat
                if loop.time() > until:
                    raise AdmissionRefused(str(refusal)) from None
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return

    async def remove(self, member_id: int) -> None:
        """Remove a member. It cannot come back under the same id."""
        await remove_node(self._registry, member_id, self._can_sign, self._intact)

    async def _can_sign(self, member_id: int) -> bool | None:
        """Only a member with the CA's key can derive the CA for clients."""
        if member_id == self.member_id:
            return exists(self._pki.ca_key_file)
        try:
            answer = await self._calls.ask(member_id, CLIENT_CA, ClientCaRequest())
        except OSError, CallRefused, LogError:
            return None
        if answer.refusal:
            return False if answer.refusal == NO_CA_KEY else None
        return True

    async def confirm_members(self) -> None:
        """Wait until `members` has every committed change. Raises `RequestError`."""
        await self._reader.confirmed()

    async def token(self, token_id: bytes) -> Token | None:
        """The token, or None. A linearizable read."""
        await self._reader.confirmed()
        return await self._reader.read_short(lambda view: find_token(view, token_id))

    async def propose[M: Message](self, command: Command, response: type[M]) -> M:
        """See `Proposer.propose`."""
        return await self._proposer.propose(command, response)
