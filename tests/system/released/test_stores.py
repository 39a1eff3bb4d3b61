"""This version opens the data directories, backups and PostgreSQL logs of released versions."""

import io
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.types import KeyRange
from kvshim.node.startup.storage import Storage
from kvshim.recovery.offline.recovery import replay
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.hashing import hash_kv
from kvshim.store.mvcc.integrity_check import find_damage
from raft.storage.database import LogOptions
from tests.store.exchange.support import save_snapshot
from tests.support.databases import NO_POSTGRES
from tests.support.postgres import find_programs
from tests.support.previous_versions import RELEASES
from tests.system.released.contents import CONTENT
from tests.system.released.make_stores import make_set
from tests.system.released.nodes import Version
from tests.system.released.store_sets import FOLDER, Store, assert_restored, restore, stores_in

pytestmark = [pytest.mark.long, pytest.mark.ci]

STORES = {store.name: store for store in stores_in(FOLDER)}

needs_postgres = pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)


def test_released_stores_are_all_described_and_every_release_has_some():
    archives = {path for path in FOLDER.iterdir() if path.suffix not in (".json", ".md")}
    assert archives == {store.archive for store in STORES.values()}
    sets = tuple(path.stem for path in FOLDER.glob("*.json"))
    assert [name for name, commit in RELEASES.items() if not commit.startswith(sets)] == []


def test_released_stores_hold_no_private_key_and_no_path():
    assert [found for store in STORES.values() for found in store.private_data()] == []


def test_private_key_in_a_store_is_found(tmp_path: Path):
    member, data = tarfile.TarInfo("one/pki/ca.key"), b"-----BEGIN PRIVATE KEY-----"
    member.size = len(data)
    with tarfile.open(tmp_path / "one.tar.gz", "w:gz") as archive:
        archive.addfile(member, io.BytesIO(data))
    found = Store(tmp_path / "one.tar.gz", {"kind": "members"}).private_data()
    assert found == ["one/pki/ca.key: b'PRIVATE KEY'"]


@pytest.mark.parametrize("name", [name for name in STORES if "members" in STORES[name].facts])
def test_each_released_member_has_all_data_in_its_own_files(name: str, tmp_path: Path):
    """A running member could hide a loss by taking the leader's store."""
    store = STORES[name]
    store.unpack(tmp_path)
    state = store.facts["state"]
    for member in store.facts["members"]:
        with closing(DataDir.open(tmp_path / member)) as directory:
            storage = Storage.open_files(directory, LogOptions(), BackendOptions())
            with closing(storage.store), closing(storage.log):
                assert find_damage(storage.store) == ""
                replay(storage.log, storage.store)
                assert find_damage(storage.store) == ""
                assert len(storage.members()) == len(store.facts["members"])
                with storage.store.read() as view:
                    assert view.revision == state["revision"]
                    assert view.count(KeyRange(b"", None)) == state["keys"]
                    assert hash_kv(view, view.revision).hash == state["hash_kv"]


@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[needs_postgres] if store.kind == "dump" else [])
        for name, store in STORES.items()
    ],
)
def test_released_store_is_served_whole(name: str, tmp_path: Path):
    STORES[name].check(tmp_path)


def test_oldest_released_store_is_backed_up_at_once(tmp_path: Path):
    store, backups = STORES["af1a34d-one"], tmp_path / "backups"
    store.unpack(tmp_path)
    backups.mkdir()
    with Version(tmp_path) as today:
        node = today.start_alone("one", f"--backup-to={backups}")
        today.output("backup", "now", "--data-dir=one")
        node.stop()
        assert list(backups.rglob("*.proved"))
        restored = restore(today, "restored", f"--from={backups}")
        assert_restored(restored, {key: store.facts["state"][key] for key in CONTENT})


def test_export_takes_every_key_back_to_0_2_0(tmp_path: Path):
    store = STORES["af1a34d-one"]
    store.unpack(tmp_path)
    with Version(tmp_path) as today, Version.of(RELEASES["0.2.0"], tmp_path) as old:
        today.start_alone("one").stop()
        today.output("export", "snapshot.db", "--data-dir=one")
        old.output("import", "snapshot.db", "--data-dir=old")
        assert_restored(old.start_alone("old"), {key: store.facts["state"][key] for key in CONTENT})


def test_0_8_0_imports_a_marked_snapshot(tmp_path: Path):
    save_snapshot(tmp_path / "marked.db", b"a", may_lack_writes=True)
    with Version.of(RELEASES["0.8.0"], tmp_path) as old:
        assert "keys: 1," in old.output("import", "--strict", "marked.db", "--data-dir=old")


def test_0_3_0_serves_and_backs_up_an_import_of_this_version(tmp_path: Path):
    """It ignores the source's revision in the store's metadata."""
    store, backups = STORES["af1a34d-one"], tmp_path / "backups"
    store.unpack(tmp_path)
    backups.mkdir()
    with Version(tmp_path) as today, Version.of(RELEASES["0.3.0"], tmp_path) as old:
        today.start_alone("one").stop()
        today.output("import", "--strict", "one/kv-1.db", "--data-dir=new")
        node = old.start_alone("new", f"--backup-to={backups}")
        old.output("backup", "now", "--data-dir=new")
        assert list(backups.rglob("*.proved"))
        assert_restored(node, {key: store.facts["state"][key] for key in CONTENT})


@pytest.mark.nightly(part="packages")
@pytest.mark.timeout(400)
@needs_postgres
def test_stores_made_from_the_checkout_pass_the_same_checks(tmp_path: Path):
    make_set(None, "new", tmp_path)
    stores = stores_in(tmp_path)
    assert [store.name for store in stores] == [
        "new-one",
        "new-three",
        "new-backup",
        "new-postgres",
    ]
    for store in stores:
        (tmp_path / store.name).mkdir()
        store.check(tmp_path / store.name)
