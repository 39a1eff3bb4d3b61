"""Detects a kv.db that does not belong to the WAL beside it.

SQLite does not check, and mixes both. An operator who restores an older kv.db after a crash, and
leaves the newer WAL in place, gets pages of both. The store therefore holds a random number, the
mark, together with the previous one. The first transaction after each complete, synced checkpoint
writes the next mark.

A file belongs to a WAL if it has the mark with which the WAL began, or one that was written in the
WAL: it then lacks only pages that the WAL has. After a power cut it has one of the last two, which
is all that 0.2.0 accepts. It may have an earlier one if 0.2.0 wrote it, which renewed the mark
after checkpoints that were not synced.
"""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final
from urllib.parse import quote

import apsw

from kvshim.base.errors import UnusableStore
from kvshim.store.backend.files import FRAME_HEADER_BYTES, WAL_HEADER_BYTES, wal_of
from kvshim.store.backend.session import Session
from raft.storage.database import has_content

# The table stays on one page, so that an interrupted checkpoint cannot have copied half of it.
_CREATE: Final = """CREATE TABLE IF NOT EXISTS wal_mark (
    one INTEGER PRIMARY KEY CHECK (one = 1), previous INTEGER NOT NULL, current INTEGER NOT NULL
)"""
_RENEW: Final = """INSERT OR REPLACE INTO wal_mark
    SELECT 1, coalesce((SELECT current FROM wal_mark), 0), random()"""
_PAGE: Final = "SELECT rootpage FROM sqlite_schema WHERE type = 'table' AND name = 'wal_mark'"
_READ: Final = "SELECT previous, current FROM wal_mark WHERE one = 1"

_NO_MARK: Final = 0
_ONLY_MARKS_EXCEED: Final = 1 << 40
"""Other tables have rows of two numbers too, but smaller ones."""

_GROWTH_SLACK_BYTES: Final = 65536
"""How much more than the WAL's pages SQLite lets a checkpoint add to the file."""

# From sqlite.org/fileformat.html.
_LEAF_OF_ONE_ROW: Final = b"\x0d\x00\x00\x00\x01"
_INTEGER_BYTES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8, 8: 0}
"""By serial type; 8 is the number 0."""


def renew(session: Session) -> None:
    """Write the next mark, in the first transaction after a complete checkpoint."""
    session.run(_CREATE)
    session.run(_RENEW)


def check_wal_matches(path: Path, db: apsw.Connection, vfs: str | None) -> None:
    """Raise `UnusableStore` when `db`, which reads file and WAL, mixes two databases."""
    if marks_behind(path, db, vfs) is None:
        raise UnusableStore(
            f"{path} does not match its WAL file {wal_of(path).name}: put the matching database"
            " file back, or restore both from a backup"
        )


def is_truncated(path: Path, db: apsw.Connection) -> bool:
    """Does the file lack more than its WAL can add? SQLite opens it, but fails each checkpoint.

    No other process may write meanwhile.
    """
    if not has_content(wal_of(path)):
        return False
    page_size: int = db.pragma("page_size")
    missing: int = db.pragma("page_count") * page_size - path.stat().st_size - _GROWTH_SLACK_BYTES
    uncommitted = 0
    with wal_of(path).open("rb") as file:
        salts = file.read(WAL_HEADER_BYTES)[16:24]
        while missing > 0:
            frame = file.read(FRAME_HEADER_BYTES + page_size)
            if len(frame) <= page_size or frame[8:16] != salts:
                return True
            uncommitted += page_size
            if any(frame[4:8]):
                missing, uncommitted = missing - uncommitted, 0
    return False


def marks_behind(path: Path, db: apsw.Connection, vfs: str | None = None) -> int | None:
    """By how many marks the file lags behind `db`, which reads it with its WAL.

    None if the file does not belong to the WAL; 0 if that cannot be determined.
    """
    if not has_content(wal_of(path)) or (newest := _read(db)) is None:
        return 0
    if newest == (_NO_MARK, _NO_MARK):
        # A file from before the first mark hides the table, if the WAL has no page of the schema.
        rows = _rows_in_wal(path, db)
        return None if any(abs(previous) > _ONLY_MARKS_EXCEED for _, (previous, _) in rows) else 0
    alone = open_alone(path, vfs)
    try:
        found = _read(alone)
    except apsw.Error:
        found = None
    finally:
        alone.close()
    if found is None:
        return 0  # after an interrupted checkpoint the file need not be readable without its WAL
    marks = list(newest)
    if found[1] not in marks:
        marks = _marks_in_wal(path, db, newest)
    return marks[::-1].index(found[1]) if found[1] in marks else None


def open_alone(path: Path, vfs: str | None = None) -> apsw.Connection:
    """A connection that reads a file without its WAL, and creates no files beside it."""
    uri = f"file:{quote(str(path.absolute()))}?mode=ro&immutable=1"
    return apsw.Connection(uri, flags=apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI, vfs=vfs)


def _read(db: apsw.Connection) -> tuple[int, int] | None:
    """The previous and the current mark; None if their page holds something else."""
    if not db.execute(_PAGE).fetchall():
        return _NO_MARK, _NO_MARK
    for previous, current in db.execute(_READ).fetchall():
        if isinstance(previous, int) and isinstance(current, int):
            return previous, current
    return None


def _marks_in_wal(path: Path, db: apsw.Connection, newest: tuple[int, int]) -> list[int]:
    """The mark with which the WAL began and those written in it, oldest first.

    SQLite has read `newest` from a valid frame, so all frames up to that one are valid too.
    """
    marks_page = db.execute(_PAGE).get
    drawn: list[tuple[int, int]] = []
    for number, row in _rows_in_wal(path, db):
        if number == marks_page:
            drawn.append(row)
            if row == newest:
                return [drawn[0][0], *(current for _, current in drawn)]
    return []


def _rows_in_wal(path: Path, db: apsw.Connection) -> Iterator[tuple[int, tuple[int, int]]]:
    """Number and row of each page in the WAL that has the shape of the table's, oldest first."""
    page_size: int = db.pragma("page_size")
    with wal_of(path).open("rb") as file:
        file.seek(WAL_HEADER_BYTES)
        while len(frame := file.read(FRAME_HEADER_BYTES + page_size)) > page_size:
            if (row := _row_of(frame[FRAME_HEADER_BYTES:])) is not None:
                yield int.from_bytes(frame[:4], "big"), row


def _row_of(page: bytes) -> tuple[int, int] | None:
    """The two numbers in a page like that of the table; None for any other page."""
    if not page.startswith(_LEAF_OF_ONE_ROW):
        return None
    (cell,) = struct.unpack_from(">H", page, 8)
    # After the cell's length: the row's id, the header's length, and the types of three columns.
    header, values = page[cell + 1 : cell + 6], page[cell + 6 :]
    sizes = [_INTEGER_BYTES[kind] for kind in header[3:] if kind in _INTEGER_BYTES]
    if header[:3] != b"\x01\x04\x00" or len(sizes) != 2:
        return None
    previous, current = values[: sizes[0]], values[sizes[0] : sum(sizes)]
    return int.from_bytes(previous, "big", signed=True), int.from_bytes(current, "big", signed=True)
