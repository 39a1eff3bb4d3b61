"""Extracts Kubernetes' database from a snapshot of Dqlite, in pieces.

A snapshot is usually an LZ4 frame, which has the only checksum. It holds (dqlite's `fsm.c`):

    u64 format, u64 count
    for each database: its padded name, u64 file size, u64 WAL size, the file, the WAL
"""

import os
import struct
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from kvshim.base.errors import KvshimError
from kvshim.base.lazy import install_advice
from kvshim.store.exchange.archives import require_space_to_unpack
from kvshim.store.exchange.dqlite.directory import read_file, reading
from kvshim.store.exchange.dqlite.encoding import (
    CHUNK_BYTES,
    DATABASE,
    FORMAT,
    PAGE_SIZES,
    DqliteDamage,
    checksum,
    parse_voters,
)

_LZ4: Final = b"\x04\x22\x4d\x18"
_PAIR: Final = struct.Struct("<QQ")
_WAL_HEADER: Final = struct.Struct(">8xI20x")
"""The page size."""
_WAL_FRAME: Final = struct.Struct(">I20x")
"""The page number."""
_SKIPPED_PAGES_MAX: Final = 1024
"""SQLite may leave pages unwritten as a file grows: free ones, and the one at 1 GiB."""


def extract(path: Path, database: BinaryIO, folder: Path, on_read: Callable[[int], None]) -> None:
    """Write the database to an empty file in `folder`. `on_read` gets each number of bytes read.

    Raises `DqliteDamage`, `KvshimError`, and `OSError` for the database.
    """
    with ExitStack() as opened:
        with reading(path):
            file = opened.enter_context(path.open("rb"))
        content = opened.enter_context(_decompressed(path, file)) if has_checksum(path) else file

        def read(size: int) -> bytes:
            before = file.tell()
            with _decompressing(path):
                data = content.read(size)
            on_read(file.tell() - before)
            return data

        if content is not file:
            with _decompressing(path):
                require_space_to_unpack(path, content, folder)
        copy_database(read, database)


@contextmanager
def _decompressing(path: Path) -> Iterator[None]:
    try:
        with reading(path):
            yield
    except (RuntimeError, EOFError) as error:
        raise DqliteDamage("it cannot be decompressed") from error


def copy_database(read: Callable[[int], bytes], database: BinaryIO) -> None:
    """Parse a snapshot's content. Raises `DqliteDamage`."""

    def take(size: int) -> bytes:
        if len(data := read(size)) != size:
            raise DqliteDamage("it is truncated")
        return data

    version, count = _PAIR.unpack(take(_PAIR.size))
    if version != FORMAT:
        raise DqliteDamage("its format is unknown")
    for _ in range(count):
        name = take(8)
        wanted = name.startswith(DATABASE)
        while 0 not in name:
            name = take(8)
        size, wal_size = _PAIR.unpack(take(_PAIR.size))
        for left in range(size if wanted else size + wal_size, 0, -CHUNK_BYTES):
            chunk = take(min(left, CHUNK_BYTES))
            if wanted:
                database.write(chunk)
        if wanted and wal_size:
            _apply_wal(take, wal_size, database)
    if read(1):  # reading the end also makes LZ4 verify its checksum
        raise DqliteDamage("it has data after its end")


def write_pages(
    database: BinaryIO, pages: Mapping[int, bytes | memoryview], growth_max: int
) -> None:
    """Write pages by number, within `growth_max` pages of the end. Raises `DqliteDamage`."""
    size = database.seek(0, os.SEEK_END)
    for number, page in pages.items():
        if not 0 < number <= size // len(page) + growth_max + _SKIPPED_PAGES_MAX:
            raise DqliteDamage(f"page {number} is outside the database")
        database.seek((number - 1) * len(page))
        database.write(page)


def has_checksum(path: Path) -> bool:
    """True for a compressed snapshot. Raises `DqliteDamage`, `KvshimError`."""
    with reading(path), path.open("rb") as file:
        return file.read(len(_LZ4)) == _LZ4


def snapshot_voters(path: Path) -> dict[int, str] | None:
    """The voters in the .meta file beside a snapshot, unless that is lost."""
    with suppress(DqliteDamage):
        meta = read_file(path.with_suffix(".meta"))
        if meta[: _PAIR.size] == _PAIR.pack(FORMAT, checksum(meta[_PAIR.size :])):
            return parse_voters(meta[2 * _PAIR.size :])
    return None


def _apply_wal(take: Callable[[int], bytes], size: int, database: BinaryIO) -> None:
    """Older versions include the WAL. It holds only committed transactions."""
    (page_size,) = _WAL_HEADER.unpack(take(_WAL_HEADER.size))
    frames, extra = divmod(size - _WAL_HEADER.size, _WAL_FRAME.size + page_size)
    if extra or (frames and page_size not in PAGE_SIZES):
        raise DqliteDamage("its WAL is invalid")
    for done in range(frames):
        (number,) = _WAL_FRAME.unpack(take(_WAL_FRAME.size))
        write_pages(database, {number: take(page_size)}, done)


def _decompressed(path: Path, file: BinaryIO) -> BinaryIO:
    try:
        import lz4.frame
    except ImportError:
        raise KvshimError(
            f"reading {path} needs the library lz4, which is not installed:"
            f" {install_advice('dqlite')}"
        ) from None
    content: BinaryIO = lz4.frame.LZ4FrameFile(file)
    return content
