"""The leader compares the members' stores, and raises the alarm CORRUPT about those that differ.

It compares three kinds of hashes, each taken at a point that is the same on all members:

- of the log's segments as they were applied (`store.apply.rolling_hash`). Members keep them in
  memory, so they are compared every few seconds;
- of the history that each compaction read before it removed rows, likewise;
- of the whole history and the small tables on the disk. Members have to read them, so this is rare.

Evidence comes before votes: if hashes differ, each member checks its store, and one that fails
repairs it. The others are then compared again.

docs/design/repair.md gives the reasons. Event loop.
"""

import asyncio
import time
from collections import defaultdict
from collections.abc import Hashable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, Protocol

from kvshim.base.errors import MemberIsNotLeader, RequestError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.integrity.majority import (
    UNKNOWN_MEMBER,
    Disagreement,
    Outvote,
    find_disagreement,
    is_outvoted,
)
from kvshim.cluster.integrity.polled_job import PolledJob
from kvshim.cluster.integrity.store_check import OwnStore
from kvshim.cluster.integrity.store_survey import HashPoint, StoreSurvey
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import (
    CompareReply,
    CompareRequest,
)
from kvshim.logs import LogEvent

CHECK_SECONDS: Final = 5.0

UNDECIDED_CHECKS_MAX: Final = 6
"""After this many checks without a majority, the alarm names no member instead of waiting for the
members that have not answered."""

CONTENT_SECONDS_MIN: Final = 600.0
CONTENT_SECONDS_MAX: Final = 24 * 3600.0
CONTENT_SHARE: Final = 200
"""Within these intervals, reading the whole history takes a two-hundredth of the time."""

SMALL_TABLES: Final = "the tables of leases, users and alarms"

CONTENT_TRIES: Final = 4
"""A comparison is repeated when a compaction has removed the revision being compared."""


@dataclass(frozen=True, slots=True)
class StoreComparison:
    """How the members' stores compare at one revision.

    `equal` members agree with the majority and `wrong` ones do not. `unknown` members did not
    answer, or cannot be compared at this moment.
    """

    revision: int
    equal: frozenset[int]
    wrong: frozenset[int]
    unknown: frozenset[int]
    point: str = ""
    """Where the wrong ones differ."""

    @property
    def all_equal(self) -> bool:
        """True if all members answered the same."""
        return not self.wrong and not self.unknown


@dataclass(frozen=True, slots=True)
class _Difference:
    """The hashes that these members took at one point differ."""

    point: HashPoint
    members: frozenset[int]
    vote: Disagreement

    @property
    def is_tie(self) -> bool:
        return UNKNOWN_MEMBER in self.vote.wrong


class CorruptMembers(OwnStore, Protocol):
    """The record of corrupt stores, which a comparison reads and updates."""

    def corrupt_members(self) -> AbstractSet[int]:
        """The members whose stores are known to be damaged or to differ."""
        ...

    async def set_corrupt(self, member_id: int, wrong: bool) -> None:  # noqa: FBT001
        """Called by the leader when a member's store differs from the others, or no longer does.

        Raises `RequestError`.
        """


class Divergence:
    """Compares the stores while this member leads, or while its own alarm is active."""

    def __init__(
        self,
        context: MemberContext,
        survey: StoreSurvey,
        corruption_handler: CorruptMembers,
    ) -> None:
        self._registry, self._log = context.registry, context.log
        self._leadership, self._logger = context.leadership, context.logger
        self._every_seconds = context.config.corrupt_check_time_s
        self._store_doubted = context.store_doubted
        self._survey = survey
        self._corruption_handler = corruption_handler
        self._comparing: defaultdict[int, PolledJob[StoreComparison]] = defaultdict(PolledJob)
        self._undecided_checks = 0
        self._is_tie_checked = False
        self._settled: set[HashPoint] = set()
        """Compactions that differed only in versions which they removed."""
        self._comparison_lock = asyncio.Lock()
        self._content_seconds = 0.0
        self._content_due = 0.0
        self._has_raised_unknown = False
        self._has_seen_unknown = False
        self.differences_total = 0

    async def handle_compare(self, request: CompareRequest) -> CompareReply | None:
        """As the leader, compare a repaired member with the others.

        Returns None until the comparison is done. Raises `MemberIsNotLeader`.
        """
        if not self._leadership.leads:
            raise MemberIsNotLeader
        member = request.member
        if member not in self._members():
            raise MemberIsNotLeader
        compared = await self._comparing[member].poll(
            request.attempt, partial(self._confirm, request)
        )
        if compared is None:
            return None
        return CompareReply(
            compared.revision,
            equal=member in compared.equal,
            differing=[f"{wrong:x}" for wrong in sorted(compared.wrong)],
            unanswered=[f"{unknown:x}" for unknown in sorted(compared.unknown)],
        )

    # -- comparing, as the leader

    async def run(self) -> None:
        """Compare the stores while this member leads, until cancelled."""
        self._content_due = time.monotonic() + self._content_interval()
        # A `RequestError` means that this member no longer leads, or that there is no majority:
        # the next leader compares.
        await run_periodically(self._step, CHECK_SECONDS, retry_on=(RequestError,))

    async def _step(self) -> None:
        is_unknown = UNKNOWN_MEMBER in self._corruption_handler.corrupt_members()
        if is_unknown and not self._has_seen_unknown:
            self._store_doubted.set()  # the leader may not have reached this member
        self._has_seen_unknown = is_unknown
        if not is_unknown:
            self._has_raised_unknown = False
        if not self._leadership.leads or len(self._registry.holders) < 2 or self._survey.is_unfit():
            return
        await self._compare_hashes()
        if time.monotonic() >= self._content_due:
            await self.compare()
            self._content_due = time.monotonic() + self._content_interval()

    async def compare(self) -> StoreComparison:
        """Compare the whole stores of all members, and raise the alarm about those that differ.

        Raises `RequestError` if the alarms cannot be changed.
        """
        async with self._comparison_lock:
            compared = await self._compare_stores(self._members())
            if compared.wrong - self._corruption_handler.corrupt_members():
                compared = await self._compare_stores(await self._survey.check(self._members()))
        await self._raise_alarms(compared.wrong, compared.point)
        return compared

    async def _confirm(self, request: CompareRequest) -> StoreComparison:
        """Compare, and clear the alarm of a repaired member if it is equal to the others."""
        compared, voters = await self.compare(), self._voters()
        if request.member == self._registry.own_id and self._log.status().membership.ballots:
            voters -= compared.unknown  # a winner that is alone is its own majority
        has_majority = 2 * len(compared.equal & voters) > len(voters)
        if request.automatic and not has_majority:
            return replace(compared, equal=frozenset())
        if request.member in compared.equal:
            cleared = {request.member}
            if compared.all_equal and (self._has_raised_unknown or not request.automatic):
                cleared.add(UNKNOWN_MEMBER)  # otherwise it may be an operator's
            for member in sorted(self._corruption_handler.corrupt_members() & cleared):
                await self._corruption_handler.set_corrupt(member, False)  # noqa: FBT003
        return compared

    async def _compare_hashes(self) -> None:
        """Compare the hashes that members have without reading."""
        difference = await self._new_difference(self._members())
        is_known_tie = difference is not None and difference.is_tie and self._is_tie_checked
        if difference is not None and not is_known_tie:
            difference = await self._new_difference(await self._survey.check(self._members()))
        self._is_tie_checked = difference is not None and difference.is_tie
        if difference is None:
            self._undecided_checks = 0
        elif difference.is_tie:
            await self._decide(difference)
        else:
            await self._raise_alarms(difference.vote.wrong, difference.point.name)

    async def _new_difference(self, asked: AbstractSet[int]) -> _Difference | None:
        """A difference of those hashes that has no alarm yet. One with a majority comes first."""
        points = await self._survey.hashes(asked)
        self._settled &= points.keys()
        differences = [
            _Difference(point, frozenset(values), vote)
            for point, values in points.items()
            if point not in self._settled
            and (vote := find_disagreement(values, self._members())).wrong
        ]
        first = min(differences, key=lambda difference: difference.is_tie, default=None)
        if first is None or first.vote.wrong <= self._corruption_handler.corrupt_members():
            return None
        return first

    async def _decide(self, tie: _Difference) -> None:
        """Compare the whole stores, because the hashes have no majority."""
        compared = await self.compare()
        if compared.wrong or self._corruption_handler.corrupt_members():
            return
        are_equal = tie.members <= compared.equal
        if are_equal and tie.point.is_compaction:
            self._settled.add(tie.point)
            self._is_tie_checked = False
            return
        self._undecided_checks += 1
        cannot_be_broken = are_equal and tie.vote.is_final
        if cannot_be_broken or self._undecided_checks > UNDECIDED_CHECKS_MAX:
            await self._raise_alarms(tie.vote.wrong, tie.point.name)

    async def _compare_stores(self, asked: AbstractSet[int]) -> StoreComparison:
        members = self._members()
        revision, contents = await self._comparable_contents(asked)
        point, wrong = f"revision {revision}", find_disagreement(contents, members).wrong
        if not wrong:
            tables = find_disagreement(await self._survey.small_tables(asked), members)
            if tables.is_final:  # answers are often missing, and a tie would stop all writes
                point, wrong = SMALL_TABLES, tables.wrong
        equal = frozenset(() if UNKNOWN_MEMBER in wrong else contents.keys() - wrong)
        return StoreComparison(
            revision=revision,
            equal=equal,
            wrong=wrong,
            unknown=members - contents.keys(),
            point=point,
        )

    async def _comparable_contents(
        self, asked: AbstractSet[int]
    ) -> tuple[int, Mapping[int, Hashable]]:
        """A revision, and the hashes up to it. There are none unless this member has one."""
        began = time.monotonic()
        for _ in range(CONTENT_TRIES):
            revision = await self._survey.highest_revision(asked)
            if self._survey.is_unfit():
                break
            contents = await self._survey.contents(asked, revision)
            self._content_seconds = time.monotonic() - began
            own = self._registry.own_id
            if own in contents and _compacted_like(own, contents) == contents:
                return revision, contents
        return revision, {}

    async def _raise_alarms(self, wrong: AbstractSet[int], point: str) -> None:
        new = wrong - self._corruption_handler.corrupt_members()
        if not new:
            return
        self.differences_total += len(new)
        self._logger.error(
            LogEvent.MEMBERS_DIFFER,
            member_ids=[f"{member:x}" for member in sorted(new)],
            point=point,
        )
        for member in sorted(new):
            await self._corruption_handler.set_corrupt(member, True)  # noqa: FBT003
        if UNKNOWN_MEMBER in new:
            self._has_raised_unknown = True
        elif self._has_raised_unknown:  # the next leader would take it for an operator's
            await self._corruption_handler.set_corrupt(UNKNOWN_MEMBER, False)  # noqa: FBT003
            self._has_raised_unknown = False
        if self._registry.own_id in new:
            await self._log.resign()

    # -- this member

    async def outvoted_at(self) -> Outvote | None:
        """A point at which this store differs from a majority of all voters; None without one.

        Neither this store nor one of that majority has failed its check.
        """
        if not await self._outvoted_by(self._members()):
            return None
        return await self._outvoted_by(await self._survey.check(self._members()))

    async def _outvoted_by(self, asked: AbstractSet[int]) -> Outvote | None:
        own, voters = self._registry.own_id, self._voters()
        for point, values in (await self._survey.hashes(asked)).items():
            if is_outvoted(values, own, self._leadership.leader_id, voters):
                return Outvote.by(self._leadership.leader_id, point.name, values)
        revision = await self._survey.highest_revision(asked)
        contents = await self._survey.contents(asked, revision)
        comparable = _compacted_like(own, contents)
        stored: dict[str, Mapping[int, Hashable]] = {
            f"revision {revision}": comparable,
            SMALL_TABLES: await self._survey.small_tables(asked),
        }
        for name, hashes in stored.items():
            if is_outvoted(hashes, own, self._leadership.leader_id, voters):
                return Outvote.by(self._leadership.leader_id, name, hashes)
            if self._leadership.leads and own in find_disagreement(hashes, voters).wrong:
                await self._log.resign()  # it was elected again
        return None

    def _voters(self) -> frozenset[int]:
        return frozenset(member.id for member in self._registry.holders if not member.learner)

    def _members(self) -> frozenset[int]:
        return frozenset(member.id for member in self._registry.holders)

    def _content_interval(self) -> float:
        if self._every_seconds > 0:
            return self._every_seconds
        by_cost = CONTENT_SHARE * self._content_seconds
        return min(max(CONTENT_SECONDS_MIN, by_cost), CONTENT_SECONDS_MAX)


def _compacted_like(
    own: int, contents: Mapping[int, tuple[int, int]]
) -> dict[int, tuple[int, int]]:
    """The answers that cover the same revisions as that of member `own`; none if it has none."""
    if own not in contents:
        return {}
    _, own_compacted = contents[own]
    return {
        member: (hashed, compacted)
        for member, (hashed, compacted) in contents.items()
        if compacted == own_compacted
    }
