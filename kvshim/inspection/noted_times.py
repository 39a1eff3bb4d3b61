"""The `Times` of a data directory, from the notes that its node takes once a second."""

import time
from bisect import bisect_left
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from kvshim.backup.layout.times import STEP_BACK_MS_MAX
from kvshim.base.errors import KvshimError
from kvshim.cluster.upkeep.times_file import PRECISION_MS, TimeNote, TimesFile
from kvshim.inspection.source import AmbiguousTime
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.paged_reader import PagedReader, store_in

_NOTE_SECONDS: Final = 1.5
"""A running node notes a write within this time."""

_POLL_SECONDS: Final = 0.05


class NotedTimes:
    """Reads the notes when they are first needed, and newer ones when a question lies past them."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._notes: list[TimeNote] = []
        """Oldest first. Their revisions rise; their times may not, if the clock was set."""
        self._looked_for, self._look_again_at = 0, 0.0
        """The highest revision whose note was looked for, and when to do that again."""
        self._stalled_at: int | None = None
        """The last noted revision when a wait ran out, as it does on a nearly full disk."""

    def time_of(self, revision: int) -> int | None:
        self._read_up_to(revision)
        at = bisect_left(self._notes, revision, key=lambda note: note.revision)
        if at == len(self._notes):
            if not self._is_noting():
                return None
            now_ms = _now_ms()
            return now_ms + 1000 - (now_ms - self._notes[-1].time_ms) % 1000  # of the next note
        note = self._notes[at]
        return note.time_ms if note.is_precise and revision > note.from_revision else None

    def revision_at(self, time_ms: int) -> int | None:
        newest = self._newest_revision()
        self._read_up_to(newest)
        if not self._notes:
            return None
        by_era: dict[int, int] = {}
        for era, revision in self._revisions_at(time_ms):
            by_era.setdefault(era, revision)
        if len(revisions := sorted(set(by_era.values()))) > 1:
            raise AmbiguousTime(time_ms, revisions)
        last = self._notes[-1]
        if time_ms >= last.time_ms and last.revision < newest and not self._is_noting():
            return None
        return revisions[0] if revisions else None

    def _revisions_at(self, time_ms: int) -> Iterator[tuple[int, int]]:
        """Each revision of a time, newest first, after how often the clock went back since."""
        era, last = 0, self._notes[-1]
        # Of the note after this one: which revision it followed, and until when that lasted.
        from_revision, until_ms = last.revision, max(time_ms, last.time_ms)
        for note in reversed(self._notes):
            era += until_ms < note.time_ms - STEP_BACK_MS_MAX
            if from_revision != note.revision:  # a note was lost
                until_ms = note.time_ms
            if note.time_ms <= time_ms <= until_ms:
                yield era, note.revision
            if note.is_precise and note.since_ms <= time_ms < note.time_ms:
                yield era, note.from_revision
            era += note.time_ms < note.since_ms - STEP_BACK_MS_MAX
            until_ms, from_revision = note.since_ms, note.from_revision

    def _is_noting(self) -> bool:
        """Is the last note so recent that any later revision is of the present?"""
        return bool(self._notes) and 0 <= _now_ms() - self._notes[-1].time_ms <= PRECISION_MS

    def _read_up_to(self, revision: int) -> None:
        """Wait for the note of a write that has just ended a quiet period."""
        if revision <= self._noted():
            return
        if revision <= self._looked_for and time.monotonic() < self._look_again_at:
            return
        self._read()
        until = time.monotonic() + _NOTE_SECONDS
        while self._is_due(revision) and self._was_just_written():
            if time.monotonic() >= until:
                self._stalled_at = self._noted()
                break
            time.sleep(_POLL_SECONDS)
            self._read()
        self._looked_for = max(revision, self._looked_for)
        self._look_again_at = time.monotonic() + _POLL_SECONDS

    def _noted(self) -> int:
        return self._notes[-1].revision if self._notes else 0

    def _is_due(self, revision: int) -> bool:
        noted = self._noted()
        return max(noted, 1) < revision and noted != self._stalled_at and not self._is_noting()

    def _read(self) -> None:
        """Add the notes that are new. Revisions that were used before drop the old notes."""
        try:
            member = read_member(self._data_dir)
        except KvshimError:  # `node_notes` reports that
            return
        known, new = self._notes[-1] if self._notes else None, list[TimeNote]()
        for note in TimesFile(self._data_dir, member.cluster_id).read() if member else ():
            if new and note.revision > new[-1].from_revision:
                continue
            if note == known:
                self._notes += reversed(new)
                return
            new.append(note)
        self._notes = new[::-1]

    def _was_just_written(self) -> bool:
        with suppress(OSError, KvshimError):
            member, store = read_member(self._data_dir), store_in(self._data_dir)
            if member is not None and member.running and store is not None:
                return 0 <= time.time() - wal_of(store).stat().st_mtime < _NOTE_SECONDS
        return False

    def _newest_revision(self) -> int:
        if (store := store_in(self._data_dir)) is None:
            return 0
        with closing(PagedReader(store)) as reader:
            return reader.revisions()[1]


def _now_ms() -> int:
    return int(time.time() * 1000)
