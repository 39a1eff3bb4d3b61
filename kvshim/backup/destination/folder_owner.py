"""Lets root use a backup folder on a share that treats it as nobody, as NFS does by default.

Only their owner can read backups. Linux keeps a uid for file access in each thread, so other
threads stay root meanwhile. Any thread; these calls hang if the share does.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

ID_NAME: Final = "kvshim-backups"
"""Members compare this file's content to learn whether they use the same folder."""


def owner_instead_of_root(folder: Path) -> int:
    """The uid of the backups, if this process is root and may not read them; otherwise 0."""
    if sys.platform == "linux" and not os.geteuid():
        for path in (folder, folder / ID_NAME):
            with suppress(OSError, ValueError):
                if not os.access(path, os.R_OK):
                    return path.stat().st_uid
    return 0


@contextmanager
def as_owner(folder: Path) -> Iterator[None]:
    """Access all files as `owner_instead_of_root`. `os.access` still answers for root."""
    if not (uid := owner_instead_of_root(folder)):
        yield
        return
    import ctypes

    set_uid = ctypes.CDLL(None).setfsuid
    before = set_uid(uid)
    try:
        yield
    finally:
        set_uid(before)
