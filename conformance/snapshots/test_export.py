"""`kvshim export` makes the same file from a stopped node as a running node sends."""

import subprocess
from pathlib import Path

from conformance.snapshots.content import content, fill
from conformance.snapshots.files import client, restored, save, status
from conformance.snapshots.importing import KEEP, imported
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, without_progress, wording


def run_export(file: Path, store: Datastore) -> subprocess.CompletedProcess[str]:
    command = [str(Kind.KVSHIM.binary), "export", str(file), f"--data-dir={store.data_dir}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


def test_export_of_a_stopped_node(tmp_path: Path, seed: int):
    file = tmp_path / "offline.db"
    with Datastore(Kind.KVSHIM, tmp_path / "kvshim") as source, client(source) as etcd:
        fill(etcd, seed, changes=60)
        had = content(etcd)
        online = save(source, tmp_path / "online.db")
        running = run_export(file, source)
        assert (running.returncode, running.stdout) == (1, "")
        assert says(running.stderr, wording("data_dir.in_use"))
        assert "etcdctl snapshot save" in running.stderr
        assert not file.exists()
    done = run_export(file, source)
    assert (done.returncode, without_progress(done.stderr)) == (0, "")
    assert done.stdout == (
        wording(
            "export.done", file=file, length=file.stat().st_size - 32, revision=had.revision + 2
        )
        + "\n"
    )
    assert file.stat().st_mode & 0o777 == 0o600
    assert status(file)["totalKey"] == status(online)["totalKey"]
    with restored(file, tmp_path / "restored") as store, client(store) as etcd:
        has = content(etcd)
    assert {at: has.pairs[at] for at in had.pairs} == had.pairs
    # The file is a backup as well.
    with imported(tmp_path / "kvshim-2", file, KEEP) as store, client(store) as etcd:
        has = content(etcd)
    assert {at: has.pairs[at] for at in had.pairs} == had.pairs
    assert {at: has.hashes[at] for at in had.hashes} == had.hashes
    assert has.leases == had.leases
    again = run_export(file, source)
    assert again.returncode == 1
    assert says(again.stderr, wording("export.file_exists"))
    with source:  # the export changed nothing
        assert source.revision() == had.revision + 2


def test_export_without_data_is_refused(tmp_path: Path):
    empty = Datastore(Kind.KVSHIM, tmp_path / "kvshim")
    done = run_export(tmp_path / "s.db", empty)
    assert done.returncode == 1
    assert says(done.stderr, wording("export.no_data"))
