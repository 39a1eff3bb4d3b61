"""Counts a store's bytes by resource, from keys and lengths alone, and then follows its changes.

It works in slices, each on a new snapshot: it finds the API servers' prefixes, counts the keys that
were alive at one revision, and then reads along the history. One reader thread at a time.
"""

from collections import Counter, deque
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from typing import Final

from kvshim.base.kubernetes_folders import DEFAULT_PREFIX, PREFIX_MARKER, shows_prefix
from kvshim.base.types import KeyRange, Revision
from kvshim.cluster.upkeep.usage import (
    FOLDERS_MAX,
    REST,
    ResourceUsage,
    StoreUsage,
    folder_of,
    name_of,
    resource_of,
)
from kvshim.store.backend.version_ids import last_id, revision_of
from kvshim.store.mvcc.view import ReadView

SLICE_ROWS = 1024

_SEARCH_ROWS: Final = 32_768
_PREFIXES_MAX: Final = 256
_ROW_BYTES: Final = 64
"""The numbers and the index entry of a version."""

_ALL_KEYS: Final = KeyRange(b"", None)
_DEFAULT_KEYS: Final = KeyRange(DEFAULT_PREFIX + b"/", DEFAULT_PREFIX + b"0")


def has_default_prefix(view: ReadView) -> bool:
    """True if any key is under `/registry/`. It takes one lookup."""
    return view.extent(_DEFAULT_KEYS, view.revision, 1).rows > 0


def _exists(view: ReadView, key: bytes) -> bool:
    return view.extent(KeyRange.of(key, b""), view.revision, 1).rows > 0


@dataclass(slots=True)
class _Span:
    """The history that arose in consecutive revisions, up to `revision`."""

    revision: int = 0
    size: int = 0
    by_folder: Counter[bytes] = field(default_factory=Counter)


class Ledger:
    """The count of one database. History is counted in spans of about `span_bytes`."""

    def __init__(self, span_bytes: int) -> None:
        self._span_bytes = span_bytes
        self._prefixes: tuple[bytes, ...] = ()
        self._unsearched: KeyRange | None = _ALL_KEYS
        self._restart(Revision(0))

    def _restart(self, revision: Revision) -> None:
        self._counted_at = revision
        self._uncounted: KeyRange | None = _ALL_KEYS
        self._last_read = 0
        self._keys: Counter[bytes] = Counter()
        self._live: Counter[bytes] = Counter()
        self._history: Counter[bytes] = Counter()
        self._spans: deque[_Span] = deque()

    @property
    def prefixes(self) -> tuple[bytes, ...] | None:
        """Those of the API servers; None until all keys are searched."""
        return self._prefixes if self._unsearched is None else None

    def step(self, swept: Revision, view: ReadView) -> StoreUsage | None:
        """Read one slice. Returns the usage once the count has reached this snapshot.

        `swept` is the last compaction whose rows are removed.
        """
        if self._unsearched is not None:
            self._search(view, self._unsearched)
            self._restart(view.revision)
        elif view.walked_id > max(self._last_read, last_id(self._counted_at)) + 1:
            self._restart(view.revision)  # a compaction has overtaken the count
        elif self._uncounted is not None:
            self._count_live(view, self._uncounted)
        elif self._follow(view, swept):
            return self._usage(view.revision, swept)
        return None

    def _search(self, view: ReadView, keys: KeyRange) -> None:
        if has_default_prefix(view):
            self._add_prefix(view, _DEFAULT_KEYS.start)
        last, markers = view.keys_ending_in(PREFIX_MARKER, keys, _SEARCH_ROWS)
        for marker in sorted(markers, key=len):
            self._add_prefix(view, marker)
        self._unsearched = None if last is None else keys.after(last)

    def _add_prefix(self, view: ReadView, key: bytes) -> bool:
        """True if the key shows an API server that was not known."""
        known = self._prefixes
        if _DEFAULT_KEYS.contains(key) and DEFAULT_PREFIX not in known:
            prefix = DEFAULT_PREFIX
        elif key.endswith(PREFIX_MARKER) and shows_prefix(key, known, partial(_exists, view)):
            prefix = key.removesuffix(PREFIX_MARKER)
        else:
            return False
        if prefix in known or len(known) >= _PREFIXES_MAX:
            return False
        self._prefixes = tuple(sorted((*known, prefix), key=len, reverse=True))
        return True

    def _count_live(self, view: ReadView, keys: KeyRange) -> None:
        last, sizes = view.key_sizes(keys, self._counted_at, SLICE_ROWS)
        for key, size in sizes:
            if self._add_prefix(view, key):  # written after the search
                self._restart(view.revision)
                return
            folder = self._folder(key)
            self._keys[folder] += 1
            self._live[folder] += size + _ROW_BYTES
        self._uncounted = None if last is None else keys.after(last)

    def _follow(self, view: ReadView, swept: Revision) -> bool:
        """Count the next changes. True if they were the last."""
        changes = view.change_sizes(max(self._last_read, last_id(swept)), SLICE_ROWS)
        for version_id, key, is_deletion, size, replaced_size in changes:
            revision, folder = revision_of(version_id), self._folder(key)
            written = size + _ROW_BYTES
            dead = replaced_size + _ROW_BYTES if replaced_size else 0
            if is_deletion:
                dead += written
            if revision > self._counted_at:
                if self._add_prefix(view, key):
                    self._restart(view.revision)
                    return False
                self._live[folder] += written - dead
                if is_deletion:
                    self._keys[folder] -= 1
                elif not replaced_size:
                    self._keys[folder] += 1
            if dead:
                self._add_history(revision, folder, dead)
            self._last_read = version_id
        if len(changes) == SLICE_ROWS:
            return False
        self._last_read = last_id(view.revision)
        return True

    def _folder(self, key: bytes) -> bytes:
        folder = folder_of(key, self._prefixes)
        if len(self._keys) >= FOLDERS_MAX and folder not in self._keys:
            folder = REST
        self._keys.setdefault(folder, 0)
        return folder

    def _add_history(self, revision: int, folder: bytes, size: int) -> None:
        if not self._spans or self._spans[-1].size >= self._span_bytes:
            self._spans.append(_Span())
        span = self._spans[-1]
        span.revision = revision
        span.size += size
        span.by_folder[folder] += size
        self._history[folder] += size

    def _usage(self, revision: Revision, swept: Revision) -> StoreUsage:
        spans, prefixes = self._spans, self._prefixes
        while spans and spans[0].revision <= swept:
            self._history.subtract(spans.popleft().by_folder)
        resources = [
            ResourceUsage(
                each,
                name_of(each, prefixes),
                resource_of(each, prefixes),
                keys,
                self._live[each],
                self._history[each],
            )
            for each, keys in self._keys.items()
        ]
        resources.sort(key=lambda each: -each.bytes)
        sums = accumulate(span.size for span in spans)
        freed = zip((span.revision for span in spans), sums, strict=True)
        return StoreUsage(revision, prefixes, tuple(resources), tuple(freed))
