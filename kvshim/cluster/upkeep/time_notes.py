"""Notes once a second which revision the store has, since the store knows no times. Event loop.

Only `kvshim history` and its like read the notes, so a note that cannot be written is dropped. A
member that catches up notes nothing: old revisions would get the present time.
"""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Final

from kvshim.base.periodic import next_tick
from kvshim.base.shortage import outlast_shortage
from kvshim.base.threads import start_thread
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.cluster.upkeep.times_file import PRECISION_MS, TimeNote, TimesFile
from kvshim.logs import LogEvent, Logger
from kvshim.store.mvcc.store import Store
from raft.backoff import Backoff
from raft.interface import LogStatus, ReplicatedLog

TICK_SECONDS = 1.0

_PAUSE_SECONDS: Final = 0.02
_PAUSE_SECONDS_MAX: Final = 10.0
_STOP_SECONDS_MAX: Final = 0.1


class TimeNotes:
    """Writes nothing while the revision stands still, or while the disk is nearly full."""

    def __init__(
        self,
        file: TimesFile,
        store: Store,
        log: ReplicatedLog,
        disk: DiskSpace,
        wait_for_leader: Callable[[], Awaitable[None]],
        *,
        logger: Logger,
        clock: Callable[[], float] = time.time,
    ) -> None:
        self._file = file
        self._store = store
        self._log = log
        self._disk = disk
        self._wait_for_leader = wait_for_leader
        self._logger = logger
        self._clock = clock
        last = file.newest()
        self._revision, self._since_ms = (last.revision, last.time_ms) if last else (0, 0)
        """The last revision that was noted, and the last time at which it was still current."""
        self._writing = threading.Lock()
        self._unwritten: SimpleQueue[TimeNote | None] = SimpleQueue()

    async def run(self) -> None:
        """Take notes until cancelled."""
        try:
            await outlast_shortage(partial(start_thread, self._write_notes, "times"))
            while True:
                await self._catch_up()
                await self._note_while_in_step()
        except Exception as error:  # the node can serve without notes
            self._logger.error(LogEvent.FAULT, where="the times of revisions", exc_info=error)
        finally:
            self._unwritten.put(None)
        await asyncio.Event().wait()

    async def _catch_up(self) -> None:
        """Wait until the store has what the cluster had committed a moment ago.

        A follower's commit index does not show that: it is never ahead of the follower's own log.
        """
        backoff = Backoff(_PAUSE_SECONDS, _PAUSE_SECONDS_MAX)
        while True:
            pause = backoff.next_pause()
            await self._wait_for_leader()
            with suppress(Exception):  # others report what is wrong with the log
                async with asyncio.timeout(_PAUSE_SECONDS_MAX):
                    index = await self._log.read_index()
                if self._store.applied_index < index:
                    await asyncio.sleep(min(pause, TICK_SECONDS))
                if self._store.applied_index >= index:
                    return
            await asyncio.sleep(pause)

    async def _note_while_in_step(self) -> None:
        status, time_ms = self._log.status(), self._note()
        try:
            while True:
                await next_tick(TICK_SECONDS)
                if not self._is_in_step(status, time_ms):
                    return
                status, time_ms = self._log.status(), self._note()
        except asyncio.CancelledError:  # the node stops
            if self._is_in_step(status, time_ms):
                self._note()
            if self._writing.acquire(timeout=_STOP_SECONDS_MAX):
                self._writing.release()
            raise

    def _is_in_step(self, before: LogStatus, before_ms: int) -> bool:
        """False after an election, a stall or a jump of the clock, and while the store lags."""
        status = self._log.status()
        return (
            status.leader_id != 0
            and (status.leader_id, status.term) == (before.leader_id, before.term)
            and self._store.applied_index >= before.commit_index
            and 0 <= self._now_ms() - before_ms <= PRECISION_MS
        )

    def _note(self) -> int:
        """Note the present revision if it is new. Returns the time."""
        revision, now_ms = self._store.revision, self._now_ms()
        if revision != max(self._revision, 1):  # an empty store needs no note
            if self._disk.is_critical or not self._writing.acquire(blocking=False):
                return now_ms
            since = (self._since_ms, self._revision) if self._revision < revision else (0, 0)
            self._unwritten.put(TimeNote(*since, now_ms, revision))
        self._revision, self._since_ms = revision, now_ms
        return now_ms

    def _write_notes(self) -> None:
        """On a thread of its own, so that a hanging disk holds neither an executor nor a stop."""
        while (note := self._unwritten.get()) is not None:
            try:
                with suppress(OSError):
                    self._file.append(note)
            finally:
                self._writing.release()

    def _now_ms(self) -> int:
        return int(self._clock() * 1000)
