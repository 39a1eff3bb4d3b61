"""The leader compares the members' stores, and raises the alarm CORRUPT about those that differ.

It compares three kinds of hashes, each taken at a point that is the same on all members:

- of the log's segments as they were applied (`store.apply.rolling_hash`). Members keep them in
memory, so they are compared every few seconds; - of the history that each compaction read before it
removed rows, likewise; - of the whole history on the disk at one revision. Members have to read it,
so this is rare.

docs/adr/0011 gives the reasons. Event loop.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Hashable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, Protocol

from kvshim.admin.calls import Empty
from kvshim.base.errors import MemberIsNotLeader, RequestError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.integrity.content_hash import ContentHash
from kvshim.cluster.integrity.majority import (
    UNKNOWN_MEMBER,
    Disagreement,
    find_disagreement,
    is_outvoted,
)
from kvshim.cluster.integrity.polled_job import POLL_SECONDS, PolledJob
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import (
    CompareReply,
    CompareRequest,
    HashRequest,
    StoreHashes,
)
from kvshim.cluster.membership.member_calls import COMPARE, CONTENT_HASH, HASHES
from kvshim.cluster.membership.peers import Peers
from kvshim.logs import LogEvent
from kvshim.store.apply.rolling_hash import RollingHash

CHECK_SECONDS: Final = 5.0

UNDECIDED_CHECKS_MAX: Final = 6
"""After this many checks without a majority, the alarm names no member instead of waiting for the
members that have not answered."""

CONTENT_SECONDS_MIN: Final = 600.0
CONTENT_SHARE: Final = 200
"""The whole history is read every ten minutes, and for at most a two-hundredth of the time."""

CONTENT_SECONDS_MAX: Final = 1800.0
"""How long a member may take to read the whole history."""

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

    @property
    def all_equal(self) -> bool:
        """True if all members answered the same."""
        return not self.wrong and not self.unknown


class CorruptMembers(Protocol):
    """The record of corrupt stores, which a comparison reads and updates."""

    @property
    def is_replacing(self) -> bool:
        """True while this member's store is being replaced."""
        ...

    def corrupt_members(self) -> AbstractSet[int]:
        """The members whose stores are known to be damaged or to differ."""
        ...

    async def set_corrupt(self, member_id: int, wrong: bool) -> None:  # noqa: FBT001
        """Called by the leader when a member's store differs from the others, or no longer does.

        Raises `RequestError`.
        """


class Divergence:
    """Compares the stores while this member leads, and gives other leaders this member's hashes."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        rolling: RollingHash,
        corruption_handler: CorruptMembers,
    ) -> None:
        self._store, self._registry, self._log = context.store, context.registry, context.log
        self._leadership, self._logger = context.leadership, context.logger
        self._every_seconds = context.config.corrupt_check_time_s
        self._peers = peers
        self._rolling = rolling
        self._corruption_handler = corruption_handler
        self._contents = ContentHash(
            context.store, context.reader.on_thread, lambda: corruption_handler.is_replacing
        )
        self._comparing: defaultdict[int, PolledJob[StoreComparison]] = defaultdict(PolledJob)
        self._undecided_checks = 0
        self._comparison_lock = asyncio.Lock()
        self._content_seconds = 0.0
        self._content_due = 0.0
        self._has_raised_unknown = False
        self.differences_total = 0

    # -- answering other members

    def serve(self) -> None:
        """Register the handlers of this member's calls."""
        self._peers.calls.answer(HASHES, self._handle_hashes)
        self._peers.calls.answer(CONTENT_HASH, self._contents.handle)
        self._peers.calls.answer(COMPARE, self.handle_compare)

    async def _handle_hashes(self, _request: Empty) -> StoreHashes | None:
        return self._own_hashes()

    async def handle_compare(self, request: CompareRequest) -> CompareReply | None:
        """As the leader, compare a repaired member with the others.

        Returns None until the comparison is done. Raises `MemberIsNotLeader`.
        """
        if not self._leadership.leads:
            raise MemberIsNotLeader
        member = request.member
        if member not in self._members():
            raise MemberIsNotLeader
        found = await self._comparing[member].poll(request.attempt, partial(self._confirm, request))
        if found is None:
            return None
        return CompareReply(
            found.revision,
            equal=member in found.equal,
            differing=[f"{wrong:x}" for wrong in sorted(found.wrong)],
            unanswered=[f"{unknown:x}" for unknown in sorted(found.unknown)],
        )

    # -- comparing, as the leader

    async def run(self) -> None:
        """Compare the stores while this member leads, until cancelled."""
        self._content_due = time.monotonic() + self._content_interval()
        # A `RequestError` means that this member no longer leads, or that there is no majority:
        # the next leader compares.
        await run_periodically(self._step, CHECK_SECONDS, retry_on=(RequestError,))

    async def _step(self) -> None:
        self._has_raised_unknown &= UNKNOWN_MEMBER in self._corruption_handler.corrupt_members()
        if (
            not self._leadership.leads
            or len(self._registry.holders) < 2
            or self._corruption_handler.is_replacing
        ):
            return
        await self._compare_hashes()
        if time.monotonic() >= self._content_due:
            await self.compare()
            self._content_due = time.monotonic() + self._content_interval()

    async def compare(self) -> StoreComparison:
        """Compare the whole history of all members, and raise the alarm about those that differ.

        Raises `RequestError` if the alarms cannot be changed.
        """
        async with self._comparison_lock:
            for _ in range(CONTENT_TRIES):
                found = await self._compare_once()
                if found is not None:
                    break
            else:
                revision = int(self._store.revision)
                return StoreComparison(revision, frozenset(), frozenset(), self._members())
        if found.wrong:
            await self._raise_alarms(found.wrong, point=f"revision {found.revision}")
        return found

    async def _confirm(self, request: CompareRequest) -> StoreComparison:
        """Compare, and clear the alarm of a repaired member if it is equal to the others."""
        found, voters = await self.compare(), self._voters()
        if request.member == self._registry.own_id and self._log.status().membership.ballots:
            voters -= found.unknown  # a winner that is alone is its own majority
        if request.automatic and 2 * len(found.equal & voters) <= len(voters):
            return replace(found, equal=frozenset())
        if request.member in found.equal:
            cleared = {request.member}
            if found.all_equal and (self._has_raised_unknown or not request.automatic):
                cleared.add(UNKNOWN_MEMBER)  # otherwise it may be an operator's
            for member in sorted(self._corruption_handler.corrupt_members() & cleared):
                await self._corruption_handler.set_corrupt(member, False)  # noqa: FBT003
        return found

    async def _compare_hashes(self) -> None:
        """Compare the hashes that members have without reading."""
        hashes = await self._all_hashes()
        found = {
            point: disagreement
            for point, values in _by_point(hashes).items()
            if (disagreement := find_disagreement(values, self._members())).wrong
        }
        decided = [(p, d) for p, d in found.items() if UNKNOWN_MEMBER not in d.wrong]
        if decided:
            await self._raise_alarms(decided[0][1].wrong, decided[0][0])
        elif found and UNKNOWN_MEMBER not in self._corruption_handler.corrupt_members():
            await self._decide(*next(iter(found.items())))
        else:
            self._undecided_checks = 0

    async def _decide(self, point: str, disagreement: Disagreement) -> None:
        """Compare the whole history, because the hashes at `point` have no majority."""
        if (await self.compare()).wrong or self._corruption_handler.corrupt_members():
            return
        self._undecided_checks += 1
        if disagreement.is_final or self._undecided_checks > UNDECIDED_CHECKS_MAX:
            await self._raise_alarms(disagreement.wrong, point)

    async def _compare_once(self) -> StoreComparison | None:
        """None if the comparison has to be repeated at a later revision."""
        began = time.monotonic()
        revision = int(self._store.revision)
        members = self._members()
        found = await self._all_contents(revision)
        self._content_seconds = time.monotonic() - began
        own = found.get(self._registry.own_id)
        if own is None or any(answer[1] != own[1] for answer in found.values()):
            return None  # all members, or some, have compacted this revision
        wrong = find_disagreement(found, members).wrong
        equal = frozenset[int]() if UNKNOWN_MEMBER in wrong else frozenset(found.keys() - wrong)
        return StoreComparison(revision, equal, wrong, members - found.keys())

    async def _all_contents(self, revision: int) -> dict[int, tuple[int, int]]:
        members = sorted(self._members())
        answers = await asyncio.gather(*(self._content_of(m, revision) for m in members))
        return {m: a for m, a in zip(members, answers, strict=True) if a is not None}

    async def _all_hashes(self) -> dict[int, StoreHashes]:
        others = sorted(self._others() & self._peers.reached())
        answers = await asyncio.gather(*(self._hashes_of(member) for member in others))
        hashes = {m: a for m, a in zip(others, answers, strict=True) if a is not None}
        return {self._registry.own_id: self._own_hashes() or StoreHashes(), **hashes}

    async def _content_of(self, member: int, revision: int) -> tuple[int, int] | None:
        """(hash, compact revision) of a member's store; None if it refuses or does not answer."""
        until = time.monotonic() + CONTENT_SECONDS_MAX
        failures = 0
        while time.monotonic() < until and failures < 3:
            answer = None
            if member == self._registry.own_id:
                answer = self._contents.at(revision)
            elif member not in self._peers.reached():
                failures += 1
            else:
                try:
                    answer = await self._peers.calls.ask(
                        member, CONTENT_HASH, HashRequest(revision)
                    )
                except Exception:  # an error of the network or of the other member
                    failures += 1
            if answer is not None:
                return answer.result
            await asyncio.sleep(POLL_SECONDS)
        return None

    async def _hashes_of(self, member: int) -> StoreHashes | None:
        """None if another member has no hashes, or the call fails for any reason."""
        try:
            return await self._peers.calls.ask(member, HASHES, Empty())
        except Exception:  # an error of the network or of the other member
            return None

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

    async def outvoted_at(self) -> str:
        """A point at which this store differs from a majority of all voters; empty without one."""
        own, voters = self._registry.own_id, self._voters()
        for point, values in _by_point(await self._all_hashes()).items():
            if is_outvoted(values, own, self._leadership.leader_id, voters):
                return point
        revision = int(self._store.revision)
        found = await self._all_contents(revision)
        comparable = {m: a for m, a in found.items() if own in found and a[1] == found[own][1]}
        if is_outvoted(comparable, own, self._leadership.leader_id, voters):
            return f"revision {revision}"
        if self._leadership.leads and own in find_disagreement(comparable, voters).wrong:
            await self._log.resign()  # it was elected again
        return ""

    def _voters(self) -> frozenset[int]:
        return frozenset(member.id for member in self._registry.holders if not member.learner)

    def _own_hashes(self) -> StoreHashes | None:
        """The hashes that this member has without reading."""
        if self._corruption_handler.is_replacing:
            return None
        return StoreHashes(list(self._rolling.segments().items()), self._store.compaction_hashes())

    def _members(self) -> frozenset[int]:
        return frozenset(member.id for member in self._registry.holders)

    def _others(self) -> frozenset[int]:
        return self._members() - {self._registry.own_id}

    def _content_interval(self) -> float:
        if self._every_seconds > 0:
            return self._every_seconds
        return max(CONTENT_SECONDS_MIN, CONTENT_SHARE * self._content_seconds)


def _by_point(hashes: Mapping[int, StoreHashes]) -> dict[str, dict[int, Hashable]]:
    """The hashes of the members, grouped by the point at which they were taken."""
    points: dict[str, dict[int, Hashable]] = {}
    for member, own in hashes.items():
        for number, crc in own.segments:
            points.setdefault(f"log segment {number}", {})[member] = crc
        for value, compact, revision in own.compactions:
            name = f"compaction of {revision} after {compact}"
            points.setdefault(name, {})[member] = value
    return points
