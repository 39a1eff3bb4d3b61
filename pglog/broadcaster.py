"""Sends the writer's committed batches to all other front ends. Event loop.

Each front end has at most one call in flight; batches committed meanwhile are sent with the next
call. A front end reads any batches that it misses from the database.
"""

import asyncio
from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from pglog.batch import EntryBatch
from pglog.entries import EntryPosition
from pglog.options import FrontEndCalls
from pglog.wire import ENTRIES, INDEX, PAYLOAD_BYTES_MAX, CommittedEntries, payload_bytes
from raft.backoff import Backoff
from raft.interface import Index, LogError, MemberId
from raft.transport.options import CallRefused

CALL_SECONDS: Final = 5.0
RETRY_SECONDS: Final = 0.1
RETRY_SECONDS_MAX: Final = 1.0


class _Follower:
    """One front end, and the batches that have not been sent to it yet."""

    def __init__(self, calls: FrontEndCalls, member: int) -> None:
        self._calls = calls
        self._member = MemberId(member)
        self._newest: CommittedEntries | None = None
        self._before: EntryPosition
        self._batches: list[EntryBatch] = []
        self._task: asyncio.Task[None] | None = None
        self.match = Index(0)

    def add(self, committed: CommittedEntries) -> None:
        """Queue the batches for the next call.

        The writer does not send a batch that it found in the log after a lost connection. Queued
        batches that precede such a gap are dropped too.
        """
        last = self._batches[-1] if self._batches else None
        if last is None or EntryPosition(last.last, last.term) != committed.before:
            self._before, self._batches = committed.before, []
        self._newest = committed
        self._batches += committed.batches
        if payload_bytes(self._batches) > PAYLOAD_BYTES_MAX:
            self._skip(committed)
        if self._task is None:
            self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _skip(self, committed: CommittedEntries) -> None:
        """Send only the commit index, without batches."""
        last = committed.batches[-1] if committed.batches else None
        self._before = committed.before if last is None else EntryPosition(last.last, last.term)
        self._batches = []

    async def _run(self) -> None:
        backoff = Backoff(RETRY_SECONDS, RETRY_SECONDS_MAX)
        try:
            while (newest := self._newest) is not None:
                self._newest = None
                batches, self._batches = tuple(self._batches), []
                message = replace(newest, before=self._before, batches=batches)
                try:
                    answer = await self._calls.call(
                        self._member, ENTRIES, message.encode(), CALL_SECONDS
                    )
                except OSError, CallRefused, LogError:
                    await asyncio.sleep(backoff.next_pause())
                    if self._newest is None:
                        self._newest = newest
                        self._skip(newest)
                else:
                    backoff.succeed()
                    self.match = Index(INDEX.unpack(answer)[0])
        finally:
            self._task = None


class Broadcaster:
    """Sends to all other live front ends."""

    def __init__(self, calls: FrontEndCalls) -> None:
        self._calls = calls
        self._followers: dict[int, _Follower] = {}

    @property
    def matches(self) -> tuple[tuple[MemberId, Index], ...]:
        """The last entry that each front end is known to have."""
        return tuple(
            (MemberId(member), follower.match) for member, follower in self._followers.items()
        )

    def set_members(self, members: Iterable[int]) -> None:
        """Set the front ends to send to."""
        chosen = set(members)
        for gone in self._followers.keys() - chosen:
            self._followers.pop(gone).stop()
        for new in chosen - self._followers.keys():
            self._followers[new] = _Follower(self._calls, new)

    def committed(self, committed: CommittedEntries) -> None:
        """Send committed batches to all front ends."""
        for follower in self._followers.values():
            follower.add(committed)

    def stop(self) -> None:
        """Stop sending."""
        self.set_members(())
