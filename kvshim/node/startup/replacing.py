"""`kvshim restore --replace`: puts new data in the place of a stopped member's.

The new data is built in a subfolder, so a restore that fails changes nothing. While the files are
swapped, the marker of an unfinished import refuses every start. The old files are never deleted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from kvshim.base.files import create_private, sync
from kvshim.node.startup.import_staging import SOURCE_NAME, StagingError
from kvshim.node.startup.recovery import BACKUPS_NAME, backup_name
from kvshim.node.startup.second_writer import RestoreSource, refuse_beside_writer
from kvshim.store.backend.datadir import DataDir, InUse
from kvshim.store.backend.own_files import (
    IMPORT_DRAFT,
    UNFINISHED_RECOVERY,
    move_member,
    remove_own,
)
from raft.paths import exists


@contextmanager
def replacing(
    path: Path,
    on_step: Callable[[str], None],
    source: RestoreSource | None = None,
    *,
    allows_running: bool = False,
) -> Iterator[Path]:
    """Yield a new data directory, whose files then replace those in `path`.

    Raises `KvshimError`.
    """
    try:
        directory = DataDir.open(path)
    except InUse as error:
        raise StagingError(f"{error}: stop the node first") from None
    with closing(directory):
        if not allows_running:
            refuse_beside_writer(directory, on_step, source)
        try:
            remove_own(path, UNFINISHED_RECOVERY)
            old = backup_name(path / BACKUPS_NAME)
            old.parent.mkdir(mode=0o700, exist_ok=True)
            if old.parent.stat().st_dev != path.stat().st_dev:
                raise StagingError(
                    f"cannot move the old files to {old.parent}, which is on another file system: "
                    "unmount or rename it, or restore into a new --data-dir"
                )
            new = old.with_name(f"{old.name}.unfinished")
            yield new
            on_step(f"The old files, with any writes that were not restored, are kept in {old}.")
            _swap(path, new, old)
        except OSError as error:
            raise StagingError(f"cannot write {path}: {error.strerror or error}") from error
        finally:
            with suppress(OSError):
                (path / BACKUPS_NAME).rmdir()


def _swap(path: Path, new: Path, old: Path) -> None:
    if not exists(path / SOURCE_NAME):
        create_private(path / SOURCE_NAME).close()
    old.mkdir(mode=0o700, exist_ok=True)  # it may hold a list of losses
    sync(old.parent)
    sync(path)
    move_member(path, old)
    move_member(new, path)
    remove_own(path, IMPORT_DRAFT, UNFINISHED_RECOVERY)
    sync(path)
