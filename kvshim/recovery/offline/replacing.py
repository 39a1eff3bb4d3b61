"""`kvshim restore --replace` swaps a stopped member's data for new data.

The new data is built in a subfolder, so a restore that fails changes nothing. While the files are
swapped, the marker of an unfinished import refuses every start. The old files are never deleted.
Nor is etcd's folder, which is renamed last.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from kvshim.base.errors import os_errors_as
from kvshim.base.files import create_private, rename_durably, sync
from kvshim.recovery.offline.import_staging import SOURCE_NAME, StagingError
from kvshim.recovery.offline.second_writer import RestoreSource, refuse_beside_writer
from kvshim.store.backend.datadir import RAFT_NAME, DataDir, InUse
from kvshim.store.backend.kept_files import (
    backup_name,
    draft_of,
    kept_etcd_name,
    make_folders,
    move_member,
)
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.own_files import (
    BACKUPS_NAME,
    ETCD_FOLDER,
    IMPORT_DRAFT,
    OF_A_MEMBER,
    UNFINISHED_RECOVERY,
    has_etcd_folder,
    own_files,
    remove_own,
)
from kvshim.store.exchange.etcd_folder import holding_folder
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
    with locked_to_replace(path) as directory:
        if not allows_running:
            refuse_beside_writer(directory, on_step, source)
        with swapping(path, kept_etcd_name(path), on_step) as new:
            yield new


@contextmanager
def locked_to_replace(path: Path) -> Iterator[DataDir]:
    """Lock a directory against kvshim and etcd. Raises `KvshimError`."""
    with holding_folder(path):
        try:
            directory = DataDir.open(path, allows_etcd=True)
        except InUse as error:
            raise StagingError(f"{error}: stop the node first") from None
        with closing(directory):
            if exists(path / SOURCE_NAME):
                with os_errors_as(StagingError, f"cannot write {path}"):
                    _resume_swap(directory)
            yield directory


@contextmanager
def swapping(path: Path, kept: Path, on_step: Callable[[str], None]) -> Iterator[Path]:
    """Do `replacing` for a caller that holds the locks. etcd's folder, if any, becomes `kept`."""
    try:
        remove_own(path, UNFINISHED_RECOVERY)
        old = backup_name(path / BACKUPS_NAME)
        old.parent.mkdir(mode=0o700, exist_ok=True)
        if old.parent.stat().st_dev != path.stat().st_dev:
            raise StagingError(
                f"cannot move the old files to {old.parent}, which is on another file system: "
                "unmount or rename it, or restore into a new --data-dir"
            )
        new = draft_of(old)
        try:
            yield new
        except BaseException:
            with suppress(OSError):
                remove_own(path, UNFINISHED_RECOVERY)
            raise
        if own_files(path, *OF_A_MEMBER):
            on_step(f"The old files, with any writes that were not restored, are kept in {old}.")
        _swap(path, new, old)
        if has_etcd_folder(path):
            rename_durably(path / ETCD_FOLDER, kept)
            on_step(f"etcd's files are kept in {kept}.")
    except OSError as error:
        raise StagingError(f"cannot write {path}: {error.strerror or error}") from error
    finally:
        with suppress(OSError):
            (path / BACKUPS_NAME).rmdir()


def _swap(path: Path, new: Path, old: Path) -> None:
    make_folders(old)  # it may exist, with a list of losses
    if not exists(path / SOURCE_NAME):
        create_private(path / SOURCE_NAME).close()
    sync(path)
    move_member(path, old)
    _move_in(path, new, old)


def _move_in(path: Path, new: Path, old: Path) -> None:
    move_member(new, path)
    remove_own(path, IMPORT_DRAFT)
    sync(path)
    remove_own(path, UNFINISHED_RECOVERY)
    with suppress(OSError):  # unless it is empty
        old.rmdir()


def _resume_swap(directory: DataDir) -> None:
    """Finish an interrupted swap, so that each set of files is whole, and can be judged."""
    path = directory.path
    for new in own_files(path, UNFINISHED_RECOVERY):
        if new.suffix == ".unfinished" and exists(old := new.with_suffix("")):
            recorded = read_member(new)
            moves_first = RAFT_NAME if recorded and recorded.member_id else directory.kv_path.name
            if exists(new / moves_first):
                move_member(path, old)
            _move_in(path, new, old)
