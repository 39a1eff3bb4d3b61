"""Importing etcd's data from a snapshot, a data directory or the running server."""

import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from conformance.snapshots.content import content, fill
from conformance.snapshots.files import client, restored, save, status
from conformance.snapshots.importing import KEEP, SKIPPED, imported, run_import
from kvshim.store.exchange.load import IMPORTED_REVISION
from tests.store.exchange.support import open_store
from tests.support.certs import write_certs
from tests.support.datastore import Datastore, Kind
from tests.support.importing import ACCEPT, try_import
from tests.support.messages import says, wording


@pytest.fixture
def etcd(tmp_path: Path) -> Datastore:
    """A kvshim that is not yet started."""
    return Datastore(Kind.ETCD, tmp_path / "etcd")


@pytest.mark.ci
def test_import_and_export_keep_the_whole_history(etcd: Datastore, tmp_path: Path, seed: int):
    with etcd, client(etcd) as source:
        fill(source, seed)
        had = content(source)
        snapshot = save(etcd, tmp_path / "s.db")
    with imported(tmp_path / "kvshim", snapshot, KEEP) as store, client(store) as target:
        assert target.revision() == had.revision + 2
        has = content(target)
        again = save(store, tmp_path / "again.db")
        assert content(target).revision == has.revision + 2
    with restored(again, tmp_path / "restored") as store, client(store) as target:
        back = content(target)
    for there in (has, back):
        assert there.first_readable == had.first_readable > 1
        assert {at: there.pairs[at] for at in had.pairs} == had.pairs
        assert there.events[: len(had.events)] == had.events
        assert there.leases == had.leases
        assert {at: there.hashes[at] for at in had.hashes} == had.hashes


def test_import_raises_the_revision_and_compacts_by_default(
    etcd: Datastore, tmp_path: Path, seed: int
):
    with etcd, client(etcd) as source:
        fill(source, seed)
        revision = source.revision()
        had = source.range(b"\x00", b"\x00")
        snapshot = save(etcd, tmp_path / "s.db")
    store = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
    told = run_import(snapshot, f"--data-dir={store.data_dir}")
    with store, client(store) as target:
        raised = target.revision()
        assert raised > revision + SKIPPED
        assert says(told, wording("import.revision_raised", revision=f"{raised}…"))
        assert says(told, wording("import.revision_can_be_kept"))
        assert list(target.range(b"\x00", b"\x00").kvs) == list(had.kvs)
        with pytest.raises(grpc.RpcError, match="compacted"):
            target.range(b"k", revision=revision)
        with target.watch_stream() as stream:
            stream.create(b"k", start_revision=revision)
            assert stream.next().compact_revision == raised
        assert target.put(b"new").header.revision == raised + 1
        # etcd sees the same gap as kvshim does.
        snapshot = save(store, tmp_path / "again.db")
    with restored(snapshot, tmp_path / "restored") as store, client(store) as target:
        assert target.revision() == raised + 1
        assert list(target.range(b"\x00", b"\x00").kvs)[: len(had.kvs) - 1] == list(had.kvs)[:-1]


def test_import_of_a_store_with_a_raised_revision(etcd: Datastore, tmp_path: Path):
    """etcd's restore marks the revision by an empty version, which is no key."""
    with etcd, client(etcd) as source:
        source.put(b"a", b"1")
        source.put(b"a", b"2")
        snapshot = save(etcd, tmp_path / "s.db")
    flags = ("--bump-revision=1000", "--mark-compacted")
    raised = restored(snapshot, tmp_path / "raised", flags)
    before = imported(tmp_path / "kvshim-1", raised.data_dir, KEEP)
    with raised, client(raised) as source:
        assert source.revision() == 1003
        had = source.range(b"\x00", b"\x00")
        source.put(b"b")
    behind = imported(tmp_path / "kvshim-2", raised.data_dir, KEEP)
    with before, client(before) as target:
        assert target.revision() == 1003
        assert list(target.range(b"\x00", b"\x00").kvs) == list(had.kvs)
    with behind, client(behind) as target:
        assert target.revision() == 1004
        assert target.range(b"\x00", b"\x00").count == 2


def test_import_of_a_data_directory(etcd: Datastore, tmp_path: Path, seed: int):
    with etcd, client(etcd) as source:
        fill(source, seed, changes=40)
        had = content(source)
        said = run_import(etcd.data_dir, f"--data-dir={tmp_path / 'no'}", code=1)
        assert says(said, wording("import.etcd_runs"))
    with imported(tmp_path / "kvshim", etcd.data_dir, KEEP) as store, client(store) as target:
        has = content(target)
    assert {at: has.pairs[at] for at in had.pairs} == had.pairs
    assert {at: has.hashes[at] for at in had.hashes} == had.hashes


def test_import_refuses_a_data_directory_without_its_latest_writes(etcd: Datastore, tmp_path: Path):
    """etcd writes its store at intervals, so after a crash the log knows more."""
    etcd.flags = ["--backend-batch-interval=1h"]
    with etcd, client(etcd) as source:
        source.hash()  # commits the store
        for number in range(200):
            source.put(b"%d" % number)
        etcd.kill()
        crashed = tmp_path / "crashed"
        shutil.copytree(etcd.data_dir, crashed)
        said = run_import(crashed, f"--data-dir={tmp_path / 'kvshim'}", code=1)
        assert says(said, wording("import.etcd_unapplied", listed="…put 0, …, and … more"))
        assert says(
            said, wording("import.entries_refused", remedy="start etcd and stop it cleanly")
        )
        assert try_import(tmp_path / "lossy", crashed, "--accept-lost-entries").keys == {}
        etcd.start()
    with imported(tmp_path / "kvshim", etcd.data_dir) as store, client(store) as target:
        assert target.range(b"0", b":", count_only=True).count == 200


def test_import_of_a_file_without_a_checksum_needs_a_flag(etcd: Datastore, tmp_path: Path):
    """Nothing tells whether the file has everything that etcd had acknowledged."""
    with etcd:
        etcd.etcdctl("put", "a", "1")
    target = tmp_path / "kvshim" / "data"
    bare = etcd.data_dir / "member" / "snap" / "db"
    said = run_import(bare, f"--data-dir={target}", code=1)
    assert says(said, wording("import.no_checksum"))
    for log in (etcd.data_dir / "member" / "wal").glob("*.wal"):
        log.unlink()
    said = run_import(etcd.data_dir, f"--data-dir={target}", code=1)
    assert says(said, wording("import.etcd_log_missing"))
    assert try_import(target, bare, "--skip-hash-check").keys is None
    done = try_import(target, bare, "--skip-hash-check", ACCEPT)
    assert says(done.stdout, wording("import.keys", keys=1, versions=1))
    assert says(done.stderr, wording("import.bare_store"))


@pytest.mark.ci
def test_import_keeps_users(etcd: Datastore, tmp_path: Path):
    with etcd:
        etcd.etcdctl("user", "add", "root", "--new-user-password=the secret")
        etcd.etcdctl("user", "grant-role", "root", "root")
        etcd.etcdctl("role", "add", "readers")
        etcd.etcdctl("role", "grant-permission", "readers", "read", "k", "--prefix=true")
        etcd.etcdctl("user", "add", "ann", "--new-user-password=a secret")
        etcd.etcdctl("user", "grant-role", "ann", "readers")
        etcd.etcdctl("put", "k1", "v1")
        etcd.etcdctl("auth", "enable")
        as_root = "--user=root:the secret"
        told = etcd.etcdctl(as_root, "role", "get", "readers").stdout
        url = f"--from-endpoint={etcd.client_url}"
        nowhere = f"--data-dir={tmp_path / 'no'}"
        assert "user name is empty" in run_import(url, nowhere, code=1)
        wrong = {"ETCDCTL_PASSWORD": "wrong"}
        assert "invalid user ID" in run_import(url, nowhere, "--user=root", code=1, environ=wrong)
        store = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
        run_import(
            url,
            "--user=root",
            f"--data-dir={store.data_dir}",
            environ={"ETCDCTL_PASSWORD": "the secret"},
        )
    with store:
        assert store.etcdctl("get", "k1", check=False).returncode != 0
        assert store.etcdctl("--user=ann:a secret", "get", "k1").stdout == "k1\nv1\n"
        assert store.etcdctl("--user=ann:a secret", "put", "k1", "w", check=False).returncode != 0
        assert store.etcdctl(as_root, "role", "get", "readers").stdout == told


def test_import_from_a_server_over_mutual_tls(tmp_path: Path):
    certs = write_certs(tmp_path / "certs")
    target = tmp_path / "kvshim" / "data"
    with Datastore(Kind.ETCD, tmp_path / "etcd", tls=certs) as etcd:
        etcd.etcdctl("put", "a", "1")
        flags = [f"--from-endpoint={etcd.client_url}", f"--data-dir={target}"]
        run_import(*flags, code=1)  # nobody knows its CA
        flags.append(f"--cacert={certs.ca_cert}")
        run_import(*flags, code=1)  # and it knows no client without a certificate
        told = run_import(*flags, f"--cert={certs.client_cert}", f"--key={certs.client_key}")
    assert says(told, wording("import.keys", keys=1, versions=1))
    assert {file.name for file in target.iterdir()} == {"kv-1.db", "lock"}


def test_import_refuses_a_damaged_snapshot(etcd: Datastore, tmp_path: Path):
    with etcd, client(etcd) as source:
        for number in range(100):
            source.put(b"%d" % number, b"v" * 100)
        snapshot = save(etcd, tmp_path / "s.db")
    data = bytearray(snapshot.read_bytes())
    assert status(snapshot)["totalKey"] == 100
    data[len(data) // 2] ^= 1
    snapshot.write_bytes(data)
    said = run_import(snapshot, f"--data-dir={tmp_path / 'kvshim'}", code=1)
    assert says(said, wording("import.wrong_checksum"))
    assert not (tmp_path / "kvshim" / "kv-1.db").exists()


def test_import_gives_a_member_that_others_can_join(etcd: Datastore, tmp_path: Path):
    with etcd:
        etcd.etcdctl("put", "a", "1")
        snapshot = save(etcd, tmp_path / "s.db")
    store = imported(tmp_path / "first", snapshot)
    # Members that begin together would not all have the data.
    others = f"--initial-cluster=story={store.peer_url},m2=http://127.0.0.1:1"
    done = subprocess.run(
        [*store.command(), others], capture_output=True, text=True, timeout=30, check=False
    )
    assert done.returncode == 1
    assert says(done.stderr, wording("bootstrap.import_with_other_members"))
    with store:
        second = Datastore(Kind.KVSHIM, tmp_path / "second")
        cluster = f"story={store.peer_url},m2={second.peer_url}"
        store.etcdctl("member", "add", "m2", f"--peer-urls={second.peer_url}", "--learner")
        second.flags = (
            "--name=m2",
            f"--initial-cluster={cluster}",
            "--initial-cluster-state=existing",
        )
        with second:
            got = second.etcdctl("get", "a", "--consistency=s", check=False)
            assert got.stdout == "a\n1\n"
    for member in (store, second):
        with closing(open_store(max(member.data_dir.glob("kv-*.db")))) as data, data.read() as view:
            assert view.meta(IMPORTED_REVISION) == b"2"


def test_interrupted_import_starts_no_node(etcd: Datastore, tmp_path: Path):
    with etcd:
        etcd.etcdctl("put", "a", "1")
        snapshot = save(etcd, tmp_path / "s.db")
    store = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
    store.data_dir.mkdir(parents=True, mode=0o700)
    (store.data_dir / "lock").touch()
    (store.data_dir / "kv-import.db").write_bytes(b"half")
    done = subprocess.run(store.command(), capture_output=True, text=True, timeout=30, check=False)
    assert done.returncode == 1
    assert says(
        done.stderr, wording("data_dir.import_interrupted", "kvshim import", "kvshim restore")
    )
    run_import(snapshot, f"--data-dir={store.data_dir}")
    with store:
        assert store.etcdctl("get", "a").stdout == "a\n1\n"
        said = run_import(snapshot, f"--data-dir={store.data_dir}", code=1)
    assert says(said, wording("import.not_empty"))


def test_import_of_a_directory_restored_by_etcdutl(etcd: Datastore, tmp_path: Path):
    with etcd:
        etcd.etcdctl("put", "a", "1")
        snapshot = save(etcd, tmp_path / "s.db")
    theirs = restored(snapshot, tmp_path / "restored").data_dir
    with imported(tmp_path / "kvshim", theirs) as store:
        assert store.etcdctl("get", "a").stdout == "a\n1\n"
