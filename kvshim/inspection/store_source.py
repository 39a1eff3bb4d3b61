"""The `Source` for one store: that of a running or stopped node, a cache, or a file."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import batched
from pathlib import Path
from typing import Final, Self

from kvshim.backup.layout.times import format_time
from kvshim.base.errors import KvshimError
from kvshim.base.types import KeyValue, LeaseID, Revision
from kvshim.inspection.source import (
    Change,
    Edit,
    KeyInfo,
    Moment,
    NotKept,
    Period,
    Reach,
    Selection,
    Times,
)
from kvshim.store.backend.paged_reader import PagedReader, store_in
from kvshim.store.backend.version_ids import SUB_BITS, SUB_MAX
from raft.paths import exists

_EDITS_AT_ONCE: Final = 16
"""A transaction costs as much as reading an edit, and their values are held in memory."""


class _UnknownTimes:
    def time_of(self, revision: int) -> int | None:
        return None

    def revision_at(self, time_ms: int) -> int | None:
        return None


class StoreSource:
    """Sees back to the store's last compaction.

    It keeps to the last answer of `reach`: if a compaction has passed that, reading raises
    `Outdated`, rather than giving less than the caller was told.
    """

    def __init__(
        self,
        path: Path | Callable[[], Path],
        times: Times | None = None,
        origin: str = "the store",
        notes: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """`path` may be a function that finds the file again after it was replaced.

        `notes` is called by each `reach`, before the store is read. Raises `KvshimError`.
        """
        self._find: Callable[[], Path] = (lambda: path) if isinstance(path, Path) else path
        self.is_of_node = not isinstance(path, Path)
        self._times = times or _UnknownTimes()
        self._origin = origin
        self._notes = notes
        self._reader = PagedReader(self._find())
        self._oldest, self._newest = self._reader.revisions()

    @classmethod
    def of_data_dir(
        cls,
        data_dir: Path,
        times: Times | None = None,
        notes: Callable[[], Sequence[str]] = tuple,
    ) -> Self:
        """The store that a data directory uses, also after a snapshot has replaced it."""
        source = cls(partial(_require_store, data_dir), times, notes=notes)
        if source._reader.is_unused():
            notes()  # a new node may not have committed its first entries yet
        if source._reader.is_unused():
            source.close()
            raise KvshimError(
                f"the store in {data_dir} is empty, since this node is a spare or has not joined"
                " its cluster yet: run this command on a voter or a standby"
            )
        return source

    def reach(self) -> Reach:
        notes = tuple(self._notes())
        self._refresh()
        period = Period(self._moment(self._oldest), self._moment(self._newest))
        return Reach((period,), self._origin, notes)

    def moment_at(self, time_ms: int) -> Moment:
        revision = self._times.revision_at(time_ms)
        if revision is None:
            raise NotKept(
                f"the revision of {format_time(time_ms)} is not known: {self._kept()}; pass one of"
                " these with --revision or --since-revision"
            )
        self._newest = self._reader.revisions()[1]
        # Times are noted from a node's memory, and so may be ahead of its file.
        return self.moment_of(min(revision, self._newest))

    def moment_of(self, revision: int) -> Moment:
        if revision > self._newest:
            self._newest = self._reader.revisions()[1]
        if revision > self._newest:
            raise NotKept(f"revision {revision} does not exist yet: {self._kept()}")
        if revision < self._oldest:
            raise NotKept(f"revision {revision} has been compacted: {self._kept()}")
        return self._moment(revision)

    def state(self, revision: int) -> StoreState:
        return StoreState(self._reader, self.moment_of(revision).revision)

    def changes(self, selection: Selection, after: int, through: int) -> Iterator[Change]:
        key = selection.keys.start if selection.keys.is_single else None
        rows = self._reader.changes(max(after, self._oldest), min(through, self._newest), key)
        contains, time_of = selection.contains, self._times.time_of
        for version_id, key, version, deleted, size in rows:
            if contains(key):
                revision, sub = version_id >> SUB_BITS, version_id & SUB_MAX
                created = version == 1 and not deleted
                yield Change(key, revision, sub, time_of(revision), created, bool(deleted), size)

    def edits(self, changes: Iterable[Change]) -> Iterator[Edit]:
        at_once = _EDITS_AT_ONCE if isinstance(changes, list) else 1  # a caller may stop early
        for some in batched(changes, at_once, strict=False):
            values = self._reader.edits([each.revision << SUB_BITS | each.sub for each in some])
            for change, (before, after) in zip(some, values, strict=True):
                yield Edit(change, before, None if change.deleted else after)

    def old_versions(self, selection: Selection, through: int) -> Iterator[tuple[bytes, int]]:
        """Key and size of each version that was replaced up to a revision, and not compacted."""
        for _, key, size in self._reader.replaced_sizes(self._oldest, through):
            if size is not None and selection.contains(key):
                yield key, size

    def close(self) -> None:
        self._reader.close()

    def _refresh(self) -> None:
        path = self._find()
        if path != self._reader.path or not self._reader.is_current():
            replaced, self._reader = self._reader, PagedReader(path)
            replaced.close()
        self._oldest, self._newest = self._reader.revisions()

    def _moment(self, revision: int) -> Moment:
        return Moment(revision, self._times.time_of(revision))

    def _kept(self) -> str:
        first, last = self._moment(self._oldest), self._moment(self._newest)
        return f"{self._origin} has {first} to {last}"


class StoreState:
    """The `State` of a store."""

    def __init__(self, reader: PagedReader, revision: int) -> None:
        self._reader = reader
        self._revision = revision

    def entries(self, selection: Selection) -> Iterator[KeyInfo]:
        accepts = selection.accepts
        rows = self._reader.entries(selection.keys, self._revision)
        return map(KeyInfo._make, rows if accepts is None else (r for r in rows if accepts(r[0])))

    def objects(self, selection: Selection) -> Iterator[KeyValue]:
        for entry in self.entries(selection):
            yield KeyValue(
                entry.key,
                self.value(entry.revision, entry.sub),
                Revision(entry.create_revision),
                Revision(entry.revision),
                entry.version,
                LeaseID(entry.lease),
                entry.sub,
            )

    def keys_ending_in(self, ending: bytes) -> Iterator[bytes]:
        return self._reader.keys_ending_in(ending)

    def get(self, key: bytes) -> KeyValue | None:
        return next(self.objects(Selection.of_key(key)), None)

    def value(self, revision: int, sub: int) -> bytes:
        return self._reader.value(revision << SUB_BITS | sub)


def _require_store(data_dir: Path) -> Path:
    if not exists(data_dir):
        raise KvshimError(
            f"data directory {data_dir} does not exist: pass a node's directory in --data-dir, or a"
            " backup or a snapshot in --from"
        )
    path = store_in(data_dir)
    if path is None:
        raise KvshimError(
            f"{data_dir} contains no kvshim store: check --data-dir, or pass etcd's data in --from"
        )
    return path
