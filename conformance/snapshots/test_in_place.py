"""One node whose data directory holds etcd's folder: restored by etcdutl, or written by etcd."""

import os
import shutil
import time
from dataclasses import replace

import pytest

from conformance.snapshots.files import save
from conformance.snapshots.importing import run_import
from conformance.snapshots.in_place import keys_of, refused, restore_into, served
from kvshim.admin.status import Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.store.backend.member_file import change_member
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until

NIGHTLY = pytest.mark.nightly(part="conformance")


@pytest.fixture
def node(tmp_path):
    return Datastore(Kind.KVSHIM, tmp_path / "a node")


@pytest.fixture
def etcd(node):
    """The same unit with the other program."""
    return replace(node, kind=Kind.ETCD)


def warnings_of(node):
    causes = ask_node(node.data_dir).health.causes
    return [cause.code for cause in causes if cause.severity is not Severity.INFO]


def keep_etcds(advice):
    dry_run, restore = (step for step in steps_in(advice) if "--replace" in step.command)
    assert restore.loses
    return paste(dry_run.command).stdout + paste(restore.command).stdout


def test_restore_into_a_new_folder_is_served_but_only_once(node, saved):
    restore_into(node.data_dir, saved)
    assert served(node, then_put="later") == ["saved"]
    assert LogEvent.CONVERTED in node.log.read_text()
    assert LogEvent.FOREIGN_FILES not in node.log.read_text()

    restore_into(node.data_dir, saved, "--bump-revision=1000", "--mark-compacted")
    advice = refused(node.command())
    assert says(advice, wording("data_dir.etcd_same_snapshot"))
    paste(command_in(advice, "--set-aside"))
    assert served(node) == ["later", "saved"]


def test_restore_over_the_old_folder_raises_the_revision_and_keeps_the_files(node, saved, tmp_path):
    ahead_of_the_clock = 450_000_000_000
    run_import(saved, f"--data-dir={node.data_dir}", f"--bump-revision={ahead_of_the_clock}")
    served(node, then_put="mistake")
    restore_into(node.data_dir, saved)
    with node:
        assert keys_of(node) == ["saved"]
        assert node.revision() > ahead_of_the_clock + 3
    (kept,) = node.data_dir.glob("backups/*")
    kept.rename(tmp_path / "data")
    assert served(replace(node, directory=tmp_path)) == ["mistake", "saved"]


@pytest.mark.parametrize("left_by_0_8_0", [(), ("kv-times",)], ids=str)
def test_restore_into_a_new_folder_before_the_node_stops_is_served(
    node, saved, tmp_path, left_by_0_8_0
):
    def has_noted_a_write():
        node.etcdctl("put", "late", "1")
        return (node.data_dir / "kv-times").exists()

    with node:
        wait_until(has_noted_a_write, 60, node.tail)
        node.data_dir.rename(tmp_path / "old")
        restore_into(node.data_dir, saved)
        node.etcdctl("put", "later", "1")
    for name in left_by_0_8_0:
        shutil.copy(tmp_path / "old" / name, node.data_dir)
    assert served(node) == ["saved"]


def test_restore_without_a_restart_warns_and_does_not_undo_a_later_day(node, saved):
    with node:
        restore_into(node.data_dir, saved)
        node.etcdctl("put", "later", "1")
        warnings = warnings_of(node)
    tomorrow = time.time() + 86_400
    os.utime(node.data_dir / "kv-1.db", (tomorrow, tomorrow))
    assert StatusCode.FILE_UNUSABLE in warnings

    advice = refused(node.command())
    assert says(advice, wording("data_dir.etcd_forgotten"))
    paste(command_in(advice, "--set-aside"))
    assert served(node) == ["later"]


def test_forgotten_restore_stays_refused_after_a_chown(node, saved):
    """The start advises one if root has made the restore."""
    served(node, then_put="later")
    restore_into(node.data_dir, saved)
    folder, yesterday = node.data_dir / "member", time.time() - 86_400
    for path in (folder, *folder.rglob("*")):
        os.utime(path, (yesterday, yesterday))
        os.chown(path, os.geteuid(), os.getegid())

    advice = refused(node.command())
    assert says(advice, wording("data_dir.etcd_forgotten"))
    assert "later" in keep_etcds(advice)
    assert served(node) == ["saved"]


@NIGHTLY
@pytest.mark.parametrize("store", ["intact", "destroyed", "gone"])
def test_own_snapshot_replaces_the_store_and_backups_continue(node, tmp_path, store):
    (tmp_path / "nas").mkdir()
    node.flags = [f"--backup-to={tmp_path / 'nas'}"]
    with node:
        node.etcdctl("put", "own", "1")
        snapshot = save(node, tmp_path / "own.db")
        paste("kvshim backup now --data-dir data", cwd=node.directory)
    if store == "destroyed":
        (node.data_dir / "kv-1.db").write_bytes(b"garbage" * 1000)
    elif store == "gone":
        shutil.rmtree(node.data_dir)
    restore_into(node.data_dir, snapshot)
    with node:
        assert keys_of(node) == ["own"]
        paste("kvshim backup now --data-dir data", cwd=node.directory)
        if store != "intact":
            assert warnings_of(node) == [StatusCode.BACKUP_SHARED]
            status = paste("kvshim status --data-dir data", cwd=node.directory, check=False)
            paste(command_in(status.stdout, "dismiss"))
        assert warnings_of(node) == []
    if store == "intact":
        paste("kvshim restore --from nas --data-dir next --dry-run", cwd=tmp_path)


@NIGHTLY
def test_restore_over_files_that_hide_their_members_needs_the_command(node, saved):
    served(node, then_put="mistake")
    for name in ("kv-1.db", "member.json"):
        (node.data_dir / name).write_bytes(b"garbage" * 1000)
    restore_into(node.data_dir, saved)
    advice = refused(node.command())
    assert says(advice, wording("data_dir.etcd_maybe_not_alone"))
    keep_etcds(advice)
    assert served(node) == ["saved"]


@NIGHTLY
def test_restore_with_a_wal_dir_is_served_once_that_is_copied(node, saved, tmp_path):
    restore_into(node.data_dir, saved, f"--wal-dir={tmp_path / 'wal'}")
    log = node.data_dir / "member" / "wal"
    assert says(refused(node.command()), wording("import.etcd_log_missing", log=log))
    shutil.copytree(tmp_path / "wal", log)
    assert served(node) == ["saved"]


@NIGHTLY
def test_sign_of_life_stops_the_start_and_the_command(node, saved):
    served(node)
    change_member(node.data_dir, lambda note: replace(note, other_cluster_writes=True))
    restore_into(node.data_dir, saved)
    restore = command_in(refused(node.command()), "--replace").removesuffix(" --dry-run")
    assert paste(restore, check=False).returncode == 1
    paste(f"{restore} --allow-running")
    assert served(node) == ["saved"]


def test_image_rolled_back_to_etcd_and_forward_again_keeps_kvshims_data(node, etcd):
    served(etcd, then_put="old")
    convert = command_in(refused(node.command()), "import")
    paste(convert)
    assert served(node, then_put="new") == ["old"]

    assert served(etcd, then_put="junk") == []
    advice = refused(node.command())
    assert says(advice, "…".join(wording("data_dir.etcd_figures", keys=keys) for keys in (1, 2)))
    assert steps_in(paste(convert, check=False).stderr) == steps_in(advice)
    paste(steps_in(advice)[0].command)
    assert served(node) == ["new", "old"]


@NIGHTLY
def test_import_does_not_replace_an_unstarted_conversion_of_other_data(node, etcd):
    served(etcd, then_put="old")
    paste(convert := command_in(refused(node.command()), "import"))
    served(etcd, then_put="junk")
    paste(command_in(paste(convert, check=False).stderr, "--set-aside"))
    assert served(node) == ["old"]


@NIGHTLY
def test_printed_way_back_starts_etcd_whose_data_can_then_be_kept(node, etcd, saved):
    restore_into(node.data_dir, saved)
    served(etcd)
    report = paste(command_in(refused(node.command()), "import")).stdout
    served(node, then_put="only-kvshim")
    paste(command_in(report, "mv"))
    assert served(etcd, then_put="back") == ["saved"]
    assert "only-kvshim" in keep_etcds(refused(node.command()))
    assert served(node) == ["back", "saved"]


@NIGHTLY
def test_way_back_by_export_keeps_all_writes(node, etcd, saved):
    restore_into(node.data_dir, saved)
    served(node, then_put="later")
    paste("kvshim export back.db --data-dir data", cwd=node.directory)
    restore_into(node.data_dir, node.directory / "back.db")
    assert served(etcd) == ["later", "saved"]


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_advice_in_a_container_stays_in_the_volume(node, etcd, tmp_path):
    served(etcd, then_put="old")
    volume = node.data_dir.rename(tmp_path / "volume")
    mounts = 'mount -t tmpfs none "$0" && mkdir "$0/data" && mount --bind "$1" "$0/data"'
    container = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c"]
    container += [f'{mounts} && shift && exec "$@"', str(node.directory), str(volume)]
    (step,) = (step for step in steps_in(refused([*container, *node.command()])) if step.command)
    assert "--entrypoint" in step.line
    paste(f"exec {step.command}", prefix=container)
    volume.rename(node.data_dir)
    assert served(node) == ["old"]


@NIGHTLY
def test_folder_of_a_running_etcd_is_left_alone(node, etcd):
    with etcd:
        aside = paste("kvshim import --set-aside --data-dir data", cwd=node.directory, check=False)
        for said in (refused(node.command()), aside.stderr):
            assert says(said, wording("data_dir.etcd_in_use"))
    assert says(refused(node.command()), wording("data_dir.etcd_unusable"))  # it has no data
    assert os.listdir(node.data_dir) == ["member"]


@NIGHTLY
def test_failed_restore_is_never_served(node, saved, tmp_path):
    damaged = tmp_path / "damaged.db"
    damaged.write_bytes(saved.read_bytes()[:-32] + bytes(32))
    with pytest.raises(AssertionError, match="sha256"):
        restore_into(node.data_dir, damaged)
    node.data_dir.with_name("restored").rename(node.data_dir)
    advice = refused(node.command())
    assert says(advice, wording("import.etcd_log_missing"))
    paste(command_in(advice, "--set-aside"))
    assert served(node) == []
    assert LogEvent.ETCD_DATA_UNUSED in node.log.read_text()


@NIGHTLY
def test_wrong_flags_or_a_link_change_nothing(node, saved, tmp_path):
    restore_into(node.data_dir, saved)
    refused([*node.command(), "--initial-cluster=story=http://127.0.0.1:1"])
    (node.data_dir / "member").symlink_to(shutil.move(node.data_dir / "member", tmp_path))
    assert says(refused(node.command()), wording("data_dir.etcd_is_link"))
    assert set(os.listdir(node.data_dir)) <= {"member", "lock"}


@NIGHTLY
def test_front_end_loads_a_restore_only_after_the_command(tmp_path, saved):
    node = Datastore(Kind.FRONT_END, tmp_path)
    restore_into(node.data_dir, saved)
    paste(steps_in(refused(node.command()))[-2].command)
    assert served(node, then_put="later") == ["saved"]
    restore_into(node.data_dir, saved)
    paste(command_in(refused(node.command()), "--set-aside"))
    assert served(node) == ["later", "saved"]
