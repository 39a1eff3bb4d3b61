"""Reads around the pages of a file that the disk cannot read. Raises `OSError` for other errors."""

import errno
import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

from raft.storage.entry_file import EntryFile

PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
"""One bad sector fails this much, also for a write of less: the system reads the page first."""


def is_unreadable(error: OSError) -> bool:
    """Is this how a disk reports a bad sector, or a file system a wrong checksum?"""
    return error.errno in (errno.EIO, errno.EBADMSG)


def pages(file: EntryFile, offset: int, size: int) -> Iterator[tuple[bytes, bool]]:
    """Yield the bytes of each page and whether it was readable; zeros if it was not."""
    end = offset + size
    while offset < end:
        length = min(end - offset, PAGE_BYTES - offset % PAGE_BYTES)
        yield _page(file, offset, length)
        offset += length


def readable_content(path: Path) -> Iterator[bytes]:
    """Yield a whole file for a copy, with zeros for its unreadable pages."""
    with closing(EntryFile(path, os.O_RDONLY)) as file:
        for data, _ in pages(file, 0, path.stat().st_size):
            yield data


def erase_unreadable(file: EntryFile, size: int) -> None:
    """Overwrite the unreadable pages with zeros, which makes a disk replace their sectors."""
    for number, (data, is_readable) in enumerate(pages(file, 0, size)):
        if not is_readable:
            file.write(number * PAGE_BYTES, data)


def _page(file: EntryFile, offset: int, length: int) -> tuple[bytes, bool]:
    try:
        return file.read(offset, length), True
    except OSError as error:
        if not is_unreadable(error):
            raise
    return bytes(length), False
