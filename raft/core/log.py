"""The core's view of the log: durable entries read through `LogView`, and a tail in memory.

    storage (durable)            tail (memory)
    1 ........... offset-1 | offset .. stable .. handed .. last
                                         applied <= applying <= min(commit, stable)

The tail holds all entries that may not be durable or applied yet, those that a follower lacks as
far as the cache allows, and a few more. Entries up to `handed` were given to the caller to write;
those up to `stable` are written. An entry is applied only when it is durable on this member, even
if a quorum has it, so that a restarted state machine is never ahead of its log.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol

from raft.core.types import Compacted, Entry, EntryKind, InvariantBroken, SnapshotMeta
from raft.history import MARKS_MAX, EntryMark
from raft.interface import Index, Term

_OBJECT_BYTES: Final = 256
"""About the memory that an entry's objects take besides its size."""

SPARE_BYTES_MAX: Final = 256 << 10
"""Memory for entries that nobody is known to need. A new leader's probes ask for the newest."""


class LogView(Protocol):
    """The durable log, for reading. The core never writes: the caller does, from `Ready`."""

    @property
    def first_index(self) -> Index:
        """The index of the oldest entry that was not compacted."""

    @property
    def last_index(self) -> Index:
        """The index of the newest entry; first_index - 1 when there is none."""

    def term_at(self, index: Index) -> Term:
        """Return the term of an entry from first_index - 1 on. Raises `Compacted`."""

    def entries(self, first: Index, last: Index, bytes_max: int) -> Sequence[Entry]:
        """Return first..last, at most `bytes_max` but at least one. Raises `Compacted`."""


class _Write:
    """The Ready `number` writes the entries up to `last`."""

    def __init__(self, number: int, last: Index, snapshot: SnapshotMeta | None) -> None:
        self.number = number
        self.last = last
        self.snapshot = snapshot


class Log:
    """One member's log. It never removes a committed entry."""

    def __init__(
        self, storage: LogView, *, commit: Index, applied: Index, cache_bytes_max: int
    ) -> None:
        last = storage.last_index
        if not storage.first_index - 1 <= applied <= last:
            raise InvariantBroken(
                f"entry {applied} was applied, but the log holds {storage.first_index} to {last}"
            )
        if commit > last:
            raise InvariantBroken(f"entry {commit} was committed, but the log ends at {last}")
        self._storage = storage
        self._cache_bytes_max = cache_bytes_max
        self._tail: list[Entry] = []
        self._tail_bytes = 0
        self._offset = Index(last + 1)
        self._base = (last, storage.term_at(last))
        self._writes: deque[_Write] = deque()
        self._snapshot: SnapshotMeta | None = None
        self._snapshot_handed = False
        self.commit = max(commit, applied)
        self.applied = self.applying = applied
        self.stable = self.handed = last

    @property
    def first_index(self) -> Index:
        """The index of the oldest entry that can be read."""
        if self._snapshot is not None:
            return Index(self._snapshot.index + 1)
        return self._storage.first_index

    @property
    def last_index(self) -> Index:
        """The index of the newest entry, durable or not."""
        return Index(self._offset + len(self._tail) - 1)

    @property
    def last_term(self) -> Term:
        """The term of the newest entry."""
        return self._tail[-1].term if self._tail else self.term_at(self.last_index)

    @property
    def installing(self) -> bool:
        """Does a snapshot replace the log that is not durable yet?"""
        return self._snapshot is not None

    def is_in_memory(self, first: int) -> bool:
        """Can the entries from `first` on be read without the storage?"""
        return first >= self._offset

    def term_at(self, index: Index) -> Term:
        """Return the term at `index`. Raises `Compacted`; `InvariantBroken` beyond the end."""
        if index >= self._offset:
            if index > self.last_index:
                raise InvariantBroken(f"there is no entry {index} yet")
            return self._tail[index - self._offset].term
        if index == self._base[0]:
            return self._base[1]
        if index < self.first_index - 1:
            raise Compacted(f"entry {index} was compacted")
        return self._storage.term_at(index)

    def matches(self, index: Index, term: Term) -> bool:
        """Does the log have an entry of this term at this index? (paper 5.3, consistency check)"""
        try:
            return index <= self.last_index and self.term_at(index) == term
        except Compacted:
            return False

    def mark(self, index: Index) -> EntryMark:
        """Return the mark of an entry from first_index - 1 on."""
        if index < self.first_index:
            return EntryMark(index, self.term_at(index))
        return EntryMark.of(self.entries(index, index, 0)[0])

    def marks(self, last: Index) -> tuple[EntryMark, ...]:
        """Return the marks from `last` back to a command, or to where the log was compacted."""
        marks: list[EntryMark] = []
        index = last
        while index >= self.first_index and len(marks) < MARKS_MAX:
            entry = self.entries(index, index, 0)[0]
            marks.append(EntryMark.of(entry))
            if entry.data and entry.kind is EntryKind.NORMAL:
                return tuple(marks)
            index = Index(index - 1)
        if index == self.first_index - 1:
            marks.append(self.mark(index))
        return tuple(marks)

    def first_difference(self, entries: Sequence[Entry]) -> Entry | None:
        """Return the first of these consecutive entries in whose place the log has another."""
        if not entries:
            return None
        first, last = entries[0].index, min(entries[-1].index, self.last_index)
        index = max(first, self.first_index)
        while index <= last:
            for own in self.entries(index, last, SPARE_BYTES_MAX):
                entry = entries[own.index - first]
                if entry.term != own.term or entry.data != own.data:
                    return entry
                index = Index(own.index + 1)
        return None

    def is_up_to_date(self, last_index: Index, last_term: Term) -> bool:
        """Is a log with this end at least as complete as this one? (paper 5.4.1)"""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def entries(self, first: Index, last: Index, bytes_max: int) -> tuple[Entry, ...]:
        """Return entries from `first` to `last`, or fewer, but at least one. Raises `Compacted`.

        The result may end at the border of storage and tail: the caller asks for the rest again.
        """
        if first > last:
            return ()
        if first < self._offset:
            if first < self.first_index:
                raise Compacted(f"entry {first} was compacted")
            end = Index(min(last, self._offset - 1))
            return tuple(self._storage.entries(first, end, bytes_max))
        start = stop = first - self._offset
        end_position = last - self._offset + 1
        size = 0
        while stop < end_position:
            size += self._tail[stop].size
            if size > bytes_max and stop > start:
                break
            stop += 1
        return tuple(self._tail[start:stop])

    def append(self, entries: Sequence[Entry]) -> None:
        """Append new entries."""
        if entries[0].index != self.last_index + 1:
            raise InvariantBroken(f"entry {entries[0].index} does not follow {self.last_index}")
        self._tail.extend(entries)
        self._tail_bytes += sum(entry.size for entry in entries)

    def merge(self, entries: Sequence[Entry]) -> None:
        """Add a leader's entries: skip those that the log has, and replace from a conflict on.

        A conflicting entry is removed with all that follow it. Matching entries stay, also those
        after the last one sent, because the request may be an old one (paper 5.3, figure 2).
        """
        for position, entry in enumerate(entries):
            if not self.matches(entry.index, entry.term):
                if entry.index <= self.last_index:
                    self.truncate(entry.index)
                self.append(entries[position:])
                return

    def truncate(self, index: Index) -> None:
        """Remove the entry at `index` and all that follow it."""
        if index <= self.commit:
            raise InvariantBroken(
                f"entry {index} is committed (the commit index is {self.commit}) and cannot be"
                " truncated"
            )
        before = Index(index - 1)
        if index < self._offset:
            self._base = (before, self.term_at(before))
            self._tail.clear()
            self._tail_bytes = 0
            self._offset = index
        else:
            removed = self._tail[index - self._offset :]
            del self._tail[index - self._offset :]
            self._tail_bytes -= sum(entry.size for entry in removed)
        self.stable = min(self.stable, before)
        self.handed = min(self.handed, before)
        # A write in flight may still end: its entries from `index` on are no longer in this log.
        for write in self._writes:
            write.last = min(write.last, before)

    def conflict_hint(self, index: Index, term: Term) -> tuple[Index, Term]:
        """Return the last index up to `index` whose term is at most `term`, and that term.

        Terms never decrease along a log, so no later entry can match a log that has `term` there.
        The leader needs one probe a term instead of one an entry (paper 5.3, end).
        """
        try:
            while (here := self.term_at(index)) > term:
                index = Index(index - 1)
        except Compacted:
            return index, Term(0)
        return index, here

    def commit_to(self, index: Index) -> bool:
        """Move the commit index forward; True when it moved."""
        if index <= self.commit:
            return False
        if index > self.last_index:
            raise InvariantBroken(f"cannot commit entry {index}: the log ends at {self.last_index}")
        self.commit = index
        return True

    def restore(self, snapshot: SnapshotMeta) -> None:
        """Drop all entries and restart the log after a snapshot (paper 7)."""
        self._tail.clear()
        self._tail_bytes = 0
        self._offset = Index(snapshot.index + 1)
        self._base = (snapshot.index, snapshot.term)
        for write in self._writes:
            write.last = Index(0)
        self._snapshot = snapshot
        self._snapshot_handed = False
        self.commit = self.stable = self.handed = snapshot.index

    # -- entries for the caller to write and to apply

    def has_unwritten(self) -> bool:
        """Are there entries or a snapshot that the caller was not yet given to write?"""
        pending = self._snapshot is not None and not self._snapshot_handed
        return pending or self.handed < self.last_index

    def take_unwritten(self, number: int) -> tuple[SnapshotMeta | None, tuple[Entry, ...]]:
        """Return snapshot and entries for the Ready `number` to write."""
        snapshot = None if self._snapshot_handed else self._snapshot
        self._snapshot_handed = self._snapshot is not None
        entries = tuple(self._tail[self.handed + 1 - self._offset :])
        self.handed = self.last_index
        if snapshot is not None or entries:
            self._writes.append(_Write(number, self.handed, snapshot))
        return snapshot, entries

    def written(self, number: int) -> SnapshotMeta | None:
        """The writes up to the Ready `number` are durable; returns a snapshot installed by them."""
        installed = None
        while self._writes and self._writes[0].number <= number:
            write = self._writes.popleft()
            self.stable = max(self.stable, write.last)
            if write.snapshot is not None and write.snapshot is self._snapshot:
                installed, self._snapshot = write.snapshot, None
                self.applied = self.applying = installed.index
        return installed

    def has_applicable(self) -> bool:
        """Are there entries to apply that the caller was not yet given?"""
        return self._snapshot is None and self.applying < min(self.commit, self.stable)

    def applies_few_commands(self, count_max: int) -> bool:
        """Are the entries to apply at most this many, all in memory, and no change of members?"""
        first, last = self.applying + 1, min(self.commit, self.stable)
        if last - first >= count_max or not self.is_in_memory(first):
            return False
        for index in range(first, last + 1):
            if self._tail[index - self._offset].kind is not EntryKind.NORMAL:
                return False
        return True

    def next_committed(self, bytes_max: int) -> tuple[Entry, ...]:
        """Return the next entries to apply: committed, and durable on this member."""
        if not self.has_applicable():
            return ()
        end = min(self.commit, self.stable)
        entries = self.entries(Index(self.applying + 1), end, bytes_max)
        self.applying = entries[-1].index
        return entries

    def applied_to(self, index: Index) -> None:
        """The state machine has applied the entries up to `index`."""
        if index <= self.applied:
            return
        if index > self.applying:
            raise InvariantBroken(f"entry {index} was applied before it was handed over")
        self.applied = index

    def trim(self, replicated: Index) -> None:
        """Drop old entries from memory. Every follower has the entries up to `replicated`."""
        memory = self._tail_bytes + _OBJECT_BYTES * len(self._tail)
        done = min(self.stable, self.applied)
        if memory > self._cache_bytes_max:
            self._drop(done, memory - self._cache_bytes_max // 2)
        elif memory > SPARE_BYTES_MAX:
            self._drop(min(done, replicated), memory - SPARE_BYTES_MAX // 2)

    def _drop(self, end: int, excess_bytes: int) -> None:
        """Drop the oldest entries before `end`, until `excess_bytes` of memory are free."""
        count, size = 0, 0
        for entry in self._tail:
            if size + _OBJECT_BYTES * count >= excess_bytes or entry.index >= end:
                break
            count, size = count + 1, size + entry.size
        if count:
            last = self._tail[count - 1]
            self._base = (last.index, last.term)
            del self._tail[:count]
            self._tail_bytes -= size
            self._offset = Index(last.index + 1)
