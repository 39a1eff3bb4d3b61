"""What is big and what is busy: sizes, counts and write rates by resource, namespace or key."""

import heapq
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from typing import Final

from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes.keys import Name, parse_key
from kvshim.inspection.periods import NOT_GIVEN, When, Window, window_of
from kvshim.inspection.source import Reach, Selection, Source, consistently

_PROGRESS_ROWS: Final = 4096
_DEFAULT_WINDOW_MS: Final = 600_000


class By(StrEnum):
    RESOURCE = auto()
    """Keys that are not Kubernetes' are grouped by their first folder, such as `/service/`."""
    NAMESPACE = auto()
    KEY = auto()


class Order(StrEnum):
    SIZE = auto()
    """With the old versions."""
    KEYS = auto()
    WRITES = auto()


@dataclass(frozen=True, slots=True)
class UsageQuery:
    target: Target
    by: By = By.RESOURCE
    order: Order = Order.SIZE
    limit: int | None = None
    when: When = NOT_GIVEN
    since: When = NOT_GIVEN
    """From when writes are counted; by default since the store's last compaction, and in backups
    for ten minutes."""


@dataclass(slots=True)
class Usage:
    """The numbers of one group of keys."""

    name: str = ""
    """Empty for the keys without a namespace or folder, and for the total."""
    keys: int = 0
    size: int = 0
    """Bytes of the current keys and values."""
    old_size: int = 0
    """Bytes of replaced and deleted versions, which the next compactions will free."""
    writes: int = 0
    """Puts and deletions in the report's window."""
    most_written: str = ""
    most_written_writes: int = 0
    key: bytes = b""
    """Set if the group is one key, whose name may not spell it exactly."""

    def add(self, other: Usage) -> None:
        self.keys += other.keys
        self.size += other.size
        self.old_size += other.old_size
        self.writes += other.writes
        if other.most_written_writes > self.most_written_writes:
            self.most_written = other.most_written
            self.most_written_writes = other.most_written_writes


@dataclass(frozen=True, slots=True)
class UsageReport:
    reach: Reach
    window: Window
    """Sizes are those at its end. Writes divided by its `minutes` give a rate."""
    rows: tuple[Usage, ...]
    """The largest first."""
    total: Usage
    groups: int
    """How many rows there would be without a limit."""
    knows_old_sizes: bool
    """False for a state from the backups, where `old_size` is 0."""


def usage(inspector: Inspector, query: UsageQuery) -> UsageReport:
    """Raises `KvshimError`."""
    return consistently(lambda: _usage(inspector, query))


def _usage(inspector: Inspector, query: UsageQuery) -> UsageReport:
    selection, store, prefix = query.target.selection, inspector.store, inspector.prefix
    source, reach, moment = inspector.locate(query.when)
    state = source.state(moment.revision)
    old_sizes: dict[bytes, int] = defaultdict(int)
    if store is not None and source is store:
        for key, size in store.old_versions(selection, moment.revision):
            old_sizes[key] += size
    writer = source
    if source is store and not query.since.given:
        window = window_of(source, reach, query.since, moment)
    else:
        writer, reach, window = inspector.window(query.since, moment, _DEFAULT_WINDOW_MS)
        if not query.since.given:  # no period was asked for, and the report names its own
            window = replace(window, is_clipped=False)
    writes = _count_writes(inspector, writer, selection, window)

    def each_key() -> Iterator[tuple[bytes, int, int]]:
        """With 1 and its size if it exists; the loop below removes it from both counts."""
        with inspector.progress("Reading keys"):
            for entry in state.entries(selection):
                yield entry.key, 1, entry.size
        for key in sorted(writes.keys() | old_sizes.keys()):
            yield key, 0, 0

    def each_usage() -> Iterator[tuple[Name, Usage]]:
        for key, count, size in each_key():
            name, written = parse_key(key, prefix), writes.pop(key, 0)
            label = str(name) if written or query.by is By.KEY else ""
            old_size = old_sizes.pop(key, 0)
            yield name, Usage(label, count, size, old_size, written, label, written, key)

    rows, total, groups = _largest(_grouped(each_usage(), query.by), query)
    return UsageReport(reach, window, rows, total, groups, knows_old_sizes=source is store)


def _count_writes(
    inspector: Inspector, source: Source, selection: Selection, window: Window
) -> dict[bytes, int]:
    writes: dict[bytes, int] = defaultdict(int)
    after, through = window.after.revision, window.through.revision
    with inspector.progress("Counting writes") as advance:
        for number, change in enumerate(source.changes(selection, after, through)):
            writes[change.key] += 1
            if number % _PROGRESS_ROWS == 0:
                advance(through - change.revision, through - after)
    return writes


def _grouped(keys: Iterable[tuple[Name, Usage]], by: By) -> Iterable[Usage]:
    if by is By.KEY:
        return (each for _, each in keys)
    groups: dict[str, Usage] = {}
    for name, each in keys:
        label = name.namespace if by is By.NAMESPACE else name.resource or _folder(name.name)
        if label not in groups:
            groups[label] = Usage(label)
        groups[label].add(each)
    return groups.values()


def _folder(key: str) -> str:
    return key[: key.find("/", 1) + 1]


_MEASURES: Final[dict[Order, Callable[[Usage], tuple[int, int]]]] = {
    Order.SIZE: lambda each: (each.size + each.old_size, each.writes),
    Order.KEYS: lambda each: (each.keys, each.size),
    Order.WRITES: lambda each: (each.writes, each.size),
}


def _largest(groups: Iterable[Usage], query: UsageQuery) -> tuple[tuple[Usage, ...], Usage, int]:
    """The rows, the total, and the number of groups. Holds no more groups than it returns."""
    total, count = Usage(), 0

    def counted() -> Iterator[Usage]:
        nonlocal count
        for each in groups:
            total.add(each)
            count += 1
            yield each

    if query.limit is None:
        rows = sorted(counted(), key=_MEASURES[query.order], reverse=True)
    else:
        rows = heapq.nlargest(query.limit, counted(), key=_MEASURES[query.order])
    return tuple(rows), total, count
