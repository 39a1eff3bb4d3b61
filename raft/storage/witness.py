"""The witness: a sector of `raft.db-entries` that counts the transactions of `raft.db`.

SQLite mistakes a damaged page of its WAL for a torn write, and silently drops the transactions from
there on. The witness is written after a transaction is durable, so only damage leaves `raft.db`
behind it. The thread that owns the connection owns the object. Errors are `LogError`, or apsw's.
"""

import struct
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import apsw

from raft.interface import LogDamaged, Term
from raft.storage import format as form
from raft.storage.entry_layout import SECTORS, sector_header

_CONTENT: Final = struct.Struct("<QQ")
"""The number of transactions, and the term after the last one."""


class Witness:
    """The row that says where the sector is, and how many transactions `raft.db` has had."""

    def __init__(self, offset: int, tag: bytes, transactions: int) -> None:
        self.offset = offset
        self.tag = tag
        self.transactions = transactions

    def count(self, db: apsw.Connection) -> None:
        """Count the transaction that is open."""
        self.transactions += 1
        db.execute(form.SAVE_WITNESS, self.row())

    def row(self) -> tuple[Any, ...]:
        """Return the columns of `witness`."""
        crc = zlib.crc32(struct.pack(">2Q", self.offset, self.transactions) + self.tag)
        return self.offset, self.tag, self.transactions, crc

    def sector(self, term: Term) -> bytes:
        """Return the sector to write once the counted transaction is durable."""
        return SECTORS.pack(self.tag, _CONTENT.pack(self.transactions, term))

    def read(self, sector: bytes) -> tuple[int, Term]:
        """Return the transactions and the term in the sector; zeros if it is not this witness."""
        if sector_header(sector) != (self.tag, 0):
            return 0, Term(0)
        transactions, term = _CONTENT.unpack_from(SECTORS.unpack(sector))
        return transactions, Term(term)


def load_witness(db: apsw.Connection, path: Path) -> Witness:
    """Read the row and check its checksum."""
    for row in db.execute(form.LOAD_WITNESS).fetchall():
        offset, tag, transactions, _ = row
        with suppress(struct.error, TypeError):
            witness = Witness(offset, tag, transactions)  # type: ignore[arg-type]
            if witness.row() == row:
                return witness
    raise LogDamaged(f"{path} has a checksum mismatch in its witness row")
