"""A kv.db is refused unless it belongs to the WAL beside it, after any crash and checkpoint."""

import shutil
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StartupError
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.wal_mark import renew
from kvshim.store.mvcc.store import Store
from tests.store.exchange.support import change, open_store
from tests.support.messages import says, wording


def fits(path: Path) -> bool:
    try:
        read_existing(path, BackendOptions(), lambda _: None)
    except StartupError as refusal:
        if not says(str(refusal), wording("store.wal_of_another_file")):
            raise
        return False
    return True


def copy(store: Store, target: Path) -> Path:
    """Copy both files in their present state, as a SIGKILL leaves them."""
    target.mkdir()
    for side in ("", "-wal"):
        shutil.copy(f"{store.backend.path}{side}", target)
    return target / store.backend.path.name


def test_wal_mark_accepts_every_crash_state(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db")
    for number in range(12):
        change(store, (b"key", b"%d" % number))
        assert fits(copy(store, tmp_path / f"{number}-written"))
        if number % 3:
            store.backend.checkpointer.run_once()
            assert fits(copy(store, tmp_path / f"{number}-copied"))
    store.close()


def test_wal_mark_refuses_older_database_file(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db")
    change(store, (b"key", b"1"))
    store.backend.checkpointer.truncate()
    old = copy(store, tmp_path / "old")
    for number in range(2):
        change(store, (b"key", b"%d" % number))
        store.backend.checkpointer.truncate()
    change(store, (b"key", b"last"))
    killed = copy(store, tmp_path / "killed")
    store.close()
    assert fits(killed)
    shutil.copy(old, killed)
    assert not fits(killed)


def draw_mark(store: Store) -> None:
    """Draw a mark without a synced checkpoint before it, as 0.2.0 did under load."""
    with store.backend.upkeep() as session:
        renew(session)


@pytest.mark.parametrize("earlier_wals", [0, 1, 3])
def test_wal_mark_tells_an_unsynced_file_from_an_older_copy(
    tmp_path: Path, earlier_wals: int
) -> None:
    store = open_store(tmp_path / "kv-1.db")
    store.backend.checkpointer.stop()
    older = []
    for number in range(earlier_wals):
        older.append(copy(store, tmp_path / f"older-{number}"))
        change(store, (b"key", b"%d" % number))
        store.backend.checkpointer.truncate()
    for number in range(5):
        change(store, (b"key", b"%d" % number))
        draw_mark(store)
    killed = copy(store, tmp_path / "killed")
    store.close()

    assert fits(killed)
    for file in older:
        shutil.copy(file, killed)
        assert not fits(killed)


def test_wal_mark_refuses_newer_database_file(tmp_path: Path) -> None:
    store = open_store(tmp_path / "kv-1.db")
    change(store, (b"key", b"1"))
    killed = copy(store, tmp_path / "killed")
    store.backend.checkpointer.truncate()
    change(store, (b"key", b"2"))
    store.close()
    shutil.copy(tmp_path / "kv-1.db", killed)
    assert not fits(killed)


def test_store_stays_in_wal_mode_if_a_power_cut_undid_the_switch_to_it(tmp_path: Path) -> None:
    """Otherwise it would be written without a WAL, and an old WAL could return beside it."""
    path = tmp_path / "kv-1.db"
    with closing(apsw.Connection(str(path))) as unfinished:
        unfinished.pragma("auto_vacuum", "INCREMENTAL")
    Path(f"{path}-wal").write_bytes(bytes(32))
    open_store(path).close()

    with closing(apsw.Connection(str(path))) as db:
        assert db.pragma("journal_mode") == "wal"
