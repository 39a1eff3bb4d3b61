"""A front end takes over from a writer whose disk holds up the others.

Each heartbeat probes the event loop and apply, either of which may wait for the cache's disk, and
puts the result into this front end's row. The thread "pglog-monitor".

docs/design/front-ends.md has the reasons.
"""

import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import lru_cache
from math import inf
from pathlib import Path
from typing import Final

from kvshim.cluster.operator.outage import Outage
from kvshim.logs import LogEvent, Logger
from kvshim.node.front_ends.delays import TOLERATED_SECONDS_MIN, Delays
from kvshim.node.front_ends.members import FrontEndInfo
from pglog.fitness import WriterFitness
from pglog.options import FrontEnd
from raft.loop_caller import LoopCaller
from raft.stalls import HANG_SECONDS

REPORTED_SECONDS_MAX: Final = 60
"""Longer delays decide nothing more, so the row stops changing."""

SNAPSHOT_RETRY_SECONDS: Final = 3600.0
"""After a failed snapshot, a front end does not take over to make one: all of them may fail."""


class CacheFitness(WriterFitness):
    """Create it on the event loop."""

    def __init__(
        self,
        member_id: int,
        directory: Path,
        applied_index: Callable[[], int],
        outage: Outage,
        logger: Logger,
        *,
        now: Callable[[], float] = time.monotonic,
        cpu_time: Callable[[], float] = time.process_time,
    ) -> None:
        self._member_id = member_id
        self._directory = directory
        self._applied_index = applied_index
        self._outage = outage
        self._logger = logger
        self._now = now
        self._cpu_time = cpu_time
        self._cpu_seconds = cpu_time()
        self.delays = Delays(now())
        self._on_loop = LoopCaller()
        self._loop_ran = threading.Event()
        self._loop_ran.set()
        self._is_loop_blocked = False
        self._applied = self._handed = 0
        self._snapshot_failed_at = -inf
        self._logged_writer = 0

    def measure(self, info: bytes, handed_index: int) -> bytes:
        hung = self._hangs
        self._probe(handed_index)
        if self._hangs and not hung:
            self._logger.warn(
                LogEvent.DISK_HANGS,
                member_id=f"{self._member_id:x}",
                disk=str(self._directory),
                waited_seconds=round(self.delays.stalled_seconds, 1),
            )
        if snapshots_fail := bool(self._outage.growth_reason):
            self._snapshot_failed_at = self._now()
        elif not self.delays.seconds and not self.delays.stalled_seconds:
            return info
        return replace(
            FrontEndInfo.decode(info),
            delay_seconds=min(int(self.delays.seconds), REPORTED_SECONDS_MAX),
            stalled_seconds=min(int(self.delays.stalled_seconds), REPORTED_SECONDS_MAX),
            snapshots_fail=snapshots_fail,
        ).encode()

    def answers_calls(self) -> bool:
        return not (self._is_loop_blocked and self._hangs)

    def is_stalled(self, front_end: FrontEnd) -> bool:
        return _read(front_end.info).stalled_seconds > 0

    def replaces(self, writer: FrontEnd, live: Sequence[FrontEnd]) -> bool:
        info = _read(writer.info)
        reason = self._reason_to_replace(info)
        rows = (_read(each.info) for each in live)
        if not reason or any(self._member_id in row.unreachable and not row.hangs for row in rows):
            self._logged_writer = 0
            return False
        if self._logged_writer != writer.id:
            self._logged_writer = writer.id
            self._logger.warn(LogEvent.WRITER_REPLACED, name=info.name, reason=reason)
        return True

    @property
    def _hangs(self) -> bool:
        return self.delays.stalled_seconds >= HANG_SECONDS

    def _probe(self, handed: int) -> None:
        applied = self._applied_index()
        lags = applied < min(self._handed, handed)  # a snapshot may have set the index back
        is_blocked = self._is_loop_blocked = not self._loop_ran.is_set()
        is_stalled = is_blocked or (lags and applied == self._applied)
        before, self._cpu_seconds = self._cpu_seconds, self._cpu_time()
        used = self._cpu_seconds - before
        self.delays.note(self._now(), used, is_late=is_blocked or lags, is_stalled=is_stalled)
        self._applied, self._handed = applied, handed
        if not is_blocked:
            self._loop_ran.clear()
            self._on_loop.call(self._loop_ran.set)

    def _reason_to_replace(self, writer: FrontEndInfo) -> str:
        if writer.delay_seconds >= self.delays.tolerated_seconds:
            return f"it has kept requests waiting for {writer.delay_seconds} s"
        is_fast = self.delays.worst_seconds < TOLERATED_SECONDS_MIN
        may_try = self._now() - self._snapshot_failed_at >= SNAPSHOT_RETRY_SECONDS
        return "it cannot take a snapshot" if writer.snapshots_fail and is_fast and may_try else ""


@lru_cache(maxsize=16)  # each heartbeat asks
def _read(info: bytes) -> FrontEndInfo:
    """A row that this version cannot read reports no problem."""
    try:
        return FrontEndInfo.decode(info)
    except ValueError:
        return FrontEndInfo("", (), (), b"", 0)
