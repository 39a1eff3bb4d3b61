"""`kvshim recover` makes a new cluster of one member's data, with all entries of its log.

A crash at any step leaves the old cluster's data, or a state that the same command finishes.
"""

import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError, StartupError
from kvshim.base.types import KeyRange, LeaseID
from kvshim.cli.data.recover import run
from kvshim.node.startup.storage import Storage
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member, MemberChange
from kvshim.pki.files import Pki
from kvshim.pki.peer_identity import authorize
from kvshim.recovery.directory.recovery_plan import PLAN_NAME
from kvshim.recovery.offline import recovery
from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.members import members_of, removed_of, store_members
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.backend.last_backup import last_backup
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import REVISIONS_SKIPPED, Store
from raft.core.types import HardState
from raft.interface import ConfChange, Entry, EntryKind, Index, LogError, MemberId, Term
from raft.storage.database import LogOptions
from raft.storage.log_storage import LogStorage
from raft.types import ChangeKind
from tests.recovery.offline.steps import MODULE, STEPS, only_first_steps
from tests.support.messages import pattern, says, wording

pytestmark = pytest.mark.long

OLD_CLUSTER, OWN, OTHERS = 0xC1, 0xA1, (0xA2, 0xA3)
COMMITTED, LAST = 30, 40
TERM = Term(3)
ALL = KeyRange(b"", None)

KILLED = """
import os, signal, sys
from unittest.mock import patch
from kvshim.cli.data.recover import run

def kill(*_):
    os.kill(os.getpid(), signal.SIGKILL)

with patch(sys.argv.pop(1), kill):
    sys.exit(run(sys.argv[1:]))
"""
AFTER_THE_STEPS = "kvshim.cli.data.recover.name_losses"

KILLED_AT_FILE_CALL = """
import os, signal, sys

left = int(sys.argv.pop(1))
ours = ("os.rename", "os.remove", "os.mkdir", "shutil.copyfile", "open")

def hook(event, arguments):
    global left
    if event in ours and (event != "open" or "data" in str(arguments[0])):
        left -= 1
        if left == 0:
            os.kill(os.getpid(), signal.SIGKILL)

from kvshim.cli.data.recover import run
sys.addaudithook(hook)
sys.exit(run(sys.argv[1:]))
"""


def command(index: int) -> Command:
    """A put; the last command raises the alarm of a member that will be lost."""
    if index == LAST:
        raised = rpc_pb2.AlarmRequest(
            action=rpc_pb2.AlarmRequest.ACTIVATE, memberID=OTHERS[0], alarm=rpc_pb2.NOSPACE
        )
        return Command(id=index, alarm=raised)
    request = rpc_pb2.PutRequest(key=b"key%d" % index, value=b"value")
    return Command(id=index, put=request)


def make_member(path: Path, *, applied: int = 20, learner: bool = False) -> None:
    """One of three, killed: its store is behind what it knows to be committed, and that behind the
    end of its log."""
    directory = DataDir.open(path)
    log = LogStorage.open(directory.raft_path)
    log.bootstrap(OLD_CLUSTER, OWN, compacted_index=Index(1), compacted_term=Term(1), term=Term(1))
    entries = [Entry(Index(i), TERM, command(i).SerializeToString()) for i in range(2, LAST + 1)]
    log.append(entries, hard_state=HardState(TERM, MemberId(0), Index(COMMITTED)))
    log.save_hard_state(HardState(TERM, MemberId(0), Index(COMMITTED)))
    store = Store(Backend.open(directory.kv_path))
    with store.write() as batch:
        members = [
            Member(id=OWN, name="own", peer_urls=["https://127.0.0.1:9"], learner=learner),
            *(Member(id=other, name=f"{other:x}") for other in OTHERS),
        ]
        store_members(batch, members)
        batch.lease_put(LeaseRecord(LeaseID(7), 100, 0))
        batch.set_applied(1, 1)
    machine = ApplyMachine(store, offline_hooks(_fail))
    machine.start()
    machine.apply(entries[: applied - 1])
    machine.stop()
    assert store.applied_index == applied
    store.close()
    log.close()
    directory.close()


def _fail(error: BaseException) -> None:
    raise error


class Recovered:
    """The contents of a data directory."""

    def __init__(self, path: Path) -> None:
        log = LogStorage.open(path / "raft.db")
        self.cluster_id, self.member_id = log.cluster_id, log.member_id
        self.log = (int(log.first_index), int(log.last_index), int(log.hard_state.commit))
        self.term = log.hard_state.term
        store = Store(Backend.open(path / f"kv-{log.generation}.db"))
        self.revision, self.compact_revision = store.revision, store.compact_revision
        self.applied = (store.applied_index, store.applied_term)
        with store.read() as view:
            self.keys = {kv.key: kv.mod_revision for kv in view.select(ALL)}
            self.members = members_of(view)
            self.removed = removed_of(view)
            self.leases = [lease.id for lease in view.leases()]
            self.alarms = view.alarms()
        store.close()
        log.close()


def start(path: Path) -> None:
    """Open the data as a start does."""
    directory = DataDir.open(path)
    try:
        storage = Storage.open_files(directory, LogOptions(), BackendOptions())
        storage.store.close()
        storage.log.close()
    finally:
        directory.close()


def recover(path: Path, *arguments: str) -> int:
    return run(["--from-this-node", "--yes", "--data-dir", str(path), *arguments])


def assert_recovered(path: Path) -> Recovered:
    found = Recovered(path)
    assert found.cluster_id not in (0, OLD_CLUSTER)
    assert found.member_id == OWN
    assert [(m.id, m.name, m.learner) for m in found.members] == [(OWN, "own", False)]
    assert found.removed == set(OTHERS)
    assert set(found.keys) == {b"key%d" % index for index in range(2, LAST)}
    assert found.keys[b"key2"] == 2  # objects keep their revisions
    assert found.revision == found.compact_revision > LAST + REVISIONS_SKIPPED
    assert found.log == (LAST + 1, LAST, LAST)
    assert found.applied == (LAST, TERM)
    assert found.term > TERM
    assert (found.leases, found.alarms) == ([7], [])
    assert not (path / PLAN_NAME).exists()
    assert len(list(path.glob("kv-*.db"))) == 1
    start(path)
    return found


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "data"


@pytest.mark.ci
@pytest.mark.tiny_limits
def test_recovery_applies_all_of_the_log(path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    make_member(path)
    assert recover(path) == 0
    assert_recovered(path)
    told = " ".join(capsys.readouterr().out.split())
    assert says(told, wording("recover.log_summary", last_index=LAST, last_term=f"{TERM}…"))
    assert says(
        told,
        wording("recover.store_summary", applied_index=20, revision=20, committed_index=COMMITTED),
    )
    assert says(told, wording("recover.uncommitted_kept", count=LAST - COMMITTED))
    assert all(f"{other:x}" in told for other in OTHERS)

    assert recover(path) == 0
    assert says(capsys.readouterr().out, wording("recover.nothing_to_do"))
    assert_recovered(path)


@pytest.mark.ci
def test_recovery_does_not_commit_a_store_that_lacks_entries(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_member(path)
    before = Recovered(path)
    refusal = wording("recover.new_store_incomplete", applied_index=20, last_index=LAST)
    with monkeypatch.context() as patch:
        patch.setattr(recovery, "replay", lambda log, store: None)
        with pytest.raises(KvshimError, match=pattern(refusal)):
            recover(path)
    assert vars(Recovered(path)) == vars(before)
    start(path)

    assert recover(path) == 0
    assert_recovered(path)


def test_new_backup_directories_survive_a_power_cut(
    path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_member(path)
    (disk := tmp_path / "disk").mkdir()
    synced: list[Path] = []
    monkeypatch.setattr(recovery, "sync", synced.append)
    recover(path, "--backup-dir", str(disk / "new" / "kept"))
    assert {disk, disk / "new"} <= set(synced)


def test_recovery_backup_is_the_old_data(path: Path, tmp_path: Path) -> None:
    make_member(path)
    recover(path, "--backup-dir", str(tmp_path / "kept"))
    (backup,) = (tmp_path / "kept").iterdir()
    record = last_backup(path)
    assert record is not None
    assert (record.kind, record.path, record.revision) == ("recover", str(backup), 20)
    found = Recovered(backup)
    assert (found.cluster_id, found.log) == (OLD_CLUSTER, (2, LAST, COMMITTED))
    assert (found.applied[0], len(found.members)) == (20, 3)
    assert all(file.stat().st_mode & 0o077 == 0 for file in (backup, *backup.iterdir()))
    # Put back, it is the old member again.
    assert recover(backup) == 0
    assert_recovered(backup)


def test_recovery_changes_nothing_outside_its_listed_steps(path: Path) -> None:
    """So the tests that interrupt it miss no step."""
    make_member(path)
    before = Recovered(path)
    names = sorted(path.iterdir())
    with only_first_steps(0):
        assert recover(path) == 0
    assert (vars(Recovered(path)), sorted(path.iterdir())) == (vars(before), names)


@pytest.mark.parametrize("step", range(len(STEPS) + 1))
def test_recovery_killed_at_any_step_can_be_finished(path: Path, step: int) -> None:
    make_member(path)
    Pki.of(path).found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    killed = kill_before(step, path)
    assert killed == -signal.SIGKILL
    now = LogStorage.open(path / "raft.db")
    cluster_id = now.cluster_id
    now.close()
    turned = step > STEPS.index("commit")
    assert (cluster_id != OLD_CLUSTER) is turned
    if turned and step < len(STEPS):
        with pytest.raises(
            StartupError, match=pattern(wording("data_dir.recovery_interrupted"))
        ) as refusal:
            start(path)
        assert run(shlex.split(str(refusal.value).partition("kvshim recover")[2])) == 0
    else:
        assert recover(path) == 0
    found = assert_recovered(path)
    certificate = Pki.of(path).certificate()
    assert authorize(certificate, found.cluster_id, OWN) is None
    assert authorize(certificate, OLD_CLUSTER, OWN) is not None


@pytest.mark.parametrize("step", range(4))
def test_recovery_cut_short_before_its_turn_changes_nothing(path: Path, step: int) -> None:
    make_member(path)
    for _ in range(2):
        kill_before(step, path)
    start(path)
    found = Recovered(path)
    assert (found.cluster_id, found.log, found.revision) == (
        OLD_CLUSTER,
        (2, LAST, COMMITTED),
        20,
    )
    assert len(found.members) == 3
    assert not (path / PLAN_NAME).exists()


def kill_before(step: int, path: Path, *more: str) -> int:
    arguments = ("--from-this-node", "--yes", "--data-dir", str(path), *more)
    target = f"{MODULE}.{STEPS[step]}" if step < len(STEPS) else AFTER_THE_STEPS
    command = [sys.executable, "-c", KILLED, target, *arguments]
    return subprocess.run(command, timeout=60, check=False, capture_output=True).returncode


def test_recovered_standby_becomes_a_voter_with_a_new_ca(path: Path) -> None:
    make_member(path, learner=True)
    pki = Pki.of(path)
    pki.found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    old_ca = pki.ca_certificate()
    pki.ca_key_file.unlink()
    recover(path)
    found = assert_recovered(path)
    assert pki.ca_certificate() != old_ca
    assert pki.authority() is not None
    assert authorize(pki.certificate(), found.cluster_id, OWN) is None


def test_recovered_voter_keeps_its_ca(path: Path) -> None:
    make_member(path)
    pki = Pki.of(path)
    pki.found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    old_ca = pki.ca_certificate()
    recover(path)
    assert pki.ca_certificate() == old_ca


def test_recovery_makes_a_new_ca_on_request_also_after_a_crash(path: Path) -> None:
    make_member(path)
    pki = Pki.of(path)
    pki.found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    old_ca = pki.ca_certificate()
    assert kill_before(STEPS.index("renew_certificate"), path, "--new-ca") == -signal.SIGKILL
    assert recover(path) == 0
    found = assert_recovered(path)
    assert pki.ca_certificate() != old_ca
    assert authorize(pki.certificate(), found.cluster_id, OWN) is None
    assert (path / f"pki.{OLD_CLUSTER:x}" / "ca.key").exists()


def test_recovery_cut_short_while_it_replaces_the_ca_can_be_finished(path: Path) -> None:
    make_member(path)
    pki = Pki.of(path)
    pki.found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    kill_before(STEPS.index("renew_certificate"), path, "--new-ca")
    log = LogStorage.open(path / "raft.db")
    Pki(path / "pki.new").found(log.cluster_id, OWN, [], 1_700_000_000.0)
    log.close()
    pki.folder.rename(path / f"pki.{OLD_CLUSTER:x}")
    assert recover(path) == 0
    found = assert_recovered(path)
    assert authorize(pki.certificate(), found.cluster_id, OWN) is None


def refusals() -> Sequence[tuple[list[str], str]]:
    return [
        (["--yes"], wording("recover.flag_missing", "kvshim recover --from-this-node")),
        (
            ["--from-this-node"],
            wording("recover.no_terminal", "--yes", outcome=wording("recover.declined")),
        ),
    ]


@pytest.mark.parametrize(("arguments", "sentence"), refusals())
def test_recover_command_does_nothing_without_a_confirmation(
    path: Path, arguments: list[str], sentence: str
) -> None:
    make_member(path)
    with pytest.raises(KvshimError, match=pattern(sentence)):
        run([*arguments, "--data-dir", str(path)])
    assert Recovered(path).cluster_id == OLD_CLUSTER
    assert not (path / "backups").exists()
    assert list(path.glob("kv-*.db")) == [path / "kv-1.db"]


def test_recover_command_accepts_only_yes(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    make_member(path)
    main, terminal = os.openpty()
    with os.fdopen(terminal) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        os.write(main, b"y\n")
        with pytest.raises(KvshimError, match=pattern(wording("recover.declined"))):
            run(["--from-this-node", "--data-dir", str(path)])
        assert Recovered(path).cluster_id == OLD_CLUSTER
        os.write(main, b"yes\n")
        run(["--from-this-node", "--data-dir", str(path)])
    os.close(main)
    assert_recovered(path)


def test_recover_command_refuses_missing_data_and_data_in_use(path: Path, tmp_path: Path) -> None:
    make_member(path)
    held = DataDir.open(path)
    with pytest.raises(KvshimError, match=pattern(wording("data_dir.in_use"))) as refused:
        recover(path)
    assert says(str(refused.value), wording("recover.node_runs"))
    held.close()
    with pytest.raises(KvshimError, match=pattern(wording("export.no_data"))):
        recover(tmp_path / "nowhere")
    assert not (tmp_path / "nowhere").exists()


def test_recovery_refuses_a_damaged_log_and_leaves_it(path: Path) -> None:
    make_member(path)
    raft = path / "raft.db"
    content = raft.read_bytes()
    at = content.index(b"key35")
    raft.write_bytes(content[:at] + b"KEY35" + content[at + 5 :])
    with pytest.raises(KvshimError, match=pattern(wording("raft_log.entry_checksum"))):
        recover(path)
    with pytest.raises(LogError):
        LogStorage.open(raft)
    assert not (path / "backups").exists()


@pytest.mark.parametrize("skips", [True, False])
def test_recovery_reuses_no_revision(
    path: Path, monkeypatch: pytest.MonkeyPatch, *, skips: bool
) -> None:
    """The lost majority acknowledged 25 writes more than this member ever heard of; without the
    margin, which is planted here as a bug, their revisions would come again with other content."""
    make_member(path)
    seen_by_clients = set(range(2, LAST + 25))
    if not skips:
        monkeypatch.setattr(recovery, "first_revision", lambda known, _: known)
    recover(path)
    log = LogStorage.open(path / "raft.db")
    store = Store(Backend.open(path / f"kv-{log.generation}.db"))
    machine = ApplyMachine(store, offline_hooks(_fail))
    machine.start()
    writes = [Entry(Index(i), Term(9), command(i - 30).SerializeToString()) for i in range(41, 60)]
    machine.apply(writes)
    machine.stop()
    with store.read() as view:
        given = {kv.mod_revision for kv in view.select(ALL) if kv.version > 1}
    store.close()
    log.close()
    assert len(given) == len(writes)
    assert bool(given & seen_by_clients) is not skips


def test_full_disk_is_told_of_backup_dir_only_if_that_would_help(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_member(path)
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(0, 1 << 30))
    with pytest.raises(KvshimError, match="--backup-dir"):
        recover(path)
    with pytest.raises(KvshimError, match=r"free up space$"):
        recover(path, "--backup-dir", "/proc/another-disk")


def test_recovery_does_not_begin_without_disk_space(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make_member(path)
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(0, 1 << 30))
    with pytest.raises(KvshimError, match=pattern(wording("store.no_space_for_copy"))):
        recover(path)
    assert Recovered(path).cluster_id == OLD_CLUSTER
    assert not (path / "backups").exists()


def test_recovery_that_cannot_apply_the_log_changes_nothing(path: Path) -> None:
    make_member(path)
    log = LogStorage.open(path / "raft.db")
    gone = ConfChange(ChangeKind.REMOVE, MemberId(OWN), MemberChange(id=1).SerializeToString())
    kind = EntryKind.CONF_CHANGE
    log.append([Entry(Index(LAST + 1), TERM, gone.encode(), kind)])
    log.close()
    with pytest.raises(KvshimError, match=pattern(wording("recover.member_removed"))):
        recover(path)
    found = Recovered(path)
    assert (found.cluster_id, found.applied[0], len(found.members)) == (OLD_CLUSTER, 20, 3)
    assert list(path.glob("kv-*.db")) == [path / "kv-1.db"]


def test_recover_command_killed_at_any_file_call_can_be_finished(path: Path) -> None:
    """Kill each run a little later than the last, until one finishes."""
    make_member(path)
    Pki.of(path).found(OLD_CLUSTER, OWN, [], 1_700_000_000.0)
    arguments = ("--from-this-node", "--yes", "--data-dir", str(path))
    kills = 0
    arguments = (*arguments, "--new-ca")
    for calls in range(1, 400, 4):
        command = [sys.executable, "-c", KILLED_AT_FILE_CALL, str(calls), *arguments]
        done = subprocess.run(command, timeout=60, check=False, capture_output=True)
        if done.returncode == 0:
            break
        assert done.returncode == -signal.SIGKILL, done.stderr
        kills += 1
    assert kills >= 5
    assert_recovered(path)
    assert not list(path.glob("backups/*.unfinished"))


@pytest.mark.parametrize("has_key", [True, False])
def test_plan_says_when_it_makes_a_new_ca(
    path: Path, capsys: pytest.CaptureFixture[str], *, has_key: bool
) -> None:
    make_member(path)
    pki = Pki.of(path)
    pki.found(OLD_CLUSTER, OWN, ["127.0.0.1"], time.time())
    if not has_key:
        pki.ca_key_file.unlink()
    with pytest.raises(
        KvshimError,
        match=pattern(wording("recover.no_terminal", outcome=wording("recover.declined"))),
    ):
        run(["--from-this-node", "--data-dir", str(path)])
    assert says(capsys.readouterr().out, wording("recover.new_ca")) != has_key


def test_recover_command_shows_how_far_the_data_goes(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    make_member(path)
    assert run(["--data-dir", str(path)]) == 0
    told = " ".join(capsys.readouterr().out.split())
    assert says(told, wording("recover.log_summary", last_index=LAST, last_term=f"{TERM}…"))
    assert says(told, wording("recover.dry_run_compare"))
    assert "kvshim recover --from-this-node" in told
    assert Recovered(path).cluster_id == OLD_CLUSTER
    assert not (path / "backups").exists()

    turn = STEPS.index("commit")
    kill_before(turn + 1, path)
    assert run(["--data-dir", str(path)]) == 0
    assert says(
        capsys.readouterr().out,
        wording(
            "recover.interrupted", command=f"kvshim recover --from-this-node --data-dir {path}"
        ),
    )
    assert (path / PLAN_NAME).exists()
    assert recover(path) == 0
    assert_recovered(path)
