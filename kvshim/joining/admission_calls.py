"""Connects admission to the transport and the log, so that it depends on neither. Event loop."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final, TypeVar

from google.protobuf.message import Message

from kvshim.apply.commands import Command
from kvshim.apply.join_tokens import find_token
from kvshim.apply.members import removed_of
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT, RoleNumbers
from kvshim.joining.admission import AdmissionRefused
from kvshim.membership.members import MemberRegistry
from kvshim.membership.role_steps import needs_standby
from kvshim.pb.kvshim.member_pb2 import Member, MemberChange, MembersResponse, SpareRequest
from kvshim.pb.kvshim.token_pb2 import Token
from kvshim.pki.peer_identity import authorize
from kvshim.proposals.proposer import Proposer
from kvshim.reads.reader import Reader
from raft.transport.options import Hello, PeerCertificate
from raft.types import ChangeKind, ConfChange, ConfChangeRefused, MemberId

ADD_TIMEOUT_SECONDS: Final = 10.0
RETRY_SECONDS: Final = 0.2

_M = TypeVar("_M", bound=Message)


def authorized(certificate: PeerCertificate | None, hello: Hello) -> str | None:
    """Check, for `TransportOptions.authorize`, that the certificate belongs to the peer.

    It does not ask whether the peer is a member here: this one may not have applied its addition
    yet.
    """
    return authorize(certificate.der if certificate else None, hello.cluster_id, hello.member_id)


class LoggedCluster:
    """Implements `admission.Cluster` with the member registry and the log."""

    def __init__(
        self,
        cluster_id: int,
        registry: MemberRegistry,
        proposer: Proposer,
        reader: Reader,
        *,
        numbers: Callable[[], RoleNumbers | None],
    ) -> None:
        """`numbers` returns how many voters and standbys the cluster wants."""
        self.cluster_id = cluster_id
        self._numbers = numbers
        self.member_id = registry.own_id
        self._registry = registry
        self._proposer = proposer
        self._reader = reader

    def members(self) -> Sequence[Member]:
        """All members, as this one has applied them."""
        return self._registry.members

    async def add(self, member: Member) -> None:
        """Add a member, with the id that admission chose, as a standby or a spare.

        Waits while another change of the members is in progress.
        """
        if self._reader.read_on_loop(lambda view: member.id in removed_of(view)):
            raise AdmissionRefused(
                "this node was removed while it was joining: empty its data directory, then run "
                "`kvshim add-node` for a new join command"
            )
        if not needs_standby(self._registry.members, self._numbers() or ROLE_NUMBERS_DEFAULT):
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
        await self._registry.remove_node(member_id)

    async def token(self, token_id: bytes) -> Token | None:
        """The token, or None. A linearizable read."""
        await self._reader.confirmed()
        return self._reader.read_on_loop(lambda view: find_token(view, token_id))

    async def propose(self, command: Command, response: type[_M]) -> _M:
        """See `Proposer.propose`."""
        return await self._proposer.propose(command, response)
