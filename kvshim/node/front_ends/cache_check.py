"""Decides whether a front end may start on a data directory, and changes nothing.

A cache of another log may be the last copy of its data, so it is never replaced. Used by the thread
that starts the node.
"""

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from kvshim.advice.detection import own_machine
from kvshim.base.advice import Needs, Step, under
from kvshim.base.errors import StartupError
from kvshim.base.text import shell
from kvshim.store.backend.backend import BackendOptions
from kvshim.store.backend.datadir import FIRST_GENERATION, DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.lost_wal import wal_state
from kvshim.store.backend.member_file import MEMBER_NAME, Began, MemberNote, read_member
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.own_files import PKI, own_files
from kvshim.store.backend.session import Session
from kvshim.store.mvcc.store import read_store_state
from raft.paths import exists


@dataclass(frozen=True, slots=True)
class StoreEnd:
    """The last entry and the revision of a store; by default those of an empty one."""

    index: int = 0
    term: int = 0
    revision: int = 1
    """0 for a store that cannot be read."""

    @property
    def is_empty(self) -> bool:
        return self.revision == 1


def forget_conversion(data_dir: DataDir) -> None:
    """Make data that was converted in place like any other import, which has no note."""
    note = read_member(data_dir.path)
    if note is not None and note.converted_from and note.began is Began.UNKNOWN:
        (data_dir.path / MEMBER_NAME).unlink()


def read_cache_note(data_dir: DataDir) -> MemberNote | None:
    """Read member.json. Raises `StartupError` for a Raft member's data, which is not a cache."""
    note = read_member(data_dir.path)
    of_member = note is not None and note.began is not Began.CACHE
    if of_member or exists(data_dir.raft_path) or own_files(data_dir.path, PKI):
        raise StartupError(
            f"{data_dir.path} contains the data of a Raft member, so a front end "
            "(--datastore-endpoint) cannot use it: pass an empty --data-dir"
        )
    return note


def check_cache(
    data_dir: DataDir, options: BackendOptions, log_id: int, *, begun: bool, must_exist: bool
) -> None:
    """Raise `StartupError` unless the directory matches the log in the database.

    `log_id` is 0 if there is none. A log that has not `begun` begins with this directory's store,
    which may not be empty if the log `must_exist`.
    """
    note = read_cache_note(data_dir)
    if note is None:
        state = _check_without_note(data_dir, options, begun=begun)
    elif note.cluster_id == log_id and begun:
        return
    else:
        state = _check_earlier_cache(data_dir, options, note, log_id, begun=begun)
    if must_exist and not begun and state.revision <= 1:
        raise StartupError(
            "the database contains no kvshim log, and --initial-cluster-state=existing forbids "
            "creating an empty one: check that the database and schema are correct, or restore the "
            "database"
        )


def _check_without_note(data_dir: DataDir, options: BackendOptions, *, begun: bool) -> StoreEnd:
    """Accept an empty directory, or imported data for a log that has not `begun`."""
    path = data_dir.path
    state = state_of(data_dir.generation_path(FIRST_GENERATION), options)
    was_in_cluster = bool(state.index or data_dir.generations() - {FIRST_GENERATION})
    if was_in_cluster:
        raise StartupError(
            f"{path} contains a store but no {MEMBER_NAME}, which identifies its cluster: restore "
            "that file, or move the directory elsewhere to start with an empty cache"
        )
    if begun and not state.is_empty:
        raise StartupError(
            f"{path} contains imported data, but the database already contains a cluster with "
            "different data: pass an empty --data-dir to serve that cluster, or use an empty "
            "database to serve the imported data"
        )
    return state


def _check_earlier_cache(
    data_dir: DataDir, options: BackendOptions, note: MemberNote, log_id: int, *, begun: bool
) -> StoreEnd:
    """Accept a cache that is empty, or with which this log was about to begin."""
    path, store = data_dir.path, data_dir.generation_path(note.generation)
    state = StoreEnd(revision=0)  # damaged, and perhaps the last copy
    if not has_lost_wal(data_dir, note):
        with suppress(StartupError):
            state = state_of(store, options)
    begins_this_log = note.cluster_id == log_id and state.index <= 1
    if not begins_this_log and not state.is_empty:
        raise _other_log(store, state, note.cluster_id, log_id if begun else 0)
    if note.log_move.is_done and not begun:
        raise StartupError(
            f"the database contains no kvshim log, but the member in {path} has moved its "
            "cluster's log to PostgreSQL: check that the database and schema are correct, or "
            "restore the database"
        )
    return state


def has_lost_wal(data_dir: DataDir, note: MemberNote) -> bool:
    """Is the store's WAL missing after a crash? Reading the store would create an empty one."""
    return wal_state(wal_of(data_dir.generation_path(note.generation)), note).is_lost


def _other_log(store: Path, state: StoreEnd, cached_id: int, log_id: int) -> StartupError:
    logged = f"the log of cluster {log_id:x}" if log_id else "no kvshim log"
    cached = f"{cached_id:x} at revision {state.revision}" if state.revision else f"{cached_id:x}"
    finding = (
        f"the database contains {logged}, but {store} is a cache of cluster {cached} and may be "
        "the last copy of its data"
    )
    move = own_machine(store.parent).move_data_aside()
    return StartupError(finding).with_advice(
        [
            Step("check that the database and schema are correct"),
            *new_cluster_steps(store, "if this cluster's database is lost"),
            Step(
                "restore the database",
                condition="if you prefer the database's backup",
                loses="the writes since that backup",
            ),
            *under("if this front end should serve the other database", [move]),
        ]
    )


def new_cluster_steps(store: Path, condition: str) -> list[Step]:
    """How to continue with the data of a cache."""
    options = "--accept-missing-writes", "--data-dir", "NEW"
    command = shell("kvshim", "import", store.absolute(), *options)
    machine = own_machine(store.parent)
    steps = [
        Step("import the cache into a new directory", command, machine, needs=Needs.STOPPED_NODE),
        Step(
            "start a front end with that directory and an empty database",
            loses="any writes that this cache had not received",
        ),
    ]
    return under(condition, steps)


def state_of(path: Path, options: BackendOptions) -> StoreEnd:
    """Read a store, which may be missing. Raises `StartupError`."""

    def read(session: Session) -> StoreEnd:
        return StoreEnd(*read_store_state(session, lambda view: view.revision))

    return (read_existing(path, options, read) if exists(path) else None) or StoreEnd()
