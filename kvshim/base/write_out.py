"""Sends a file's changed pages to the disk, without a sync. Any thread. Raises `OSError`.

That commits no journal and flushes no cache, so by itself it makes nothing durable.
"""

import ctypes
import errno
import os
from pathlib import Path
from typing import Any, Final

from kvshim.base.files import sync

_WRITE_AND_WAIT: Final = 7
"""All three flags of Linux's `sync_file_range`."""

_sync_range: Any = getattr(ctypes.CDLL(None, use_errno=True), "sync_file_range", None)

CAN_WRITE_OUT: Final = _sync_range is not None


def write_out(descriptor: int, start: int, size: int) -> None:
    """Write the changed pages of a range, and wait for them. A `size` of 0 means up to the end."""
    if _sync_range(descriptor, ctypes.c_int64(start), ctypes.c_int64(size), _WRITE_AND_WAIT):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


def prepare_rename(draft: Path) -> None:
    """Ensure that a power cut cannot leave the draft's next name without the whole content.

    A sync of the new directory then makes both durable. ext4's journal keeps changes in order, and
    flushes the disk before each commit. So there it is enough that the content was written first,
    which saves one of two commits, of about 30 KiB each.
    """
    if _has_ordered_journal(draft.parent):
        try:
            with draft.open("rb") as file:
                return write_out(file.fileno(), 0, 0)
        except OSError as error:
            if error.errno not in (errno.EPERM, errno.ENOSYS):  # a sandbox's refusal
                raise
    return sync(draft)


def _has_ordered_journal(directory: Path) -> bool:
    """Is it on ext4 with the default journal, inode 8? A file in an overlay would mislead."""
    device = directory.stat().st_dev
    try:
        name = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").readlink().name
        Path(f"/proc/fs/jbd2/{name}-8").stat()
        return "data=ordered" in Path(f"/proc/fs/ext4/{name}/options").read_text().split()
    except OSError:
        return False
