"""The files of a SQLite database, as names in a directory. Any thread."""

from pathlib import Path
from typing import Final

# From sqlite.org/fileformat.html.
WAL_HEADER_BYTES: Final = 32
FRAME_HEADER_BYTES: Final = 24


def side_files(path: Path) -> list[Path]:
    """The files that SQLite may keep beside a database."""
    return [path.with_name(path.name + suffix) for suffix in ("-wal", "-shm", "-journal")]


def wal_of(path: Path) -> Path:
    """The WAL: what was committed and not yet copied into the database."""
    return path.with_name(path.name + "-wal")


def remove_database(path: Path) -> None:
    """Remove a database that nobody has open. Raises `OSError`.

    The database file goes last: the next database of that name would adopt a WAL left alone.
    """
    for file in (*side_files(path), path):
        file.unlink(missing_ok=True)
