"""The entries of one table row, encoded as length-prefixed commands."""

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from raft.interface import Entry, Index, LogError, Term

_LENGTH: Final = struct.Struct(">I")


class DamagedBatch(LogError):
    """The row does not hold all of its entries."""


@dataclass(frozen=True, slots=True)
class EntryBatch:
    """The entries of one commit: `first` to `last`, all of one term."""

    first: Index
    last: Index
    term: Term
    body: bytes

    @classmethod
    def of(cls, first: int, term: int, commands: Sequence[bytes]) -> EntryBatch:
        """Make a batch whose first command is the entry `first`."""
        last = first + len(commands) - 1
        return cls(Index(first), Index(last), Term(term), joined(commands))

    def entries_after(self, index: int) -> list[Entry]:
        """Return the entries after `index`. Raises `DamagedBatch`."""
        commands = split(self.body)
        if len(commands) != self.last - self.first + 1:
            raise DamagedBatch(f"the database row that contains log entry {self.last} is damaged")
        numbered = enumerate(commands, self.first)
        return [Entry(Index(n), self.term, data) for n, data in numbered if n > index]


def joined(commands: Iterable[bytes]) -> bytes:
    """Encode commands as one byte string."""
    return b"".join(part for data in commands for part in (_LENGTH.pack(len(data)), data))


def split(body: bytes) -> list[bytes]:
    """Decode the result of `joined`. Truncated input gives fewer commands."""
    commands: list[bytes] = []
    at, end = 0, len(body)
    while at + _LENGTH.size <= end:
        begin = at + _LENGTH.size
        at = begin + _LENGTH.unpack_from(body, at)[0]
        if at > end:
            break
        commands.append(body[begin:at])
    return commands
