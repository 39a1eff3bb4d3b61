"""Asks members, this one included, about their stores, and answers them. Event loop.

Each result has only the members that gave an answer. One whose store is unfit gives none
(`store_check.why_unfit`), so it has no vote under a leader of any version.
"""

import asyncio
import secrets
import time
from collections.abc import Awaitable, Callable, Hashable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from functools import partial
from typing import Final

from kvshim.admin.calls import Empty
from kvshim.cluster.integrity.content_hash import ContentHash
from kvshim.cluster.integrity.first_check import FirstCheck
from kvshim.cluster.integrity.polled_job import POLL_SECONDS
from kvshim.cluster.integrity.small_tables import small_tables_at
from kvshim.cluster.integrity.store_check import OwnStore, StoreCheck, why_unfit
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import (
    CheckReply,
    HashReply,
    HashRequest,
    StoreHashes,
    TablesHash,
)
from kvshim.cluster.membership.member_calls import (
    CHECK_STORE,
    CONTENT_HASH,
    HASHES,
    TABLES_HASH,
    MemberCall,
)
from kvshim.cluster.membership.peers import Peers
from kvshim.store.apply.rolling_hash import RollingHash
from raft.interface import LogError
from raft.transport import CallRefused

READ_SECONDS_MAX: Final = 1800.0
"""How long a member may take to read its whole store."""

FAILURES_MAX: Final = 3


_CALL_FAILURES: Final = (OSError, CallRefused, LogError)


@dataclass(frozen=True, slots=True)
class HashPoint:
    """Where members take a hash without reading: at a segment of the log, or at a compaction."""

    name: str
    is_compaction: bool = False


class StoreSurvey:
    """The hashes and checks of the members' stores."""

    def __init__(
        self, context: MemberContext, peers: Peers, rolling: RollingHash, store: OwnStore
    ) -> None:
        """Also registers the handlers of this member's calls."""
        self._context, self._peers, self._rolling, self._store = context, peers, rolling, store
        self._contents = ContentHash(context.store, context.reader.on_thread, self.is_unfit)
        self.own_check = StoreCheck(context, store)
        self.first_check = FirstCheck(context, self.own_check)
        peers.calls.answer(HASHES, self._own_hashes)
        peers.calls.answer(CONTENT_HASH, self._contents.handle)
        peers.calls.answer(TABLES_HASH, self._own_tables)
        peers.calls.answer(CHECK_STORE, self.own_check.poll)

    def is_unfit(self) -> bool:
        """True while this member gives no answers."""
        return bool(why_unfit(self._context, self._store))

    async def intact(self, members: AbstractSet[int]) -> frozenset[int]:
        """The members that answer, and know of nothing wrong with their stores."""
        return frozenset(await self._ask_for_hashes(members))

    async def hashes(self, members: AbstractSet[int]) -> dict[HashPoint, dict[int, Hashable]]:
        """The hashes that members have without reading, by the point at which they were taken."""
        answers = await self._ask_for_hashes(members)
        points: dict[HashPoint, dict[int, Hashable]] = {}
        for member, hashes in answers.items():
            for number, crc in hashes.segments:
                points.setdefault(HashPoint(f"log segment {number}"), {})[member] = crc
            for value, compact, revision in hashes.compactions:
                point = HashPoint(f"compaction of {revision} after {compact}", is_compaction=True)
                points.setdefault(point, {})[member] = value
        return points

    async def highest_revision(self, members: AbstractSet[int]) -> int:
        """The highest revision that a member has made of the entries that this one has applied.

        It is this member's own, unless the stores have diverged.
        """
        answers = await self._ask_for_hashes(members)
        store = self._context.store
        revisions = [
            each.revision for each in answers.values() if each.index <= store.applied_index
        ]
        return max([int(store.revision), *revisions])

    async def contents(
        self, members: AbstractSet[int], revision: int
    ) -> dict[int, tuple[int, int]]:
        """(hash, compact revision) of each whole history up to `highest_revision`."""
        request = HashRequest(revision, self._context.store.applied_index)

        async def ask(member: int) -> HashReply | None:
            return await self._ask(CONTENT_HASH, self._contents.handle, request, member)

        answers = await _from_each(members, lambda member: _poll(ask, member))
        return {member: reply.result for member, reply in answers.items() if reply.result}

    async def small_tables(self, members: AbstractSet[int]) -> dict[int, TablesHash]:
        """The hashes of the small tables, as of the last entry that this member has applied."""
        index = self._context.store.applied_index
        return await _from_each(members, partial(self._ask, TABLES_HASH, self._own_tables, index))

    async def check(self, members: AbstractSet[int]) -> frozenset[int]:
        """Have each store checked. Returns the members that pass."""
        attempt = secrets.token_hex(8)

        async def ask(member: int) -> CheckReply | None:
            return await self._ask(CHECK_STORE, self.own_check.poll, attempt, member)

        answers = await _from_each(members, lambda member: _poll(ask, member))
        return frozenset(member for member, reply in answers.items() if reply.passed)

    async def _ask_for_hashes(self, members: AbstractSet[int]) -> dict[int, StoreHashes]:
        return await _from_each(members, partial(self._ask, HASHES, self._own_hashes, Empty()))

    async def _ask[Request, Reply](
        self,
        call: MemberCall[Request, Reply],
        own_answer: Callable[[Request], Awaitable[Reply]],
        request: Request,
        member: int,
    ) -> Reply:
        if member == self._context.registry.own_id:
            return await own_answer(request)
        if member not in self._peers.reached():
            raise ConnectionError
        return await self._peers.calls.ask(member, call, request)

    async def _own_hashes(self, _request: Empty) -> StoreHashes | None:
        if self.is_unfit() or self.first_check.has_unchecked_damage:
            return None
        segments, store = list(self._rolling.segments().items()), self._context.store
        return StoreHashes(segments, store.compaction_hashes(), store.revision, store.applied_index)

    async def _own_tables(self, index: int) -> TablesHash | None:
        hashed = None if self.is_unfit() else await small_tables_at(self._context, index)
        return None if hashed is None else TablesHash(hashed)


async def _from_each[Reply](
    members: AbstractSet[int], ask: Callable[[int], Awaitable[Reply | None]]
) -> dict[int, Reply]:
    async def answer_of(member: int) -> tuple[int, Reply | None]:
        try:
            return member, await ask(member)
        except _CALL_FAILURES:
            return member, None

    answers = await asyncio.gather(*map(answer_of, sorted(members)))
    return {member: answer for member, answer in answers if answer is not None}


async def _poll[Reply](ask: Callable[[int], Awaitable[Reply | None]], member: int) -> Reply | None:
    """Ask until the member has an answer."""
    until, failures = time.monotonic() + READ_SECONDS_MAX, 0
    while time.monotonic() < until and failures < FAILURES_MAX:
        try:
            if (answer := await ask(member)) is not None:
                return answer
        except _CALL_FAILURES:
            failures += 1
        await asyncio.sleep(POLL_SECONDS)
    return None
