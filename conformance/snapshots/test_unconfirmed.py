"""etcd ignores the mark of a snapshot that no quorum has confirmed, and carries it along."""

import pytest

from conformance.snapshots.files import restored, save, status
from conformance.snapshots.in_place import keys_of, restore_into, served
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.etcd_dir import unconfirmed_revision
from tests.store.exchange.support import save_snapshot
from tests.support.datastore import Datastore, Kind, start_together
from tests.support.importing import try_import
from tests.support.messages import says, wording
from tests.support.waiting import wait_until

UNCONFIRMED = wording("import.snapshot_unconfirmed", revision=2)


@pytest.fixture
def marked(tmp_path):
    return save_snapshot(tmp_path / "marked.db", b"saved", may_lack_writes=True)


@pytest.mark.parametrize("flags", [[], ["--command-timeout=4s"]], ids=["no deadline", "deadline"])
def test_etcdctl_saves_a_marked_snapshot_without_a_quorum(tmp_path, flags):
    alone, lost = nodes = [Datastore(Kind.KVSHIM, tmp_path / name, name=name) for name in "ab"]
    for each in nodes:
        each.flags = ["--initial-cluster=" + ",".join(f"{n.name}={n.peer_url}" for n in nodes)]
    start_together(nodes)
    try:
        wait_until(lambda: not alone.etcdctl("put", "saved", "1", check=False).returncode, 60)
        confirmed = save(alone, tmp_path / "confirmed.db")
        lost.kill()
        snapshot = save(alone, tmp_path / "s.db", *flags)
    finally:
        for each in nodes:
            each.kill()
    assert try_import(tmp_path / "whole", confirmed).keys == {b"saved": b"1"}
    done = try_import(tmp_path / "new", snapshot)
    assert done.keys is None
    assert says(done.stderr, wording("import.snapshot_unconfirmed"))
    with restored(snapshot, tmp_path / "etcd") as etcd:
        assert keys_of(etcd) == ["saved"]


def test_mark_that_etcd_carries_along_ends_with_the_next_write(marked, tmp_path):
    assert status(marked)["revision"] == 2
    with restored(marked, tmp_path / "etcd") as etcd:
        assert keys_of(etcd) == ["saved"]
        unchanged = save(etcd, tmp_path / "unchanged.db")
        etcd.etcdctl("put", "later", "1")
        later = save(etcd, tmp_path / "later.db")
    assert says(try_import(tmp_path / "refused", unchanged).stderr, UNCONFIRMED)

    with BboltFile.open(later) as file:
        assert unconfirmed_revision(file) == 2
    for number, source in enumerate((later, etcd.data_dir)):
        done = try_import(tmp_path / str(number), source)
        assert (done.stderr, set(done.keys)) == ("", {b"saved", b"later"})


def test_start_converts_a_marked_snapshot_that_a_command_refuses(marked, tmp_path):
    node = Datastore(Kind.KVSHIM, tmp_path / "node")
    node.directory.mkdir(exist_ok=True)
    restore_into(node.data_dir, marked)
    done = try_import(tmp_path / "new", node.data_dir)
    assert done.keys is None
    assert says(done.stderr, UNCONFIRMED)

    assert served(node) == ["saved"]
    assert says(node.log.read_text(), UNCONFIRMED)
