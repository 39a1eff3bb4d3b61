"""What a log keeps in memory of each entry: its size and term. Owned by `log_storage`."""

from bisect import bisect_right
from collections import deque

from raft.interface import Entry, Index, Term


class EntryIndex:
    """Consecutive entries up to `last_index`, after the last compacted one."""

    def __init__(self, compacted_index: Index, compacted_term: Term) -> None:
        self.last_index = compacted_index
        self.total = 0
        """Bytes of the entries' commands."""
        self._sizes: deque[int] = deque()
        self._terms = [compacted_term]
        self._term_starts = [compacted_index]
        """The first known index of each of `_terms`."""

    @property
    def last_term(self) -> Term:
        """The term of the newest entry."""
        return self._terms[-1]

    def term_at(self, index: Index) -> Term:
        """Return the term of an entry, or of the last compacted one."""
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def append(self, entry: Entry) -> None:
        """Add an entry at the end."""
        self.last_index = entry.index
        self._sizes.append(len(entry.data))
        self.total += len(entry.data)
        if entry.term != self._terms[-1]:
            self._terms.append(entry.term)
            self._term_starts.append(entry.index)

    def compact(self, index: Index) -> None:
        """Remove the entries up to `index`."""
        while len(self._sizes) > self.last_index - index:
            self.total -= self._sizes.popleft()
        older = bisect_right(self._term_starts, index) - 1
        del self._terms[:older], self._term_starts[:older]

    def truncate(self, last: Index) -> None:
        """Remove the entries after `last`."""
        while self.last_index > last:
            self.total -= self._sizes.pop()
            self.last_index = Index(self.last_index - 1)
        while self._term_starts[-1] > last:
            self._terms.pop()
            self._term_starts.pop()

    def is_long(self, entries_kept: int, bytes_kept: int, slice_max: int) -> bool:
        """Does the log exceed a limit by a whole slice of entries, or by an eighth of the bytes?"""
        many = len(self._sizes) >= entries_kept + slice_max
        return many or self.total >= bytes_kept + bytes_kept // 8

    def beyond(self, entries_kept: int, bytes_kept: int, count_max: int) -> int:
        """The number of entries at the front, at most `count_max`, without which both limits hold.

        The newest entry does not count: it stays in any case.
        """
        count, left, size = 0, len(self._sizes), self.total
        stop = min(count_max, left - 1)
        for entry_bytes in self._sizes:
            if count >= stop or (left <= entries_kept and size <= bytes_kept):
                break
            count, left, size = count + 1, left - 1, size - entry_bytes
        return count
