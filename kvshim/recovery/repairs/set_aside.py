"""Keeps stores with writes that the log lacks: a cache, or an unused snapshot. Any thread.

They may be the last copies of those writes, and `kvshim import` reads them.
"""

import os
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.files import rename_unsynced, sync
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.own_files import SET_ASIDE, SET_ASIDE_FOLDER
from raft.paths import exists

COPIES_MAX: Final = 3

INCIDENT_SECONDS: Final = 24 * 3600
"""Copies made less than this far apart belong to the same incident."""

_DRAFT: Final = "cache.tmp"


def copies_in(directory: Path) -> list[Path]:
    """Return the copies of a data directory, the oldest first. Raises `OSError`."""
    folder = directory / SET_ASIDE_FOLDER
    copies = [path for path in folder.glob("*.db") if re.fullmatch(SET_ASIDE, path.name)]
    return sorted(copies, key=lambda path: path.stat().st_mtime_ns)


def keep_copy(directory: Path, revision: int, term: int, write: Callable[[Path], object]) -> Path:
    """Durably store the file that `write` creates, and return its path.

    A store that was set aside before is not written again. Raises `OSError`, and the errors of
    `write`.
    """
    path = _path(directory, revision, term)
    draft = path.with_name(_DRAFT)
    if not exists(path):
        try:
            remove_database(draft)
            write(draft)
            sync(draft)
            rename_unsynced(draft, path)
        finally:
            remove_database(draft)
    _finish(directory, path)
    return path


def keep_store(directory: Path, revision: int, term: int, store: Path) -> Path:
    """Move a closed store aside, even a damaged one. Unlike `keep_copy`, this needs no space."""
    from kvshim.store.backend.kept_files import make_folders, move_database

    path = _path(directory, revision, term)
    if not exists(path):
        make_folders(path.parent)
        move_database(store, path)
        with suppress(OSError):  # it may belong to another user
            os.utime(path)
    _finish(directory, path)
    return path


def _path(directory: Path, revision: int, term: int) -> Path:
    folder = directory / SET_ASIDE_FOLDER
    folder.mkdir(mode=0o700, exist_ok=True)
    return folder / f"revision-{revision}-{term:x}.db"


def _finish(directory: Path, new: Path) -> None:
    sync(new.parent)
    sync(directory)
    # A clock that was set back must not make the new copy look like the oldest.
    others = [other for other in copies_in(directory) if other != new]
    for old in _superfluous([*others, new]):
        remove_database(old)


def _superfluous(copies: Sequence[Path]) -> Sequence[Path]:
    """List all copies except the newest ones and the first of the latest incident.

    A recovery often takes several attempts, and the first copy is the one with the lost writes.
    """
    times = [path.stat().st_mtime for path in copies]
    first = len(copies) - 1
    while first and times[first] - times[first - 1] < INCIDENT_SECONDS:
        first -= 1
    others = [path for path in copies if path != copies[first]]
    newest_kept = COPIES_MAX - 1
    return others[:-newest_kept]
