"""Import of kine's present keys, as in K3s and k8s-dqlite: from a running server, and from its
file.

Needs kine, which is built only by name: `python conformance/build.py kine`.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from conformance.snapshots.content import create, delete, update
from conformance.snapshots.files import client
from conformance.snapshots.importing import KEEP, SKIPPED, imported, run_import
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.process import serving

BUMP = f"--bump-revision={SKIPPED}"
KEYS = 1300
"""More than two pages."""

pytestmark = pytest.mark.skipif(not Kind.KINE.binary.exists(), reason="needs build/kine")


@pytest.fixture
def kine(tmp_path: Path) -> Iterator[Datastore]:
    """A kine with created, changed and deleted objects, and one that a lease will delete."""
    with Datastore(Kind.KINE, tmp_path / "kine") as store, client(store) as etcd:
        for number in range(KEYS):
            create(etcd, b"/registry/pods/%05d" % number, b"first")
        for number in range(0, KEYS, 10):
            update(etcd, b"/registry/pods/%05d" % number, b"second")
        for number in range(5, KEYS, 10):
            delete(etcd, b"/registry/pods/%05d" % number)
        create(etcd, b"/registry/events/e", b"leased", lease=etcd.grant(3600).ID)
        yield store


def stored_pairs(etcd: EtcdClient) -> dict[bytes, tuple[bytes, int, int]]:
    found = etcd.range(b"/registry/", b"/registry0")
    return {kv.key: (kv.value, kv.create_revision, kv.mod_revision) for kv in found.kvs}


@pytest.mark.ci
def test_import_from_a_running_kine(kine: Datastore, tmp_path: Path):
    with client(kine) as etcd:
        had = stored_pairs(etcd)
        revision = etcd.range(b"/registry/", b"/registry0", limit=1).header.revision
    assert len(had) == KEYS - KEYS // 10 + 2  # kine keeps /registry/health
    store = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
    told = run_import(f"--from-endpoint={kine.client_url}", f"--data-dir={store.data_dir}", BUMP)
    assert says(told, wording("import.endpoint_without_snapshot"))
    _check(store, had, revision + SKIPPED)


def test_import_from_a_kine_behind_a_unix_socket(tmp_path: Path):
    """MicroK8s has such a socket, whose name ends like a port."""
    socket = tmp_path / "kine.sock:12379"
    command = [str(Kind.KINE.binary), f"--listen-address=unix://{socket}"]
    command += [f"--endpoint=sqlite://{tmp_path}/state.db", "--metrics-bind-address=0"]
    target = f"--data-dir={tmp_path / 'kvshim'}"
    with serving(command, tmp_path / "kine.log", socket.exists, 20):
        told = run_import(f"--from-endpoint=unix://{socket}", target)
    assert says(told, wording("import.keys", keys=1, versions=1))  # kine keeps /registry/health


@pytest.mark.nightly(part="conformance")
def test_import_of_the_file_of_a_running_kine(kine: Datastore, tmp_path: Path):
    with client(kine) as etcd:
        had = stored_pairs(etcd)
        revision = etcd.range(b"/registry/", b"/registry0", limit=1).header.revision
    store = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
    told = run_import(kine.data_dir / "kine.db", f"--data-dir={store.data_dir}", BUMP)
    assert says(told, wording("import.kine_limits"))
    _check(store, had, revision + SKIPPED)


def test_import_of_the_file_of_a_stopped_kine(kine: Datastore, tmp_path: Path):
    with client(kine) as etcd:
        had = stored_pairs(etcd)
        revision = etcd.range(b"/registry/", b"/registry0", limit=1).header.revision
    kine.stop()
    with imported(tmp_path / "kvshim", kine.data_dir / "kine.db", KEEP) as store:
        pass
    _check(store, had, revision)


def test_import_refuses_a_foreign_sqlite_file(tmp_path: Path):
    file = tmp_path / "state.db"
    with closing(sqlite3.connect(file)) as database:
        database.execute("create table notes (text)")
    said = run_import(file, f"--data-dir={tmp_path / 'kvshim'}", code=1)
    assert says(said, wording("import.not_kines_file"))


def _check(store: Datastore, had: dict[bytes, tuple[bytes, int, int]], revision: int) -> None:
    with store, client(store) as etcd:
        assert stored_pairs(etcd) == had
        assert etcd.revision() == revision
        (lease,) = etcd.leases().leases
        left = etcd.time_to_live(lease.ID, keys=True)
        assert (left.grantedTTL, list(left.keys)) == (3600, [b"/registry/events/e"])
        # An API server continues from the revisions that it knows.
        update(etcd, b"/registry/pods/00000", b"third")
        assert etcd.range(b"/registry/pods/00000").kvs[0].mod_revision == revision + 1
        delete(etcd, b"/registry/pods/00001")
        etcd.compact(etcd.revision(), physical=True)
        assert len(stored_pairs(etcd)) == len(had) - 1
    store.start()
    store.stop()
