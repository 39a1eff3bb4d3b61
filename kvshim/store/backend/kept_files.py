"""Keeps a node's old files, each database together with its WAL. Any thread; blocks.

| folder                    | filled by                  | deleted by                   |
|---------------------------|----------------------------|------------------------------|
| `damaged/<part>`          | `duplicate`                | the next repair of that part |
| `set-aside`               | `move_database`, or a copy | `repairs.set_aside`          |
| `backups/recover-*`       | `duplicate`, `move_member` | the operator                 |
| `before-move`             | `move_files`               | the operator                 |
| `member.before-kvshim-*`  | renaming etcd's folder     | the operator                 |

What a function has kept is durable when it returns. All functions raise `OSError`. A node loads
this module only when it has something to keep.
"""

import os
import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from kvshim.base.files import create_private, rename_durably, rename_unsynced, sync
from kvshim.pki.files import Pki
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.own_files import KEPT_ETCD_PREFIX, OF_A_MEMBER, own_files, remove_own
from raft.paths import exists, is_dir
from raft.storage.database import has_content
from raft.storage.unreadable import readable_content

# -- folders


def backup_name(backups: Path) -> Path:
    """An unused name for a folder with a member's old files."""
    return _unused_name(backups, "recover-")


def kept_etcd_name(data_dir: Path) -> Path:
    """An unused name for etcd's folder, which neither kvshim nor etcd reads."""
    return _unused_name(data_dir, KEPT_ETCD_PREFIX)


def draft_of(folder: Path) -> Path:
    """Where the command that fills `folder` has its unfinished work."""
    return folder.with_name(f"{folder.name}.unfinished")


def _unused_name(parent: Path, prefix: str) -> Path:
    name = prefix + time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    folder, number = parent / name, 1
    while os.path.lexists(folder) or os.path.lexists(draft_of(folder)):
        number += 1
        folder = parent / f"{name}-{number}"
    return folder


def make_folders(*folders: Path) -> None:
    """Create private folders in this order, so that a power cut cannot take them away."""
    for folder in folders:
        folder.mkdir(mode=0o700, exist_ok=True)
        sync(folder.parent)


# -- the originals stay


def missing_in(folder: Path, files: Iterable[Path]) -> list[Path]:
    """Those of `files` and of their WALs that exist, and that `folder` lacks."""
    wanted = dict.fromkeys(each for file in files for each in (file, wal_of(file)))
    return [file for file in wanted if exists(file) and not exists(folder / file.name)]


def duplicate(files: Iterable[Path], folder: Path, way: Callable[[Path, Path], None]) -> None:
    """Call `way(file, kept)` for each file that is `missing_in` an existing folder.

    A repeated call leaves what is kept alone, since the originals may have changed by then. So
    `way` must be atomic, unless the whole folder is a draft.
    """
    for file in missing_in(folder, files):
        way(file, folder / file.name)
    sync(folder)


def link(file: Path, kept: Path) -> None:
    """Costs no writes, and leaves SQLite's locks alone. Nobody may overwrite `file` afterwards."""
    os.link(file.resolve(), kept)


def copy_exactly(file: Path, kept: Path) -> None:
    """Copy a closed file."""
    import shutil  # a running node's repair must work after an upgrade has removed its Python

    create_private(kept).close()
    shutil.copyfile(file, kept)
    sync(kept)


def copy_readable(file: Path, kept: Path) -> None:
    """Copy a closed file, with zeros for the pages that the disk cannot read."""
    with create_private(kept) as copy:
        copy.writelines(readable_content(file))
    sync(kept)


def copy_atomically(file: Path, kept: Path) -> None:
    """`copy_readable`, by way of a draft."""
    draft = kept.with_name("copy.tmp")
    copy_readable(file, draft)
    rename_durably(draft, kept)


# -- the originals go, which needs no space


def move_database(database: Path, kept: Path) -> None:
    """Move a closed database, even a damaged one. Once `kept` exists, it has its WAL."""
    if has_content(wal_of(database)):  # an empty one must not replace an earlier attempt's
        rename_durably(wal_of(database), wal_of(kept))
    rename_durably(database, kept)
    sync(database.parent)


def move_files(directory: Path, folder: Path, *kinds: re.Pattern[str]) -> None:
    """Move `own_files`, whose kinds include the WALs, within one file system.

    After an interruption, no database on either side may be opened until the rest has moved.
    """
    for path in own_files(directory, *kinds):
        if path.is_symlink() or not is_dir(path):
            moved = folder / path.relative_to(directory)
            moved.parent.mkdir(mode=0o700, exist_ok=True)
            rename_unsynced(path, moved)
    remove_own(directory, *kinds)
    for changed in filter(exists, (Pki.of(folder).folder, folder, directory)):
        sync(changed)


def move_member(directory: Path, folder: Path) -> None:
    """Move all files of a member.

    After a power cut no node starts on the rest: it lacks `raft.db`, and still names its member.
    """
    for kind in (re.compile(r"raft\.db"), *OF_A_MEMBER):
        move_files(directory, folder, kind)
