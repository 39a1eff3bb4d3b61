"""Uploads the log's committed entries, and the times at which they were committed. Event loop."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout.catalog import FILE_ENTRIES_MAX
from kvshim.backup.layout.changes import TimeMark, encode_changes, with_rising_times
from kvshim.backup.layout.markers import Mark
from kvshim.backup.layout.position import Position, read_following
from kvshim.backup.sending.progress import SenderState
from raft.core.types import Compacted
from raft.interface import LogError, ProposalDropped
from raft.storage.log_reader import LogPart

PENDING_BYTES_MAX: Final = 8 << 20
"""Upload immediately once this much is pending, long before the log drops entries at 64 MiB."""

FRESH_SECONDS_MAX: Final = 0.5
"""How long an upload waits for the leader's current commit index."""

LEADERLESS_SECONDS: Final = 2.0
"""If no commit time could be recorded for this long, entries are sent without one."""

_EARLY_SECONDS: Final = 0.5
"""Half of the sender's tick, so that a send is not a tick late."""


class ChangeSender:
    """Sends files of changes, and markers while the cluster is idle.

    Methods raise `KvshimError`, `LogError` and `OSError`.
    """

    def __init__(self, progress: SenderState) -> None:
        self._progress = progress
        self._host, self._clock = progress.host, progress.clock
        self._sent_at = self._recorded_at = float("-inf")
        self._log_bytes = 0.0
        self.files_total = 0
        self.bytes_total = 0

    async def record_moment(self, seconds_max: float) -> None:
        """Record which entries are committed now, if the leader answers in time."""
        progress, time_ms = self._progress, self._clock.wall_ms()
        with suppress(ProposalDropped, LogError, TimeoutError):
            async with asyncio.timeout(seconds_max):
                index = await self._host.read_index()
            if not progress.moments.reach(time_ms):
                progress.invalidate_position()
            progress.moments.note(time_ms, index)
            self._recorded_at = self._clock.now()

    def is_due(self, position: Position) -> bool:
        interval = self._progress.config.send_interval_s
        return (
            self._clock.now() >= self._sent_at + max(interval - _EARLY_SECONDS, interval / 2)
            or self._host.log_status().commit_index - position.at.index >= FILE_ENTRIES_MAX
            or self._host.log_bytes_written() - self._log_bytes >= PENDING_BYTES_MAX
        )

    async def send(self, destination: Destination, *, final: bool = False) -> bool:
        """Upload the entries that the destination lacks. Returns whether anything was written."""
        progress = self._progress
        began, self._log_bytes = self._clock.now(), self._host.log_bytes_written()
        await progress.destination.check_free_space()
        await self.record_moment(FRESH_SECONDS_MAX)
        last = self._host.log_status().commit_index if final else self._last_to_send()
        wrote = False
        while (position := progress.check_position()) is not None and position.at.index < last:
            part = await self._read(position, min(last, position.at.index + FILE_ENTRIES_MAX))
            if part is None:
                progress.move_to(None)
            elif part.entries:
                await self._send_part(destination, position, part)
                wrote = True
            else:
                break
        if position is not None and not wrote:
            wrote = await self._send_idle(destination, position)
        elif position is not None and final:  # so that losing the last file is detectable
            end = Mark(position.at.index, position.time_ms).idle_file
            await destination.put(position.folder(self._host.cluster_id) + end, b"")
        self._sent_at = began
        return wrote

    def _last_to_send(self) -> int:
        """The newest committed entry that has a moment, so that each file ends with one."""
        committed = int(self._host.log_status().commit_index)
        if self._clock.now() > self._recorded_at + LEADERLESS_SECONDS:
            return committed
        moments = self._progress.moments
        recorded = list(moments.between(0, committed)[-1:])
        if moments.newest is not None:
            recorded.append(moments.newest)
        return max((moment.index for moment in recorded if moment.index <= committed), default=0)

    async def _read(self, position: Position, last: int) -> LogPart | None:
        with suppress(Compacted):
            return await asyncio.to_thread(read_following, self._host.log_path, position.at, last)
        return None

    async def _send_part(self, destination: Destination, position: Position, part: LogPart) -> None:
        progress, last = self._progress, part.entries[-1].index
        moments = progress.moments.to_upload(position.at.index, last)
        marked = list(with_rising_times(moments, position.time_ms))
        name, data = await asyncio.to_thread(
            encode_changes,
            part,
            marked,
            marked[-1].time_ms if marked else position.time_ms,
            cluster_id=self._host.cluster_id,
            cluster_version=position.cluster_version,
            cipher=progress.destination.cipher,
        )
        await self._put(destination, position, name.file, data, TimeMark(name.time_ms, last))
        self.files_total += 1
        self.bytes_total += len(data)
        self._advance(position, replace(position, at=name.last, time_ms=name.time_ms))

    async def _send_idle(self, destination: Destination, position: Position) -> bool:
        """Upload a marker: the cluster is running, and the backups are complete up to now."""
        newest = self._progress.moments.newest
        if not newest or newest.index != position.at.index or newest.time_ms <= position.time_ms:
            return False
        await self._put(
            destination, position, Mark(newest.index, newest.time_ms).idle_file, b"", newest
        )
        self._advance(position, replace(position, time_ms=newest.time_ms))
        return True

    async def _put(
        self,
        destination: Destination,
        position: Position,
        name: str,
        data: bytes,
        reaches: TimeMark,
    ) -> None:
        """Upload a file, after its gaps: otherwise it would claim times that were not recorded."""
        folder = position.folder(self._host.cluster_id)
        for gap in self._progress.moments.gaps(position.time_ms, reaches.time_ms):
            await destination.put(folder + replace(gap, index=reaches.index).file, b"")
        await destination.put(folder + name, data)

    def _advance(self, before: Position, after: Position) -> None:
        """Move the position after an upload, unless a full backup or a survey has moved it."""
        progress, position = self._progress, self._progress.position
        if (
            position is not None
            and position.timeline == before.timeline
            and position.at == before.at
        ):
            progress.move_to(replace(position, at=after.at, time_ms=after.time_ms))
            progress.moments.forget(after.at.index, after.time_ms)
