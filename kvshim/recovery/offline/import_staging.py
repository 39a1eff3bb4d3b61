"""Stages the data of `kvshim import` and `kvshim restore` as a draft until it is complete.

Imported data belongs to no cluster: the first start bootstraps one on it, from its flags. Restored
data is a complete member, whose other files are created next to the draft. If a command is
interrupted, the draft remains: no node starts on it, and the next command removes it.
"""

import os
import re
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, under
from kvshim.base.errors import KvshimError
from kvshim.base.files import rename_durably, sync
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, gather
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import remove_database, side_files
from kvshim.store.backend.member_file import read_member
from kvshim.store.backend.own_files import (
    IMPORT_DRAFT,
    LOCK_NAME,
    LOG,
    NOTE,
    PKI,
    STORE,
    list_files,
    own_files,
    remove_own,
)
from kvshim.store.backend.saved_store import copy_store
from kvshim.store.mvcc.store import Store
from raft.paths import exists

DRAFT_NAME: Final = "kv-import.db"
SOURCE_NAME: Final = "kv-import-source.db"
"""This file holds the fetched or unpacked source while it is read."""

_OF_A_MEMBER: Final = (LOG, re.compile(r"member\.json(\.tmp)?"), PKI)
"""`kvshim restore` creates these files next to a draft."""
_OF_A_WAITING_NODE: Final = re.compile(r"admin\.sock|reserve|notified\.json(\.tmp)?|fixtures")
"""A waiting node may leave these files besides its databases and JSON files."""


class StagingError(KvshimError):
    """No data was created; the message says why."""


def make_data[T](
    path: Path,
    fill: Callable[[Store, Path], T],
    *,
    find_store: Callable[[Path], Path | None] = lambda _scratch: None,
) -> T:
    """Create a data directory, and call `fill` to populate its store.

    The store is empty, or a copy of the kv.db that `find_store` names. Both functions get a path
    for a temporary file. Raises `StagingError`, `StartupError`, and the errors of both functions;
    all new files and directories are then removed.
    """
    with drafting(path) as directory:
        draft, source = path / DRAFT_NAME, path / SOURCE_NAME
        if (stored := find_store(source)) is not None:
            copy_store(stored, draft)
        result = _fill(draft, lambda store: fill(store, source))
        remove_database(source)
        commit_draft(directory)
    return result


@contextmanager
def drafting(path: Path) -> Iterator[DataDir]:
    """Lock a new data directory, in which the block creates and commits a draft.

    Raises `StagingError`, `StartupError` and the block's errors; the draft is then removed.
    """
    if not (has_waited := _is_left_by_waiting_node(path)):
        _refuse_files(path)
    new = [folder for folder in (path, *path.parents) if not exists(folder)]
    directory = DataDir.open(path)
    try:
        if has_waited:
            _clear_waiting_node(directory)
        _clear(path)
        try:
            yield directory
        except BaseException:
            _clear(path)
            if new:
                (path / LOCK_NAME).unlink()
            for folder in new:
                folder.rmdir()
            raise
    except OSError as error:
        raise StagingError(f"cannot write {path}: {error.strerror or error}") from error
    finally:
        directory.close()


def commit_draft(directory: DataDir) -> None:
    """Rename the closed draft to its final name, as the last step. A node can then start on it."""
    draft = directory.path / DRAFT_NAME
    for side in side_files(draft):  # they are empty, and belong to the draft's name
        side.unlink(missing_ok=True)
    sync(draft)
    sync(directory.path)
    rename_durably(draft, directory.kv_path)


def make_complete(store: Store) -> None:
    """Copy the draft's WAL into its file. Raises `StagingError`."""
    if not store.backend.checkpointer.truncate():
        raise StagingError(
            f"another process is reading {store.backend.path}: stop it and try again"
        )


def check_unoccupied(path: Path) -> None:
    """Raise `StagingError` for a directory with data, other than a draft or an unused store."""
    if not _is_left_by_waiting_node(path):
        _refuse_files(path)


def _is_left_by_waiting_node(path: Path) -> bool:
    """Return False while the node runs. The databases of a member are not opened."""
    with suppress(KvshimError, OSError):
        if (recorded := read_member(path)) and recorded.incarnation and not recorded.member_id:
            with closing(DataDir.open(path)) as directory:
                return _never_had_data(gather(directory))
    return False


def _never_had_data(facts: DataDirFacts) -> bool:
    has_used_log = (log := facts.log) and (log.member_id or log.term or log.last_index)
    is_member = facts.member_file.member_id or facts.certificate or has_used_log
    are_empty = all(not isinstance(each, str) and each.is_empty for each in facts.stores.values())
    return are_empty and not (is_member or facts.log_damage or facts.lost_wal)


def _clear_waiting_node(directory: DataDir) -> None:
    """Remove each WAL before its database and the JSON files last, in case of an interruption."""
    if not _never_had_data(gather(directory)):
        raise StagingError(f"{directory.path} has just received data, so nothing was changed")
    remove_own(directory.path, _OF_A_WAITING_NODE)
    for file in reversed(own_files(directory.path, STORE, LOG)):
        file.unlink()
        sync(directory.path)
    remove_own(directory.path, NOTE)


def _refuse_files(path: Path) -> None:
    try:
        files = list_files(path)
        kinds = (IMPORT_DRAFT, *(_OF_A_MEMBER if DRAFT_NAME in files.own else ()))
        spared = {path / LOCK_NAME, *own_files(path, *kinds)}
    except OSError as error:
        raise StagingError(f"cannot use {path}: {error.strerror or error}") from error
    names = [name for name in files.own if path / name not in spared] + files.conflicts
    if "member" in files.foreign:
        names.append("member")
    here = own_machine(path)
    if names and (here.pod or (here.runner is Runner.CONTAINER and os.getpid() == 1)):
        raise StagingError(f"{path} is not empty (found {names[0]})").with_advice(
            _in_container(here)
        )
    if names:
        raise StagingError(
            f"{path} is not empty: stop any node that uses it and move it away, or choose a new"
            f" data directory with --data-dir (found {names[0]})"
        )


def _in_container(here: Machine) -> list[Step]:
    """A container repeats its command at every start. Nothing proves where the data came from."""
    keep = Step(
        "remove it from any init container or startup command, and start the node",
        here.start().command,
        condition="if this command has already succeeded",
    )
    replace = [here.stop(), Step("repeat this command with --replace, which keeps the old files")]
    repeat = Step("repeat this command")
    again = [here.stop(), here.move_data_aside(), repeat]
    return [
        keep,
        *under("if the node is running, and waits without data", [here.stop(), repeat]),
        *under("if you are restoring over other data", replace),
        *under("if you are importing, and do not need the data that is there", again),
    ]


def _fill[T](draft: Path, fill: Callable[[Store], T]) -> T:
    """Fill the draft, and remove compacted rows from it."""
    store = Store(Backend.open(draft))
    try:
        result = fill(store)
        store.vacuum.request(0)
        while store.run_upkeep():
            pass
        make_complete(store)
    finally:
        store.close()
    return result


def _clear(path: Path) -> None:
    """Remove an abandoned draft. Delete its store last: it marks the other files as a draft's."""
    if exists(path / DRAFT_NAME):
        remove_own(path, *_OF_A_MEMBER)
    for file in own_files(path, IMPORT_DRAFT):
        if file.name != DRAFT_NAME:
            file.unlink()
    (path / DRAFT_NAME).unlink(missing_ok=True)
