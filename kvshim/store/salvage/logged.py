"""Reads the log beside a damaged store, and tells which keys its commands concern."""

from bisect import bisect_left
from collections.abc import Iterator
from typing import Final

from kvshim.base.requests import Compare, DeleteRange, Put, Txn
from kvshim.base.types import KeyRange
from kvshim.store.apply.commands import Command
from kvshim.store.apply.entries import read_entry
from kvshim.store.salvage.inputs import SalvageSource
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.report import Unsalvageable
from raft.core.types import Compacted
from raft.interface import Entry, Index
from raft.storage.log_reader import LogPart, read_after

_CHUNK_BYTES: Final = 1 << 20


class SalvageLog:
    """The entries up to `last`; none if the log is lost. Raises `LogError` and `Compacted`."""

    def __init__(self, source: SalvageSource, progress: SalvageProgress) -> None:
        self._source = source
        self._progress = progress
        self.last = source.log.last if source.log else 0
        self._given = source.log.entries if source.log else ()

    def continues(self, index: int, term: int) -> bool:
        """False if the log ends before this entry, or has another one there."""
        return self._given is not None or self._term_at(index) == term

    def last_term(self) -> int:
        return self._given[-1].term if self._given else self._term_at(self.last) or 0

    def entries(self, after: int) -> Iterator[Entry]:
        if self._given is not None:
            yield from (entry for entry in self._given if after < entry.index <= self.last)
            return
        while after < self.last:
            part = self._read(after, self.last)
            if part is None or not part.entries:
                raise Unsalvageable(f"the log ends before entry {self.last}")
            yield from self._progress.watched(part.entries)
            after = part.entries[-1].index

    def commands(self, after: int | None = None) -> Iterator[Command]:
        """Those after an index, or all that the log still has."""
        if after is None:
            after = bisect_left(range(self.last), 1, key=self._is_retained)
        for entry in self.entries(after):
            if isinstance(command := read_entry(entry), Command):
                yield command

    def _is_retained(self, index: int) -> bool:
        try:
            self._term_at(index)
        except Compacted:
            return False
        return True

    def _term_at(self, index: int) -> int | None:
        part = self._read(index, index)
        return None if part is None else part.previous_term

    def _read(self, after: int, last: int) -> LogPart | None:
        log, options = self._source.log, self._source.log_options
        if log is None or log.entries is not None:
            return None
        return read_after(log.path, Index(after), Index(last), _CHUNK_BYTES, options)


def parts_of(request: object) -> Iterator[Put | DeleteRange | Compare]:
    """The writes and comparisons of a request, in all branches."""
    if isinstance(request, Txn):
        yield from request.compare
        for operation in (*request.success, *request.failure):
            yield from parts_of(operation)
    elif isinstance(request, Put | DeleteRange):
        yield request


def writes_of(request: object) -> list[Put | DeleteRange]:
    return [part for part in parts_of(request) if not isinstance(part, Compare)]


def range_of(part: Put | DeleteRange | Compare) -> KeyRange:
    return KeyRange.of(part.key, b"" if isinstance(part, Put) else part.range_end)
