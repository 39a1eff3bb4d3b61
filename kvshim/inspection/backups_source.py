"""The `Source` for a backup destination.

Changes come from a segment's index, or from a replay where it has none. A state is a store that is
rebuilt in a temporary folder. A missing or damaged file is found when its segment is read. It is
a gap in every later `reach`, and a reader that was promised those changes gets `Outdated`.
"""

import asyncio
from collections.abc import Coroutine, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kvshim.backup.destination.destinations import Destination, redacted_url
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.histories import History, read_histories, replaced_by
from kvshim.backup.layout.index_format import CREATED, DELETED, IndexBlockValues, IndexReader
from kvshim.backup.restore.restore_selection import BackupNotFound, choose_lineage
from kvshim.backup.restore.restore_target import (
    RestoreTarget,
    TimeSeenTwice,
    newest_target,
    target_at,
)
from kvshim.base.errors import StorageError
from kvshim.base.files import rename_unsynced
from kvshim.base.progress import Progress, no_progress
from kvshim.inspection.backup_reader import BackupReader
from kvshim.inspection.backup_segments import Segment, Segments, read_segments
from kvshim.inspection.scratch import scratch_dir
from kvshim.inspection.source import (
    AmbiguousTime,
    Change,
    Edit,
    Moment,
    NotKept,
    Outdated,
    Reach,
    Selection,
    State,
)
from kvshim.inspection.store_source import StoreSource
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.version_ids import first_id, revision_of, sub_of


@dataclass(frozen=True, slots=True)
class OwnCluster:
    """The cluster that a store belongs to."""

    cluster_id: int
    founding: int


class BackupsSource:
    """Reads one cluster's backups, and those of the clusters that it replaced.

    `cluster` is as in `--cluster`; an empty one chooses as a restore does.
    """

    def __init__(
        self,
        url: str,
        keys: Keyring,
        cluster: str | OwnCluster = "",
        progress: Progress = no_progress,
    ) -> None:
        """Lists the destination. Raises `KvshimError`."""
        self._url = url
        self._keys = keys
        self._cluster = cluster
        self._indexes: dict[Segment, IndexReader | None] = {}
        self._values: IndexBlockValues | None = None
        self._state: tuple[int, StoreSource] | None = None
        with ExitStack() as opened, _disk_errors():
            self._scratch = opened.enter_context(scratch_dir())
            opened.callback(self._drop_state)
            # With a factory, the runner leaves the thread's current event loop alone.
            self._runner = opened.enter_context(asyncio.Runner(loop_factory=asyncio.new_event_loop))
            self._destination: Destination = self._run(open_to_read(url))
            self._reader = BackupReader(self._destination, keys, self._scratch, progress)
            opened.callback(self._reader.close)
            self._lineage, self._segments = self._run(self._survey())
            self._opened = opened.pop_all()

    def reach(self) -> Reach:
        """Replays the newest changes once: nothing else tells their last revision."""
        self._index_of(self._segments.all[-1])
        return self.estimated_reach()

    def estimated_reach(self) -> Reach:
        """Reads nothing. A period that does not end with a full backup may end a little earlier."""
        for segment in self._segments.all:
            segment.promised = segment.last.revision
        return Reach(self._segments.periods(), "the backups", tuple(self._segments.problems))

    @property
    def last_revision(self) -> int:
        """An upper bound of the newest revision."""
        return self._segments.all[-1].last.revision

    def moment_at(self, time_ms: int) -> Moment:
        try:
            target = self._run(target_at(self._destination, self._lineage, self._keys, time_ms))
        except TimeSeenTwice as error:
            revisions = sorted({self._moment_of_target(each).revision for each in error.targets})
            if len(revisions) > 1:
                raise AmbiguousTime(time_ms, revisions) from None
            target = error.targets[-1]
        except BackupNotFound as error:
            raise NotKept(str(error)) from None
        return self._moment_of_target(target)

    def _moment_of_target(self, target: RestoreTarget) -> Moment:
        if target.missing:
            raise NotKept(f"{target.missing}: {self._kept()}")
        for segment in reversed(self._segments.all):
            if segment.history is target.history and segment.backup.index <= target.index:
                if target.index == segment.backup.index:
                    return segment.first
                index = self._index_of(segment)
                if index is not None and target.index <= segment.last_index:
                    return self.moment_of(index.revision_at(target.index))
                break
        raise NotKept(f"the backups of that time cannot be read: {self._kept()}")

    def moment_of(self, revision: int) -> Moment:
        segment = self._segment_of(revision)
        if revision > segment.first.revision:
            index = self._index_of(segment)
            segment = self._segment_of(revision)  # reading may have shortened it
            if index is not None and revision > segment.first.revision:
                return Moment(revision, _time_of(segment, index, revision))
        return segment.first

    def state(self, revision: int) -> State:
        if self._state is None or self._state[0] != revision:
            segment = self._segment_of(revision)
            self._drop_state()
            self._run(self._reader.rebuild(segment, revision, self._state_path))
            self._state = revision, StoreSource(self._state_path)
        return self._state[1].state(revision)

    def changes(self, selection: Selection, after: int, through: int) -> Iterator[Change]:
        for segment in reversed(self._segments.all):
            index = self._index_between(segment, after, through)
            if max(after, segment.last.revision) < min(through, segment.promised):
                for each in self._segments.all:  # find all gaps, so that one more attempt suffices
                    self._index_between(each, after, through)
                raise Outdated(f"some of these changes are not kept: {self._kept()}")
            if index is None:
                continue
            with _disk_errors():
                for version_id, key, kind, size in index.changes(
                    selection.contains, after, through
                ):
                    revision, sub = revision_of(version_id), sub_of(version_id)
                    time_ms = _time_of(segment, index, revision)
                    yield Change(
                        key, revision, sub, time_ms, kind == CREATED, kind == DELETED, size
                    )

    def edits(self, changes: Iterable[Change]) -> Iterator[Edit]:
        for change in changes:
            yield self.edit(change)

    def edit(self, change: Change) -> Edit:
        """The values of a change that this source gave."""
        version_id = first_id(change.revision) | change.sub
        if self._values is None or not self._values.has(version_id):
            index = self._index_of(self._segment_of(change.revision))
            assert index is not None
            with _disk_errors():
                self._values = index.values_around(version_id)
        before, after = self._values.of(version_id)
        return Edit(change, None if change.created else before, None if change.deleted else after)

    def close(self) -> None:
        self._opened.close()

    @property
    def _state_path(self) -> Path:
        return self._scratch / "state.db"

    def _drop_state(self) -> None:
        if self._state is not None:
            self._state[1].close()
            self._state = None

    def _run[T](self, work: Coroutine[Any, Any, T]) -> T:
        with _disk_errors():
            return self._runner.run(work)

    async def _survey(self) -> tuple[list[History], Segments]:
        found = await read_histories(self._destination)
        if not found:
            raise BackupNotFound(f"there are no backups in {redacted_url(self._url)}")
        if isinstance(self._cluster, str):
            lineage = await choose_lineage(self._destination, found, self._cluster, None)
        else:
            lineage = _own_lineage(found, self._cluster)
        segments = await read_segments(self._destination, lineage)
        if not segments.all:
            raise BackupNotFound(
                f"{redacted_url(self._url)} has no usable full backup of this cluster: run `kvshim"
                " backup verify`"
            )
        if missing := newest_target(lineage[0]).missing:
            segments.problems.append(_sentence(missing))
        if not isinstance(self._cluster, str) and len(_forks(found, self._cluster)) > 1:
            segments.problems.append(
                "The backups have several histories of this cluster, as after a virtual machine was"
                f" rolled back. This is the newest, {lineage[0].label}; --cluster picks another."
            )
        return lineage, segments

    def _segment_of(self, revision: int) -> Segment:
        """The oldest segment with this revision: the one whose changes lead to it, if any does."""
        for segment in self._segments.all:
            if segment.first.revision <= revision <= segment.last.revision:
                return segment
        raise NotKept(f"revision {revision} is not in the backups: {self._kept()}")

    def _index_between(self, segment: Segment, after: int, through: int) -> IndexReader | None:
        overlaps = max(after, segment.first.revision) < min(through, segment.last.revision)
        return self._index_of(segment) if overlaps else None

    def _index_of(self, segment: Segment) -> IndexReader | None:
        """The changes of a segment, which then ends where they do; None if there are none."""
        if segment not in self._indexes and segment.last_index > segment.backup.index:
            stored = self._run(self._reader.stored_index(segment))
            self._indexes[segment] = stored or self._replay(segment)
        return self._indexes.get(segment)

    def _replay(self, segment: Segment) -> IndexReader | None:
        path = self._scratch / "replay.db"
        with _disk_errors():
            remove_database(path)
        done = self._run(self._reader.replay(segment, path))
        if isinstance(done, str):
            self._end_early(segment, segment.first, segment.backup.index, done)
            return None
        index, replayed = done
        if replayed.problem:
            last = Moment(index.last_revision, replayed.time_ms or segment.first.time_ms)
            self._end_early(segment, last, replayed.at.index, replayed.problem)
        elif not segment.continues:
            segment.last = segment.last._replace(revision=index.last_revision)
        with _disk_errors():
            if self._state is None and segment is self._segments.all[-1]:
                remove_database(self._state_path)  # the newest state is the one most asked for
                rename_unsynced(path, self._state_path)
                self._state = index.last_revision, StoreSource(self._state_path)
            remove_database(path)
        return index

    def _end_early(self, segment: Segment, last: Moment, last_index: int, problem: str) -> None:
        segment.last, segment.last_index, segment.continues = last, last_index, False
        self._segments.problems.append(
            f"The backups cannot be read after {last}: {problem}. Run `kvshim backup verify`."
        )

    def _kept(self) -> str:
        first, *others = self._segments.periods()
        last = (others or [first])[-1].last
        return f"the backups have {first.first} to {last}{', with gaps' if others else ''}"


def _forks(found: list[History], cluster: OwnCluster) -> list[History]:
    return [
        each
        for each in found
        if each.cluster_id == cluster.cluster_id
        and (each.id is None or each.id.founding == cluster.founding)
        and each.restorable_timelines
    ]


def _own_lineage(found: list[History], cluster: OwnCluster) -> list[History]:
    """Of several forks, the one that began a timeline last is the one that still runs."""
    own = _forks(found, cluster)
    if not own:
        problem = "the backup destination has no full backup of this cluster yet"
        if any(each.restorable_timelines for each in found):
            problem += "; to read another cluster's, pass only the destination, in --from"
        raise BackupNotFound(problem)
    head = max(own, key=lambda each: (each.id is not None, each.timelines[-1].name))
    return [head, *(each for each in replaced_by(head, found) if each.restorable_timelines)]


def _time_of(segment: Segment, index: IndexReader, revision: int) -> int | None:
    """The moment that ends a gap in the moments says nothing of the revisions before it."""
    time_ms = index.time_of(revision)
    if time_ms is None or any(gap.from_ms < time_ms <= gap.to_ms for gap in segment.timeline.gaps):
        return None
    return time_ms


def _sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:]}."


@contextmanager
def _disk_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise StorageError(
            f"cannot use the temporary directory ({error.strerror or error}): free up space, or"
            " set TMPDIR to a different directory"
        ) from error
