"""The one interface through which commands read a store, backups, or both. Pure.

A source is synchronous and belongs to one thread at a time. It holds no transaction between two
calls, nor while an iterator waits, so a slow reader never pins a node's WAL. The price is that a
compaction can remove what is being read: see `consistently`. Times are Unix times in milliseconds.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, NamedTuple, Protocol

from kvshim.backup.layout.times import format_start, format_time
from kvshim.base.advice import finding_and_steps
from kvshim.base.errors import KvshimError
from kvshim.base.errors import Outdated as Outdated  # noqa: PLC0414 - part of this interface
from kvshim.base.types import KeyRange, KeyValue

ALL_KEYS: Final = KeyRange(b"", None)
_ATTEMPTS: Final = 3


class NotKept(KvshimError):
    """The source does not have this revision or time. The message says what it has."""


class AmbiguousTime(NotKept):
    """A clock showed the time more than once, at these `revisions`, oldest first."""

    def __init__(self, time_ms: int, revisions: Sequence[int]) -> None:
        super().__init__(
            f"a clock went back, so it showed {format_time(time_ms)} at the revisions"
            f" {' and '.join(map(str, revisions))}: instead of the time, pass one of these with"
            " --revision or --since-revision"
        )
        self.revisions = revisions


class Moment(NamedTuple):
    """A revision, and the time of its commit if that is known."""

    revision: int
    time_ms: int | None = None

    def __str__(self) -> str:
        time = "" if self.time_ms is None else f" ({format_start(self.time_ms)})"
        return f"revision {self.revision}{time}"


@dataclass(frozen=True, slots=True)
class Period:
    """Every state from `first` through `last` can be read, and every change after `first`."""

    first: Moment
    last: Moment


@dataclass(frozen=True, slots=True)
class Reach:
    """How far back a source can see."""

    periods: tuple[Period, ...]
    """At least one, oldest first. There is a gap between any two."""
    origin: str
    """What is read, to follow "from": `the store`, `the store and its backups`, `the snapshot`."""
    notes: tuple[str, ...] = ()
    """Whole sentences: why the source sees no further, and what to do about it."""

    @property
    def oldest(self) -> Moment:
        return self.periods[0].first

    @property
    def newest(self) -> Moment:
        return self.periods[-1].last

    @property
    def gaps(self) -> list[tuple[Moment, Moment]]:
        """The last moment before each gap, and the first one after it."""
        return [(older.last, newer.first) for older, newer in pairwise(self.periods)]

    def error(self, kind: type[KvshimError], problem: str) -> KvshimError:
        """An error that the notes may explain: the source may lack the newest changes."""
        if not self.notes:
            return kind(problem)
        notes = list(map(finding_and_steps, self.notes))
        text = " ".join([f"{problem.removesuffix('.')}.", *(finding for finding, _ in notes)])
        advice = [step for _, steps in notes for step in steps]
        return kind(text.removesuffix(".") if advice else text).with_advice(advice)

    def has(self, revision: int) -> bool:
        """Whether the state at this revision can be read."""
        return any(each.first.revision <= revision <= each.last.revision for each in self.periods)


@dataclass(frozen=True, slots=True)
class Selection:
    """Some keys. A namespace is not one range, since its keys begin with their resource."""

    keys: KeyRange = ALL_KEYS
    accepts: Callable[[bytes], bool] | None = None
    """Narrows the range; None accepts all of it."""

    @classmethod
    def of_key(cls, key: bytes) -> Selection:
        return cls(KeyRange.of(key, b""))

    @classmethod
    def of_prefix(cls, prefix: bytes) -> Selection:
        return cls(KeyRange.of_prefix(prefix))

    def contains(self, key: bytes) -> bool:
        return self.keys.contains(key) and (self.accepts is None or self.accepts(key))


class KeyInfo(NamedTuple):
    """A key in a state, without its value."""

    key: bytes
    revision: int
    """Of its last change."""
    sub: int
    create_revision: int
    version: int
    lease: int
    size: int
    """Bytes of the key and the value, and about 20 for the numbers beside them."""


class Change(NamedTuple):
    """A put or a deletion, without its value."""

    key: bytes
    revision: int
    sub: int
    """Orders the changes of one revision."""
    time_ms: int | None
    created: bool
    deleted: bool
    size: int
    """Bytes of the new value; 0 for a deletion."""


class Edit(NamedTuple):
    """A change with its values."""

    change: Change
    before: bytes | None
    """None if the key was created, or if the source no longer has the replaced value."""
    after: bytes | None
    """None if the key was deleted."""


class State(Protocol):
    """All keys at one revision. It is valid until its source is closed or asked for another."""

    def entries(self, selection: Selection) -> Iterator[KeyInfo]:
        """The selected keys in key order. Reads no value."""

    def objects(self, selection: Selection) -> Iterator[KeyValue]:
        """The selected keys with their values, in key order."""

    def keys_ending_in(self, ending: bytes) -> Iterator[bytes]:
        """Much faster than `entries`, but only for a source's newest state."""

    def get(self, key: bytes) -> KeyValue | None:
        """One key, or None if it does not exist at this revision."""

    def value(self, revision: int, sub: int) -> bytes:
        """The value of the entry with this revision and sub-revision."""


class Source(Protocol):
    """A store, backups, or both. Every call and every iterator may raise `KvshimError`."""

    def reach(self) -> Reach:
        """What can be read now. On a running node, each call may give a newer answer."""

    def moment_at(self, time_ms: int) -> Moment:
        """The revision that was current at a time. Raises `NotKept`."""

    def moment_of(self, revision: int) -> Moment:
        """A revision with its time. Raises `NotKept`."""

    def state(self, revision: int) -> State:
        """The keys at a revision. Raises `NotKept`."""

    def changes(self, selection: Selection, after: int, through: int) -> Iterator[Change]:
        """The changes with `after < revision <= through`, newest first.

        Only those within the periods of `reach` are given, so the caller must report the gaps.
        """

    def edits(self, changes: Iterable[Change]) -> Iterator[Edit]:
        """The values of changes that this source gave, in the order in which they are passed."""

    def close(self) -> None:
        """Release files, and remove temporary ones."""


class Times(Protocol):
    """The times of a store's revisions, which the store itself does not know."""

    def time_of(self, revision: int) -> int | None:
        """When a revision was committed, to about a second; None if unknown."""

    def revision_at(self, time_ms: int) -> int | None:
        """The revision that was current at a time; None if unknown. Raises `AmbiguousTime`."""


def consistently[T](compute: Callable[[], T]) -> T:
    """The result of `compute`, which begins again if it raises `Outdated`.

    So it must choose its revision itself, and print nothing: a part is never shown as the whole.
    """
    for _ in range(_ATTEMPTS - 1):
        try:
            return compute()
        except Outdated:
            continue
    return compute()
