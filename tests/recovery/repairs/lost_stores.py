"""Copies a store, and repairs a stopped member with that copy."""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import apsw

from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.repairs.store_install import LostStore, store_damage
from kvshim.store.apply.members import membership_of
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import remove_database
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import WriteBatch
from raft.history import Fork
from raft.storage.format import save_fork
from raft.storage.summary import summarize
from tests.system.powercut import file_operations

STORE = "kv-1.db"


def record_fork(directory: Path) -> None:
    log = summarize(directory / "raft.db")
    with closing(apsw.Connection(str(directory / "raft.db"))) as db:
        save_fork(db, log.cluster_id, Fork(7, log.commit_index, log.last_index, "a reason"))


@contextmanager
def lost_store(path: Path) -> Iterator[LostStore]:
    with closing(DataDir.open(path)) as directory:
        facts = gather(directory)
        assert facts.log is not None
        yield LostStore(directory, facts.log, facts.member_file, store_damage(facts))


def copy_of(directory: Path, change: Callable[[WriteBatch], object] = lambda _: None) -> bytes:
    path = directory.parent / "copy.db"
    path.unlink(missing_ok=True)
    with opened_store(directory / STORE) as store:
        with store.write() as batch:
            change(batch)
        store.copy(path, membership_of)
    return path.read_bytes()


def repair(lost: LostStore, copy: bytes, *, from_leader: bool = True) -> None:
    path = lost.data_dir.path / "backup-copy.tmp"
    remove_database(path)
    if lost.store_options.vfs:
        file_operations.write_file(path, copy)
    else:
        path.write_bytes(copy)
    lost.install(lost.verify(path, "member b", from_leader=from_leader))
