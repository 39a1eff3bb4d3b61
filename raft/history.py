"""Decides whether two logs, stores or backups are of one history. Pure.

Raft identifies an entry by index and term. Members that run on older copies of their disks use both
a second time, and begin each term with the same empty entry. So only equal data is proof.

docs/design/recovery.md has the reasons.
"""

import struct
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from raft.types import Entry, EntryKind, Index, MemberId

MARKS_MAX: Final = 64
"""The search for an entry with data goes back this far. Each election adds an empty one."""


def entry_crc(index: int, term: int, data: bytes, kind: int) -> int:
    """Return the CRC-32 of an entry. It covers index and term, so a misplaced row is damage.

    The kind NORMAL, which is 0, is not part of the sum, because version 1 had no kinds.
    """
    crc = zlib.crc32(data, zlib.crc32(struct.pack(">QQ", index, term)))
    return zlib.crc32(bytes((kind & 0xFF,)), crc) if kind else crc


@dataclass(frozen=True, slots=True)
class EntryMark:
    """What is known of one entry. `crc` is its `entry_crc`, or 0 if that is unknown."""

    index: int
    term: int
    crc: int = 0

    @staticmethod
    def of(entry: Entry) -> EntryMark:
        """Return an entry's mark."""
        crc = entry_crc(entry.index, entry.term, entry.data, entry.kind)
        return EntryMark(entry.index, entry.term, crc)

    @property
    def has_data(self) -> bool:
        """Is the entry known not to be empty?"""
        return self.crc not in (0, entry_crc(self.index, self.term, b"", EntryKind.NORMAL))


@dataclass(frozen=True, slots=True)
class Evidence:
    """What is known of one history."""

    marks: Sequence[EntryMark] = ()
    committed: int | None = None
    """A later leader may replace the entries after this one. None if all marks are final."""
    end: int | None = None
    """The last entry, only of a history that must have all that the other one has committed."""


@dataclass(frozen=True, slots=True)
class Fork:
    """A member's durable record that `leader` is of another history."""

    leader: MemberId
    index: Index
    """The record ends when a leader proves that it has the member's entries up to this one."""
    last_index: Index
    """The end of the log. If that grows, a version that ignores the record has made it void."""
    reason: str
    conceded: bool = False
    """The other history is known to be the right one, so this member never continues alone."""


class HistoryVerdict(Enum):
    """After any sign of a rollback or a fork, only SAME permits overwriting data."""

    SAME = auto()
    FORKED = auto()
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class HistoryComparison:
    """A verdict on the entries up to `index`, which is 0 with UNKNOWN."""

    verdict: HistoryVerdict
    index: int = 0

    @property
    def is_forked(self) -> bool:
        """Is it proved that neither history may continue the other?"""
        return self.verdict is HistoryVerdict.FORKED

    def is_same_through(self, index: int) -> bool:
        """Is it proved that both have the same entries up to this one?"""
        return self.verdict is HistoryVerdict.SAME and self.index >= index


def compare_histories(one: Evidence, other: Evidence) -> HistoryComparison:
    """Compare two histories. The order of the arguments and of their marks does not matter."""
    theirs = {mark.index: mark for mark in other.marks}
    pairs = {mark.index: (mark, theirs[mark.index]) for mark in one.marks if mark.index in theirs}
    differing = [index for index, (a, b) in pairs.items() if _is_reused(a, b)]
    differing += _contradicted(one, other) + _contradicted(other, one)
    if differing:
        return HistoryComparison(HistoryVerdict.FORKED, min(differing))
    index = newest = max(pairs, default=0)
    while index in pairs:
        a, b = pairs[index]
        if a != b or not a.crc:
            break
        if a.has_data:
            return HistoryComparison(HistoryVerdict.SAME, newest)
        index -= 1
    return HistoryComparison(HistoryVerdict.UNKNOWN)


def _is_reused(one: EntryMark, other: EntryMark) -> bool:
    """Has one term put two different entries at this index?"""
    both_known = one.crc != 0 and other.crc != 0
    return one.term == other.term and both_known and one.crc != other.crc


def _contradicted(one: Evidence, other: Evidence) -> list[int]:
    """The committed entries of `one` that `other` cannot have. Terms never decrease along a log."""
    ours, theirs = _final(one), _final(other)
    found = [a.index for a in ours if any(b.index >= a.index and b.term < a.term for b in theirs)]
    committed = one.committed or max((mark.index for mark in ours), default=0)
    if other.end is not None and other.end < committed:
        found.append(committed)
    return found


def _final(evidence: Evidence) -> list[EntryMark]:
    committed = evidence.committed
    return [mark for mark in evidence.marks if committed is None or mark.index <= committed]
