"""A new data directory is complete or absent, and existing files are never touched."""

from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.base.types import LeaseID
from kvshim.node.startup.founding import own_incarnation
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.directory.start_check import DataDirContents, check_start
from kvshim.recovery.offline.import_staging import DRAFT_NAME, StagingError, make_data
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import change_member
from kvshim.store.exchange.load import summary
from kvshim.store.mvcc.store import Store
from tests.store.exchange.support import change
from tests.support.messages import pattern, wording


def fill(store: Store, room: Path) -> str:
    room.write_bytes(b"a snapshot that was fetched")
    with store.write() as batch:
        txn = batch.begin()
        txn.put(b"a", b"1", LeaseID(0))
        txn.finish()
        batch.skip(1000)
    return "filled"


def found(path: Path) -> DataDirContents:
    """Check the directory as a start does."""
    directory = DataDir.open(path)
    try:
        return check_start(gather(directory))
    finally:
        directory.close()


def names(path: Path) -> set[str]:
    return {entry.name for entry in path.iterdir()}


def test_import_leaves_one_complete_file(tmp_path: Path):
    path = tmp_path / "new" / "data"
    assert make_data(path, fill) == "filled"
    assert names(path) == {"lock", "kv-1.db"}
    assert path.stat().st_mode & 0o777 == 0o700
    store = Store(Backend.open(path / "kv-1.db"))
    with store.read() as view:
        assert (view.revision, view.compact_revision) == (1002, 1002)
        assert view.get(b"a") is not None
    store.close()


@pytest.mark.tiny_limits
def test_import_leaves_no_compacted_version_in_the_file(tmp_path: Path):
    def overwrite(store: Store, room: Path) -> str:
        for number in range(20):
            change(store, (b"a", b"old %d" % number))
        return fill(store, room)

    make_data(tmp_path / "data", overwrite)
    with closing(Store(Backend.open(tmp_path / "data" / "kv-1.db"))) as store:
        assert summary(store).versions == 1


def test_failed_import_leaves_no_data_and_can_be_repeated(tmp_path: Path):
    def fail(store: Store, room: Path) -> None:
        fill(store, room)
        raise StagingError("the source is gone")

    with pytest.raises(StagingError, match="the source is gone"):
        make_data(tmp_path / "new", fail)
    assert not (tmp_path / "new").exists()
    with pytest.raises(StagingError, match="the source is gone"):
        make_data(tmp_path, fail)
    assert names(tmp_path) == {"lock"}
    make_data(tmp_path, fill)
    assert names(tmp_path) == {"lock", "kv-1.db"}


def test_import_removes_what_a_crash_left(tmp_path: Path):
    for name in (DRAFT_NAME, f"{DRAFT_NAME}-wal", "kv-import-source.db"):
        (tmp_path / name).write_bytes(b"half")
    (tmp_path / "lock").touch()
    with pytest.raises(StartupError, match=pattern(wording("data_dir.import_interrupted"))):
        found(tmp_path)
    make_data(tmp_path, fill)
    assert names(tmp_path) == {"lock", "kv-1.db"}
    assert found(tmp_path) is DataDirContents.IMPORTED


@pytest.mark.parametrize("name", [f"{DRAFT_NAME}.packed", "kv-import-source.db"])
def test_node_does_not_start_on_a_fetched_source(tmp_path: Path, name: str):
    (tmp_path / "lock").touch()
    (tmp_path / name).write_bytes(b"half")
    with pytest.raises(StartupError, match=pattern(wording("data_dir.import_interrupted"))):
        found(tmp_path)


@pytest.mark.parametrize("name", ["kv-1.db", "raft.db", "member"])
def test_import_refuses_a_directory_that_is_not_empty(tmp_path: Path, name: str):
    (tmp_path / name).write_bytes(b"precious")
    with pytest.raises(StagingError, match=pattern(wording("import.not_empty"))):
        make_data(tmp_path, fill)
    assert names(tmp_path) == {name}
    assert (tmp_path / name).read_bytes() == b"precious"


def test_import_accepts_a_file_system_with_lost_and_found(tmp_path: Path):
    (tmp_path / "lost+found").mkdir()
    make_data(tmp_path, fill)
    assert names(tmp_path) == {"lock", "kv-1.db", "lost+found"}


@pytest.fixture
def waited(tmp_path: Path) -> Path:
    """The directory of a node that has waited for a cluster."""
    with closing(DataDir.open(tmp_path)) as directory:
        Store(Backend.open(directory.kv_path)).close()
        own_incarnation(tmp_path)
    return tmp_path


def test_import_replaces_the_empty_store_of_a_node_that_has_only_waited(waited: Path):
    with closing(DataDir.open(waited)), pytest.raises(StagingError):
        make_data(waited, fill)
    make_data(waited, fill)
    assert found(waited) is DataDirContents.IMPORTED


@pytest.mark.parametrize("has", ["keys", "identity", "kv-1.db", "raft.db"])
def test_import_keeps_a_waiting_node_that_may_have_had_data(waited: Path, has: str):
    if has == "keys":
        with closing(Store(Backend.open(waited / "kv-1.db"))) as store:
            fill(store, waited / "source")
    elif has == "identity":
        change_member(waited, lambda note: replace(note, member_id=1))
    else:
        (waited / has).write_bytes(b"damaged" * 1000)
    before = {file: file.read_bytes() for file in waited.glob("*.db")}
    with pytest.raises(StagingError):
        make_data(waited, fill)
    assert before == {file: file.read_bytes() for file in waited.glob("*.db")}
