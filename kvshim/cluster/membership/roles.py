"""The roles of members that joined by `kvshim join`: the leader changes them, one step at a time.

`role_steps` decides on the next step. Clusters formed by flags keep their roles. Event loop.
"""

from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet

from kvshim.admin.calls import Empty, RolesRequest
from kvshim.base.errors import KvshimError, RequestError
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.absences import Absences
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.member_calls import HASHES
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.role_steps import (
    MemberRole,
    RoleStep,
    next_step,
    role_of,
    with_lost_voters_managed,
)
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.config.role_numbers import ROLE_NUMBERS_DEFAULT, RoleNumbers
from kvshim.logs import LogEvent
from kvshim.pb.kvshim import member_pb2 as pb
from kvshim.store.apply.commands import Command
from kvshim.store.apply.members import tie_breaker_of
from kvshim.store.apply.versions import FIRST_NODE_VERSION, TIE_BREAKER_VERSION
from raft.interface import LogError
from raft.transport import CallRefused

CHECK_SECONDS = 1.0
SOON_SECONDS = 0.1
"""The pause while a member catches up, or after a step: the next one may be due at once."""
RETIRE_SECONDS = 5.0
"""How long a second voter keeps its vote, so that the first one can be removed."""
HAND_OVER_SECONDS = 30.0
"""How long a leader is left with the first node before it hands over: longer than a retirement."""


class Roles:
    """Takes the steps while this member leads.

    `numbers` returns the voters and standbys that the cluster wants, if they are set. A new leader
    restarts the count of the members' downtime.
    """

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        numbers: Callable[[], RoleNumbers | None],
        now: Callable[[], float],
    ) -> None:
        self._context = context
        self._leadership = context.leadership
        self._registry = context.registry
        self._version = context.version
        self._absences = Absences(context.config.replace_after_s)
        self._logger = context.logger
        self._peers = peers
        self._numbers = numbers
        self._now = now
        self._hands_over_at: float | None = None
        self._retires_until = 0.0

    async def run(self) -> None:
        """Check every second, or sooner, while this member leads; until cancelled."""
        pause = CHECK_SECONDS
        while True:
            if not self._leadership.leads:
                self._absences.clear()
                self._hands_over_at = None
            await self._leadership.wait_until_leading()
            await next_tick(pause)
            pause = CHECK_SECONDS
            if not self._leadership.leads:
                continue
            try:
                await self._clear_alarms_of_spares()
                if await self._take_step():
                    pause = SOON_SECONDS
            except RequestError:
                continue  # this member no longer leads, or another change came first

    def crashing(self) -> list[pb.Member]:
        """The members in a crash loop. Only the leader of a Raft cluster knows them."""
        knows = self._leadership.leads and not self._context.config.datastore_endpoint
        found = self._absences.crashing() if knows else ()
        return [member for member in self._registry.members if member.id in found]

    async def _clear_alarms_of_spares(self) -> None:
        """A spare holds no data that could be too large, and cannot clear its alarm itself."""
        for member in self._registry.members:
            if member.spare and member.id in self._context.alarms.nospace:
                await self._context.proposals.clear_nospace(member.id)

    async def _take_step(self) -> bool:
        """Take a step if one is due; True if another may be due in a moment."""
        members, now = self._registry.members, self._now()
        is_retiring = self._is_retiring(members, now)
        reached = self._peers.reached()
        lost = self._absences.lost((member.id for member in members), reached, now)
        await self._hand_over_to_first_node(lost, now)
        if not any(m.managed and m.id != self._registry.own_id for m in members):
            return False  # before reading the store, which would commit a shared transaction
        step = self._next_step(self._registry.own_id, lost)
        if step is not None and (step.role is MemberRole.VOTER or not is_retiring):
            await self._take(step, is_lost=step.member_id in lost)
            return True
        standbys = {m.id for m in members if m.managed and role_of(m) is MemberRole.STANDBY}
        return bool((standbys & reached) - self._peers.caught_up())

    def _next_step(self, leader_id: int, lost: AbstractSet[int]) -> RoleStep | None:
        """The step that is due if the member `leader_id` leads."""
        members, reached = self._registry.members, self._peers.reached()
        if self._version.current >= FIRST_NODE_VERSION:
            members = with_lost_voters_managed(members, lost)
        return next_step(
            members,
            leader_id,
            wanted=self._numbers() or ROLE_NUMBERS_DEFAULT,
            ready=(self._peers.caught_up() & reached) - lost,
            lost=lost,
            present=reached,
            has_tie_breaker=self._has_tie_breaker(),
        )

    async def _hand_over_to_first_node(self, lost: AbstractSet[int], now: float) -> None:
        """Two voters become one. The first node keeps its vote, and no leader demotes itself."""
        first_node = self._first_node_that_would_demote_us(lost)
        if first_node is None:
            self._hands_over_at = None
        elif self._hands_over_at is None:
            self._hands_over_at = now + HAND_OVER_SECONDS
        elif now >= self._hands_over_at:
            self._hands_over_at = None
            if await self._is_fit_as_sole_voter(first_node):
                await self._context.log.resign()

    def _first_node_that_would_demote_us(self, lost: AbstractSet[int]) -> int | None:
        own_id = self._registry.own_id
        voters = [m for m in self._registry.members if not m.learner]
        is_left_with_it = len(voters) == 2 and [m.id for m in voters if m.managed] == [own_id]
        if not is_left_with_it:
            return None
        (first_node,) = (m.id for m in voters if m.id != own_id)
        is_present = first_node in self._peers.reached() - lost
        if not is_present or self._context.log.status().membership.ballots:
            return None
        would_demote_us = self._next_step(first_node, lost) == RoleStep(own_id, MemberRole.STANDBY)
        return first_node if would_demote_us else None

    async def _is_fit_as_sole_voter(self, member_id: int) -> bool:
        if self._context.alarms.corrupt or member_id not in self._peers.caught_up():
            return False
        try:
            hashes = await self._peers.calls.ask(member_id, HASHES, Empty())
        except OSError, CallRefused, LogError:
            return False
        return hashes is not None  # a damaged store gives none

    def _has_tie_breaker(self) -> bool:
        if self._version.current < TIE_BREAKER_VERSION:
            return False
        with self._context.store.read_meta() as view:
            return tie_breaker_of(view).enabled

    def _is_retiring(self, members: Sequence[pb.Member], now: float) -> bool:
        """Has a second voter just been added? `kvshim remove-node` may be retiring the first."""
        voters = sum(not member.learner for member in members)
        if voters == 1:
            self._retires_until = now + RETIRE_SECONDS
        elif voters > 2:
            self._retires_until = 0.0
        return voters == 2 and now < self._retires_until

    async def _take(self, step: RoleStep, *, is_lost: bool) -> None:
        before = next(role_of(m) for m in self._registry.members if m.id == step.member_id)
        match before, step.role:
            case _, MemberRole.VOTER:
                await self._registry.promote(step.member_id)
            case MemberRole.VOTER, _:
                await self._registry.demote(step.member_id)
            case _, MemberRole.STANDBY:
                await self._registry.enlist(step.member_id)
            case _, MemberRole.SPARE:
                await self._registry.spare(step.member_id)
        self._logger.info(
            LogEvent.ROLE_CHANGED,
            member_id=f"{step.member_id:x}",
            before=before.value,
            after=step.role.value,
            lost=is_lost,
        )


class RoleNumbersSetting:
    """The numbers of voters and standbys that the cluster wants, changed through the log."""

    def __init__(self, proposer: Proposer, numbers: Callable[[], RoleNumbers | None]) -> None:
        self._proposer = proposer
        self._numbers = numbers

    async def begin(self, wanted: RoleNumbers) -> RoleNumbers:
        """Set the numbers if the cluster has none; returns those in effect.

        Raises `RequestError`.
        """
        return await self._propose(wanted, first=True)

    async def admin(self, request: RolesRequest) -> RoleNumbers:
        """The operator's call: change the numbers that are given, and return both."""
        held = self._numbers() or ROLE_NUMBERS_DEFAULT
        voters, standbys = request.voters, request.standbys
        if voters is not None or standbys is not None:
            wanted = RoleNumbers(
                held.voters if voters is None else voters,
                held.standbys if standbys is None else standbys,
            )
            if problem := wanted.problem():
                raise KvshimError(problem)
            held = await self._propose(wanted, first=False)
        return held

    async def _propose(self, wanted: RoleNumbers, *, first: bool) -> RoleNumbers:
        numbers = pb.RoleNumbers(voters=wanted.voters, standbys=wanted.standbys)
        command = Command("role_numbers", pb.RoleNumbersRequest(numbers=numbers, first=first))
        answer = await self._proposer.propose(command, pb.RoleNumbersResponse)
        return RoleNumbers(answer.numbers.voters, answer.numbers.standbys)
