"""The format of `raft.db` on disk: SQL, rows and their checksums.

Only `raft/` reads or writes this file. The thread that owns the connection calls everything here.
`state` is a single row with the member's identity, Raft's hard state and the index up to which the
log was compacted (the column `cut_index`). `extents` says where the entries are in
`raft.db-entries` (`extents.py`). Until the file has that table, they are rows of `entries`.
`witness` belongs to `witness.py`. `refill` has a row once the log has lost entries.
`fork` exists only while one is recorded; it needs no format, and 0.4.0 ignores it.
"""

import struct
import zlib
from contextlib import suppress
from dataclasses import astuple, dataclass
from functools import cache
from pathlib import Path
from typing import Any, Final

import apsw

from raft.history import Fork
from raft.history import entry_crc as entry_crc  # noqa: PLC0414
from raft.interface import Entry, EntryKind, Index, LogDamaged, LogError, MemberId, Term

TABLE_VERSION: Final = 2
"""The format of a new file. Version 1 has no column `kind`: all its entries are NORMAL."""

EXTENTS_VERSION: Final = 3
"""Adds the table `extents`. `entries` keeps the rows that it has, until they are truncated."""

SECTORS_VERSION: Final = 4
"""Adds the tables `witness` and `refill`. New extents are written in sectors with checksums."""

FORMAT_VERSION: Final = SECTORS_VERSION

APPLICATION_ID: Final = 0x6B767266
"""The bytes "kvrf" in SQLite's header, which keep another program's database from being used."""

PAGE_SIZE: Final = 4096
"""Each commit rewrites at least the last leaf page, so small pages keep single puts small. Entries
of some hundred bytes to 1 KiB still fit three or more to a page."""

SETUP: Final = f"PRAGMA page_size={PAGE_SIZE}"
"""Runs before the first table exists: a WAL database with tables keeps its page size.

New files have no auto_vacuum, older ones do. It would cost a sixth more page writes and give
nothing back, since the log reuses the pages that a truncation frees.
"""

CONNECTION: Final = (
    "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL; PRAGMA wal_autocheckpoint=0;"
    "PRAGMA temp_store=MEMORY; PRAGMA fullfsync=ON"
)
"""FULL makes each commit wait for the WAL's fsync, so acknowledged entries survive a power cut."""

CREATE: Final = f"""
CREATE TABLE entries(
  idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, crc INTEGER NOT NULL, data BLOB NOT NULL,
  kind INTEGER NOT NULL DEFAULT 0);
CREATE TABLE state(
  id INTEGER PRIMARY KEY CHECK (id = 1),
  cluster_id TEXT NOT NULL, member_id TEXT NOT NULL, generation INTEGER NOT NULL,
  term INTEGER NOT NULL, vote TEXT NOT NULL, commit_index INTEGER NOT NULL,
  cut_index INTEGER NOT NULL, cut_term INTEGER NOT NULL, crc INTEGER NOT NULL);
PRAGMA application_id={APPLICATION_ID};
PRAGMA user_version={TABLE_VERSION};
"""

UPGRADE: Final = f"""
ALTER TABLE entries ADD COLUMN kind INTEGER NOT NULL DEFAULT 0;
PRAGMA user_version={TABLE_VERSION};
"""
"""From version 1. No row is rewritten: the checksums of NORMAL entries equal those of version 1."""

ADD_EXTENTS: Final = f"""
CREATE TABLE extents(
  first_index INTEGER PRIMARY KEY, last_index INTEGER, offset INTEGER NOT NULL,
  size INTEGER NOT NULL, tag BLOB NOT NULL, crc INTEGER NOT NULL);
PRAGMA user_version={EXTENTS_VERSION};
"""
ALL_EXTENTS: Final = "SELECT first_index, last_index, offset, size, tag, crc FROM extents"
INSERT_EXTENT: Final = "INSERT INTO extents VALUES (?,?,?,?,?,?)"
DELETE_EXTENT: Final = "DELETE FROM extents WHERE first_index = ?"

ADD_SECTORS: Final = f"""
CREATE TABLE witness(
  id INTEGER PRIMARY KEY CHECK (id = 1), offset INTEGER NOT NULL, tag BLOB NOT NULL,
  transactions INTEGER NOT NULL, crc INTEGER NOT NULL);
CREATE TABLE refill(id INTEGER PRIMARY KEY CHECK (id = 1), term INTEGER NOT NULL);
PRAGMA user_version={SECTORS_VERSION};
"""
SAVE_WITNESS: Final = "REPLACE INTO witness VALUES (1,?,?,?,?)"
LOAD_WITNESS: Final = "SELECT offset, tag, transactions, crc FROM witness"
SAVE_REFILL: Final = "REPLACE INTO refill VALUES (1,?)"
LOAD_REFILL: Final = "SELECT term FROM refill"
DELETE_REFILL: Final = "DELETE FROM refill"

ADD_FORK: Final = """
CREATE TABLE fork(
  cluster_id TEXT NOT NULL, leader TEXT NOT NULL, idx INTEGER NOT NULL,
  last_index INTEGER NOT NULL, reason TEXT NOT NULL, conceded INTEGER NOT NULL);
INSERT INTO fork VALUES (?,?,?,?,?,?);
"""
LOAD_FORK: Final = (
    "SELECT leader, idx, last_index, reason, conceded FROM fork"
    " WHERE cluster_id = ? AND last_index >= ?"
)
DROP_FORK: Final = "DROP TABLE IF EXISTS fork"

SAVE_STATE: Final = "REPLACE INTO state VALUES (1,?,?,?,?,?,?,?,?,?)"
LOAD_STATE: Final = (
    "SELECT cluster_id, member_id, generation, term, vote, commit_index, cut_index, cut_term, crc"
    " FROM state"
)
SOME_ENTRIES: Final = (
    "SELECT idx, term, crc, data, kind FROM entries WHERE idx BETWEEN ? AND ? ORDER BY idx"
)
LAST_INDEX: Final = "SELECT max(idx) FROM entries"
TERM_AT: Final = "SELECT term FROM entries WHERE idx = ?"
DELETE_PREFIX: Final = "DELETE FROM entries WHERE idx <= ?"
DELETE_SUFFIX: Final = "DELETE FROM entries WHERE idx > ?"

ROWS_PER_INSERT: Final = 64

_KINDS: Final = {kind.value: kind for kind in EntryKind}
_NO_INDEX: Final = Index(0)
_NO_TERM: Final = Term(0)
_NOBODY: Final = MemberId(0)


@cache
def insert_sql(rows: int) -> str:
    """Return one INSERT statement for up to 64 rows: each waits for the interpreter lock."""
    return "INSERT INTO entries VALUES " + ",".join(["(?,?,?,?,?)"] * rows)


@dataclass(frozen=True, slots=True)
class StateRow:
    """The single row of `state`. Ids are 0 until set; `generation` names the kv file in use."""

    cluster_id: int = 0
    member_id: int = 0
    generation: int = 1
    term: Term = _NO_TERM
    vote: MemberId = _NOBODY
    commit_index: Index = _NO_INDEX
    compacted_index: Index = _NO_INDEX
    compacted_term: Term = _NO_TERM

    def crc(self) -> int:
        """Return the CRC-32 of all fields."""
        return zlib.crc32(struct.pack(">8Q", *astuple(self)))

    def row(self) -> tuple[int | str, ...]:
        """Return the columns of SAVE_STATE; ids are hex, since SQLite's integers are signed."""
        return (
            f"{self.cluster_id:016x}",
            f"{self.member_id:016x}",
            self.generation,
            self.term,
            f"{self.vote:016x}",
            self.commit_index,
            self.compacted_index,
            self.compacted_term,
            self.crc(),
        )


def load_state(db: apsw.Connection, path: Path) -> StateRow:
    """Read the state row and check its checksum. Raises `LogError`."""
    with suppress(TypeError, ValueError, struct.error):  # a torn page has values of any type
        row = db.execute(LOAD_STATE).fetchone()
        if row is None:
            raise LogDamaged(f"{path} is damaged and has no state row")
        cluster, member, generation, term, vote, commit, compacted_index, compacted_term, crc = row
        state = StateRow(
            int(cluster, 16),
            int(member, 16),
            generation,
            Term(term),
            MemberId(int(vote, 16)),
            Index(commit),
            Index(compacted_index),
            Term(compacted_term),
        )
        if state.crc() == crc:
            return state
    raise LogDamaged(f"{path} has a checksum mismatch in its state row")


def load_refill_term(db: apsw.Connection) -> Term:
    """Return the term of which the log needs an entry before the member may vote; else 0."""
    if db.pragma("user_version") < SECTORS_VERSION:
        return _NO_TERM
    return Term(db.execute(LOAD_REFILL).get or 0)


def load_fork(db: apsw.Connection, cluster_id: int, last_index: Index) -> Fork | None:
    """Return the recorded fork, unless the log has since grown or begun a new cluster."""
    if not db.table_exists("main", "fork"):
        return None
    rows = db.execute(LOAD_FORK, (f"{cluster_id:016x}", last_index)).fetchall()
    if not rows:
        return None
    row: tuple[Any, ...] = rows[0]
    return Fork(MemberId(int(row[0], 16)), Index(row[1]), Index(row[2]), row[3], bool(row[4]))


def save_fork(db: apsw.Connection, cluster_id: int, fork: Fork | None) -> None:
    """Replace or remove the record, within a transaction."""
    db.execute(DROP_FORK)
    if fork is not None:
        ids = f"{cluster_id:016x}", f"{fork.leader:016x}"
        row = (*ids, fork.index, fork.last_index, fork.reason, fork.conceded)
        db.execute(ADD_FORK, row).fetchall()


def checked_entry(row: tuple[int, int, int, bytes, int], path: Path) -> Entry:
    """Return the entry of a row. Raises `LogError` when its checksum is wrong.

    SQLite drops an unfinished last transaction, so a torn write never gets this far. A wrong
    checksum anywhere in the log is therefore damage to an entry that may have been acknowledged.
    """
    index, term, crc, data, number = row
    if entry_crc(index, term, data, number) != crc:
        raise LogDamaged(f"{path} has a checksum mismatch in entry {index}")
    kind = _KINDS.get(number)
    if kind is None:
        raise LogError(
            f"{path} contains an entry of an unknown type at index {index}: upgrade to a newer"
            " version"
        )
    return Entry(Index(index), Term(term), data, kind)
