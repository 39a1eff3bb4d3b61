"""The cluster's members as this node knows them, and changes to them via the log. Event loop.

The checks here are etcd's (`reconfiguration`, and server/etcdserver/api/membership/cluster.go).
Apply checks again, and refuses a change that no longer fits when its entry is applied.
"""

import asyncio
import hashlib
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.base.errors import (
    LearnerNotReady,
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    MemberRefused,
    PeerURLExists,
    RequestError,
    RequestTimedOut,
    TooManyLearners,
)
from kvshim.cluster.membership.reconfiguration import (
    PeerConnections,
    check_add,
    check_promote,
    check_remove,
    check_remove_node,
)
from kvshim.cluster.membership.role_steps import role_of
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.kvshim.member_pb2 import (
    Member,
    MemberAttributesRequest,
    MemberAttributesResponse,
    MemberChange,
    MembersResponse,
    MemberUpdateRequest,
    SpareRequest,
)
from kvshim.store.apply.commands import Command
from kvshim.store.apply.outcome import Effect, MembersChanged
from raft.types import ChangeKind, ConfChange, ConfChangeRefused, MemberId
from raft.waiters import Notifier

LEARNERS_MAX_DEFAULT: Final = 1
"""etcd's `--max-learners`."""

CHANGE_SECONDS_MAX: Final = 5.0
"""How long a change waits for another one in progress."""

NAMED_SECONDS_MAX: Final = 5.0
"""How long to wait for this member's name; etcd's `WaitClusterReadyTimeout`."""

PROMOTE_SECONDS_MAX: Final = 0.5

RETRY_SECONDS: Final = 0.05


class MemberRegistry:
    """The cluster's members. `listeners` are called with the members after each change."""

    def __init__(
        self,
        own_id: int,
        members: Iterable[Member],
        proposer: Proposer,
        *,
        strict: bool = True,
        learners_max: int = LEARNERS_MAX_DEFAULT,
    ) -> None:
        self.own_id = own_id
        self._members = tuple(members)
        self.own = self._find_own()
        """This member; None while the list does not name it."""
        self._proposer = proposer
        self._strict = strict
        self._learners_max = learners_max
        self._changed = Notifier()
        self.connections: Callable[[], PeerConnections] = lambda: PeerConnections(own_id)
        """Returns the members that this one reaches; the transport sets it."""
        self.has_won = False
        """Does this voter of two continue alone? The tie-breaker sets it."""
        self.promotions_total = 0
        self.promotions_refused: Counter[str] = Counter()
        """By the error that the client gets."""
        self.listeners: list[Callable[[Sequence[Member]], None]] = []

    @property
    def members(self) -> Sequence[Member]:
        """All members, by id."""
        return self._members

    @property
    def holders(self) -> Sequence[Member]:
        """The members that get the log: all but spares."""
        return [member for member in self._members if not member.spare]

    def role(self, member: Member) -> str:
        """A member's role, as `kvshim status` shows it."""
        return role_of(member).value

    @property
    def is_sole_voter(self) -> bool:
        """Is this member the only voter, without which nothing can be written?"""
        return [voter.id for voter in self._voters()] == [self.own_id]

    @property
    def is_indispensable(self) -> bool:
        """Is this member the sole voter, or the winner of a tie-breaker?"""
        return self.is_sole_voter or self.has_won

    def refuses_clients(self) -> bool:
        """Is this member a learner as in etcd? One that came by `kvshim join` serves all calls."""
        own = self.own
        return own is not None and own.learner and not own.managed

    async def changed(self) -> None:
        """Wait for the next change of the members."""
        await self._changed.wait()

    async def named(self) -> None:
        """Wait until the cluster knows this member's name and client addresses.

        etcd serves no client before that. Here only calls that list the members wait for it, and no
        longer than `NAMED_SECONDS_MAX`: without a leader a new member cannot publish its name.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(NAMED_SECONDS_MAX):
                while self.own is not None and not self.own.name:
                    await self.changed()

    def observe(self, effects: Iterable[Effect]) -> None:
        """Apply the effects of a batch."""
        for effect in effects:
            if isinstance(effect, MembersChanged):
                self.replace(effect.members)

    def replace(self, members: Iterable[Member]) -> None:
        """Set the members, and notify all who wait for a change."""
        self._members = tuple(members)
        self.own = self._find_own()
        for listener in self.listeners:
            listener(self._members)
        self._changed.notify()

    async def add(
        self, peer_urls: Sequence[str], *, learner: bool, managed: bool = False, name: str = ""
    ) -> tuple[Member, Sequence[Member]]:
        """Add a member that starts later; returns it and all members."""
        member = Member(
            id=_new_id(peer_urls),
            name=name,
            peer_urls=sorted(peer_urls),
            learner=learner,
            managed=managed,
        )
        kind = ChangeKind.ADD_LEARNER if learner else ChangeKind.ADD_VOTER
        return member, await self._change(kind, member, self._check_add)

    async def add_learner(self, member_id: int, name: str, peer_urls: Sequence[str]) -> None:
        """Add a node that is running. As with `kvshim join`, --max-learners does not apply."""
        member = Member(id=member_id, name=name, peer_urls=sorted(peer_urls), learner=True)
        await self._change(ChangeKind.ADD_LEARNER, member, self._check_unique)

    async def remove(self, member_id: int) -> Sequence[Member]:
        """Remove a member permanently: its id is never used again."""
        return await self._remove(member_id, self._check_remove)

    async def remove_node(self, member_id: int) -> Sequence[Member]:
        """The same by kvshim's quorum rule, for `remove-node` in a cluster with its own CA."""
        return await self._remove(member_id, self._check_remove_node)

    async def promote(self, member_id: int) -> Sequence[Member]:
        """Promote a learner to a voter."""
        asked = Member(id=member_id)
        try:
            members = await self._change(ChangeKind.PROMOTE, asked, self._check_promote)
        except RequestError as refusal:
            self.promotions_refused[str(refusal)] += 1
            raise
        self.promotions_total += 1
        return members

    async def demote(self, member_id: int) -> Sequence[Member]:
        """Demote a voter to a standby.

        For a member that is not managed yet, the cluster must be at `FIRST_NODE_VERSION`.
        """
        asked = Member(id=member_id, managed=True)
        return await self._change(ChangeKind.DEMOTE, asked, self._check_demote)

    async def enlist(self, member_id: int) -> Sequence[Member]:
        """Make a spare a learner, which gets the log."""
        member = self.find(member_id)
        return await self._change(ChangeKind.ADD_LEARNER, member, self._check_enlist)

    async def spare(self, member_id: int) -> Sequence[Member]:
        """Make a learner a spare, which no longer gets the log."""
        asked = Member(id=member_id, spare=True)
        return await self._change(ChangeKind.REMOVE, asked, self._check_spare)

    async def change_ballot(
        self, kind: ChangeKind, ballot: int, check: Callable[[Member], None]
    ) -> None:
        """Open or close a ballot, unless `check` raises."""
        await self._change(kind, Member(id=ballot), check)

    async def update(self, member_id: int, peer_urls: Sequence[str]) -> Sequence[Member]:
        """Change a member's peer addresses."""
        self.find(member_id)
        for other in self._members:
            if other.id != member_id and set(other.peer_urls) & set(peer_urls):
                raise PeerURLExists
        request = MemberUpdateRequest(id=member_id, peer_urls=peer_urls)
        response = await self._proposer.propose(Command("member_update", request), MembersResponse)
        return response.members

    async def publish(self, request: MemberAttributesRequest) -> None:
        """Publish a member's name and client addresses through the log, if they have changed."""
        member = next((each for each in self._members if each.id == request.id), None)
        if member is None or not _differs(member, request):
            return
        command = Command("member_attributes", request)
        await self._proposer.propose(command, MemberAttributesResponse)

    async def _remove(self, member_id: int, check: Callable[[Member], None]) -> Sequence[Member]:
        if any(member.id == member_id and member.spare for member in self._members):
            command = Command("spare", SpareRequest(remove=member_id))
            return (await self._proposer.propose(command, MembersResponse)).members
        return await self._change(ChangeKind.REMOVE, Member(id=member_id), check)

    def _find_own(self) -> Member | None:
        return next((member for member in self._members if member.id == self.own_id), None)

    def find(self, member_id: int) -> Member:
        """Return the member with this id. Raises `MemberNotFound`."""
        for member in self._members:
            if member.id == member_id:
                return member
        raise MemberNotFound

    def _voters(self) -> list[Member]:
        return [member for member in self._members if not member.learner]

    def _check_unique(self, member: Member) -> None:
        taken = {url for other in self._members for url in other.peer_urls}
        if taken.intersection(member.peer_urls):
            raise PeerURLExists
        if any(other.id == member.id for other in self._members):
            raise MemberExists

    def _check_add(self, member: Member) -> None:
        if self._strict:
            check_add(self._voters(), self.connections(), learner=member.learner)
        self._check_unique(member)
        if member.learner and not member.managed:
            learners = sum(other.learner and not other.managed for other in self._members)
            if learners >= self._learners_max:
                raise TooManyLearners

    def _check_remove(self, asked: Member) -> None:
        if self._strict and not any(m.id == asked.id and m.learner for m in self._members):
            check_remove(self._voters(), asked.id, self.connections())
        self.find(asked.id)

    def _check_remove_node(self, asked: Member) -> None:
        member = self.find(asked.id)
        if member.id == self.own_id and self.has_won:
            raise MemberRefused(
                "cannot remove this member while it continues alone: bring back its partner, and "
                "wait until `kvshim status` says that 1 may fail"
            )
        if self._strict and not member.learner:
            has_standby = any(m.learner and m.managed for m in self._members)
            check_remove_node(self._voters(), member, self.connections(), has_standby=has_standby)

    def _check_promote(self, asked: Member) -> None:
        if not self.find(asked.id).learner:
            raise MemberNotLearner
        if self._strict:
            check_promote(self._voters())

    def _check_demote(self, asked: Member) -> None:
        if self.find(asked.id).learner:
            raise MemberRefused(f"member {asked.id:x} is not a voter")

    def _check_enlist(self, asked: Member) -> None:
        if not self.find(asked.id).spare:
            raise MemberRefused(f"member {asked.id:x} is not a spare")

    def _check_spare(self, asked: Member) -> None:
        member = self.find(asked.id)
        if not member.learner or member.spare:
            raise MemberRefused(f"member {asked.id:x} is not a standby")

    async def _change(
        self, kind: ChangeKind, member: Member, check: Callable[[Member], None]
    ) -> Sequence[Member]:
        """Change one member, after any change that is still in progress.

        A change that the log refuses was never proposed, so it is safe to check and propose it
        again. The log refuses a learner that lags in the same way, so promotions wait less long.
        """

        def change(command_id: int) -> ConfChange:
            context = MemberChange(id=command_id, member=member).SerializeToString()
            return ConfChange(kind, MemberId(member.id), context)

        promotes = kind is ChangeKind.PROMOTE
        loop = asyncio.get_running_loop()
        until = loop.time() + (PROMOTE_SECONDS_MAX if promotes else CHANGE_SECONDS_MAX)
        while True:
            check(member)
            try:
                response = await self._proposer.propose_change(change, MembersResponse)
            except ConfChangeRefused:
                if loop.time() >= until:
                    raise (LearnerNotReady if promotes else RequestTimedOut) from None
                await asyncio.sleep(RETRY_SECONDS)
            else:
                return response.members


def _differs(member: Member, wanted: MemberAttributesRequest) -> bool:
    return (
        member.name != wanted.name
        or list(member.client_urls) != list(wanted.client_urls)
        or wanted.failure_domain not in ("", member.failure_domain)
        or (wanted.HasField("retention") and not member.HasField("retention"))
        or (wanted.HasField("retention") and wanted.retention != member.retention)
        or (wanted.HasField("retention") and wanted.shared_flags != member.shared_flags)
    )


def _new_id(peer_urls: Sequence[str]) -> int:
    """A new id, also for addresses that were used before: the time is part of it, as in etcd.

    etcd uses whole seconds. With those, a member that is removed and added again within a second
    would get its old id, which must never return.
    """
    text = "".join(sorted(peer_urls)) + str(time.time_ns())
    return int.from_bytes(hashlib.sha1(text.encode(), usedforsecurity=False).digest()[:8], "big")
