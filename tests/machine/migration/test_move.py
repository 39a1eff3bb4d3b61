"""What a move decides by files. conformance/distributions runs it under a real API server."""

import re
import sqlite3
import subprocess
from contextlib import closing

import apsw
import pytest

from kvshim.base.advice import printed
from kvshim.base.errors import KvshimError
from kvshim.base.progress import no_progress
from kvshim.cli.sudo import with_sudo
from kvshim.machine.facts.service_settings import holds_unserved_import
from kvshim.machine.facts.state import STATE_FLAG, HostState
from kvshim.machine.kubernetes.detection import find_distribution
from kvshim.machine.kubernetes.sources import StoreFiles
from kvshim.machine.migration import preflight
from kvshim.machine.migration.move import flags_for_import, own_clusters
from kvshim.machine.migration.plan_text import way_back_lines
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from kvshim.store.backend.session import storage_error
from tests.machine.facts.made_up import CLUSTER, ON_SQLITE, MadeUpHost
from tests.machine.migration.made_up import installed
from tests.support.distributions import k3s_files, microk8s_files
from tests.support.messages import says, wording


@pytest.fixture
def machine(tmp_path, monkeypatch):
    monkeypatch.setattr(preflight, "service_variables", dict)
    machine = MadeUpHost.below(tmp_path, monkeypatch)
    machine.write(ON_SQLITE)
    return machine


def import_into(machine, value=b"value"):
    with closing(sqlite3.connect(file := machine.root / "kine.db")) as db, db:
        columns = "name, created, deleted, create_revision, prev_revision, lease, value"
        db.execute(f"CREATE TABLE kine (id INTEGER PRIMARY KEY, {columns})")
        db.execute("INSERT INTO kine VALUES (5, '/registry/a', 1, 0, 0, 0, 0, ?)", (value,))
    return StoreFiles(file).load(machine.data_dir, ImportOptions(ImportChecks.TRIAL))


def switch(root, before=""):
    script = "\n".join([before, *find_distribution(root).procedure().switch])
    return subprocess.run(["bash", "-ec", script], check=False).returncode


def test_import_counts_only_after_the_switch(machine):
    import_into(machine)
    assert machine.read().state is HostState.OTHER_STORE
    switch(machine.root)
    assert (machine.read().state, machine.read().begins_cluster) == (HostState.UNSERVED, True)

    machine.add_data(Began.IMPORTED)  # Ctrl-C has removed the service's settings again
    assert (machine.read().state, machine.read().begins_cluster) == (HostState.UNSERVED, True)
    machine.saved[STATE_FLAG] = "existing"
    assert (machine.read().state, machine.read().begins_cluster) == (HostState.NODE, False)


def test_switch_without_an_import_starts_no_cluster(machine):
    switch(machine.root)
    assert machine.read().state is HostState.DATA_LOST


@pytest.mark.parametrize("lost", ["", "raft.db"])
def test_only_an_import_that_no_node_has_served_may_be_set_aside(machine, lost):
    found = find_distribution(machine.root)
    import_into(machine)
    preflight.refuse_other_kvshim(found, machine.data_dir, spares_import=True)

    machine.add_data(Began.IMPORTED)
    if lost:
        (machine.data_dir / lost).unlink()
    assert not holds_unserved_import(machine.data_dir)
    with pytest.raises(KvshimError, match=str(machine.data_dir)):
        preflight.refuse_other_kvshim(found, machine.data_dir, spares_import=True)


def test_refusal_sets_all_of_an_unused_kvshim_aside_under_sudo(machine, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "admin")
    monkeypatch.setattr(preflight, "VARIABLES", machine.root / "etc/default/kvshim")
    found = find_distribution(machine.root)
    machine.add_data(Began.IMPORTED)
    found.certificates.mkdir(parents=True)
    with pytest.raises(KvshimError) as refusal:
        preflight.refuse_other_kvshim(found, machine.data_dir, spares_import=True)

    shown = "".join(map(with_sudo, printed(refusal.value.steps)))
    stop, move = re.findall("`sudo (.*?)`", shown)
    subprocess.run(move, shell=True, check=True)

    assert stop.startswith("systemctl disable")
    assert not machine.data_dir.exists()
    assert not found.certificates.exists()


@pytest.mark.parametrize("files", [k3s_files(), microk8s_files()], ids=["k3s", "microk8s"])
def test_settings_change_only_by_one_rename_between_two_syncs(tmp_path, files):
    before = {path: path.read_text() for path in installed(tmp_path, files).files}
    assert switch(tmp_path, "mv() { false; }")
    assert {path: path.read_text() for path in find_distribution(tmp_path).files} == before

    log = tmp_path / "calls"
    spies = (
        f'{name}() {{ echo {name} >> {log}; command {name} "$@"; }}' for name in ("mv", "sync")
    )
    assert not switch(tmp_path, "\n".join(spies))
    assert log.read_text().split() == ["sync", "mv", "sync"]

    found = find_distribution(tmp_path)
    assert found.awaits_certificate
    subprocess.run(["bash", "-ec", "\n".join(found.move_commands().switch_back)], check=True)
    assert {path: path.read_text() for path in find_distribution(tmp_path).files} == before


@pytest.mark.parametrize("size", [1_000_000, 1_800_000])
def test_large_value_raises_the_limit_of_requests(machine, size):
    notes = import_into(machine, bytes(size)).notes
    limit = int(flags_for_import(machine.data_dir).get("max-request-bytes", 1_572_864))
    assert size < limit
    assert any(f"--max-request-bytes={limit}" in note for note in notes) is (size > 1_572_864)


def test_own_backups_are_those_of_abandoned_attempts(machine):
    for number, suffix in enumerate((".abandoned", ".abandoned.~1~", ".abandoned-a1b2", ".old")):
        (folder := machine.data_dir.with_name(f"kvshim{suffix}")).mkdir()
        write_member(folder, MemberNote(CLUSTER + number))
    assert own_clusters(machine.data_dir) == {CLUSTER, CLUSTER + 1, CLUSTER + 2}


def test_saved_way_back_says_that_it_needs_root(machine):
    found = find_distribution(machine.root)
    lines = way_back_lines(found, found.procedure(), [], servers=1)
    assert says(" ".join(lines), wording("migrate.way_back_as_root"))


def test_token_to_keep_is_in_the_data_directory_of_k3s(tmp_path):
    found = installed(tmp_path, k3s_files("--data-dir=/srv/k3s"))
    assert "/srv/k3s/server/token" in found.to_keep


def test_trial_on_a_full_disk_names_its_directory(machine, monkeypatch):
    def fill(*_):
        raise storage_error(apsw.FullError())

    monkeypatch.setattr(StoreFiles, "load", fill)
    found = find_distribution(machine.root)
    with pytest.raises(KvshimError, match="TMPDIR"):
        preflight.try_import(found, found.procedure(), no_progress)
