"""Real nodes and commands: which cluster a restore takes, and what deletes backups."""

import shutil
import time
from pathlib import Path

import pytest

from kvshim.backup.sending.sender import TICK_SECONDS
from tests.backup.mock_s3 import URL, mock_s3
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import (
    SECONDS_MAX,
    kvshim,
    listed,
    restore,
    restored_keys,
    wait_sender,
)
from tests.system.cluster.clients import put

pytestmark = pytest.mark.nightly(part="clusters")

WARNING_CODE = 5


@pytest.fixture
def place(tmp_path: Path) -> Path:
    (tmp_path / "place").mkdir()
    return tmp_path / "place"


def node_in(directory: Path, url: object, *flags: str) -> Datastore:
    return Datastore(Kind.KVSHIM, directory, [f"--backup-to={url}", *flags])


def restore_as(node: Datastore, place: Path, *options: str) -> None:
    where = f"--from={place}", f"--data-dir={node.data_dir}"
    kvshim("restore", *where, *options, "--", *node.command()[1:])


def write_and_send(node: Datastore, key: bytes) -> None:
    put(node.target, key)
    wait_sender(node.data_dir, after=time.time())


def wait_metric(node: Datastore, name: str, value: int) -> None:
    line = f"kvshim_backup_{name} {value}"
    wait_until(lambda: line in node.metrics().splitlines(), SECONDS_MAX, line, every=0.3)


def test_restore_follows_a_restore_and_a_recovery_but_asks_if_a_predecessor_lived_on(
    tmp_path: Path, place: Path
) -> None:
    first, second = node_in(tmp_path / "first", place), node_in(tmp_path / "second", place)
    with first:
        write_and_send(first, b"first")
    restore_as(second, place)
    with second:
        write_and_send(second, b"restored")
    kvshim("recover", "--from-this-node", "--yes", f"--data-dir={second.data_dir}")
    with second:
        write_and_send(second, b"recovered")
    assert restored_keys(place) == {b"first", b"restored", b"recovered"}

    third = node_in(tmp_path / "third", place)
    with second:  # nobody writes to it
        wait_sender(second.data_dir, after=time.time())
        restore_as(third, place, "--allow-running")
        with third:
            write_and_send(third, b"third")
        wait_sender(second.data_dir, after=time.time())
    question = restore(place, tmp_path / "fourth", code=1)
    assert says(question, wording("restore.several_clusters"))
    *_, idle, newest = (each["cluster"] for each in listed(place))
    assert all(says(question, wording("restore.candidate", label=each)) for each in (idle, newest))
    assert not (tmp_path / "fourth").exists()
    assert b"third" in restored_keys(place, f"--cluster={newest}")


def test_cluster_that_begins_again_empty_warns_until_the_other_is_pruned(
    tmp_path: Path, place: Path
) -> None:
    node = node_in(tmp_path / "node", place, "--backup-keep=1s", "--backup-keep-daily=0")
    here = f"--data-dir={node.data_dir}"
    with node:
        write_and_send(node, b"precious")
        wait_metric(node, "other_clusters", 0)
    shutil.rmtree(node.data_dir)
    node.flags = [*node.flags, "--initial-cluster-state=new"]
    with node:
        write_and_send(node, b"new")
        wait_metric(node, "other_clusters", 1)
        kvshim("backup", "now", here)
        kvshim("backup", "prune", here)
        lost, own = (each["cluster"] for each in listed(place))
        assert lost in kvshim("status", "--check", here, code=WARNING_CODE)
        question = restore(place, tmp_path / "restored", code=1)
        assert says(question, wording("restore.several_clusters"))
        assert restored_keys(place, f"--cluster={lost}") == {b"precious"}

        prune = ("backup", "prune", here, "--cluster")
        assert says(kvshim(*prune, own, "--yes", code=1), wording("backup_prune.running"))
        assert says(
            kvshim(*prune, lost, "--yes", "--force"),
            wording("backup_prune.deleted", verb="Deleted"),
        )
        assert restored_keys(place) == {b"new"}
        kvshim("backup", "prune", here)  # looks at the destination again
        wait_metric(node, "other_clusters", 0)


def test_pinned_backup_outlives_pruning_and_metrics_show_refused_deletes_and_a_new_key(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KVSHIM_BACKUP_UNENCRYPTED", "true")
    node = node_in(tmp_path / "node", URL, "--backup-keep=1s", "--backup-keep-daily=0")
    here = f"--data-dir={node.data_dir}"
    with mock_s3(monkeypatch) as s3, node:

        def full_backups() -> int:
            return sum(name.endswith(".json") for name in list(s3.files))

        write_and_send(node, b"pinned")
        wait_metric(node, "retention_failing", 0)
        s3.refusals = dict.fromkeys(("delete", "bulk_delete"), (403, "AccessDenied"))
        kvshim("backup", "now", "--pin=keep", here)
        put(node.target, b"later")
        kvshim("backup", "now", here)
        time.sleep(2)  # past the retention, and the run of it that follows a full backup
        wait_metric(node, "retention_failing", 1)
        kvshim("backup", "prune", here, code=1)
        s3.refusals = {}

        said = kvshim("backup", "prune", "--dry-run", here)
        assert says(said, wording("backup_prune.deleted", verb="Would delete", copies=1))
        assert full_backups() == 3
        said = kvshim("backup", "prune", here)
        assert says(said, wording("backup_prune.deleted", verb="Deleted", copies=1))
        assert full_backups() == 2
        wait_metric(node, "retention_failing", 0)
        assert restored_keys(URL, "--pin=keep") == {b"pinned"}

        kvshim("backup", "unpin", "keep", here)
        kvshim("backup", "prune", here)
        assert full_backups() == 1
        refusal = restore(URL, tmp_path / "restored", "--pin=keep", code=1)
        assert says(refusal, wording("restore.unknown_pin", pin="keep"))
        kvshim("backup", "verify", "--all", here)

        key_file, unchanged = tmp_path / "key", [f"--backup-to={URL}", "--backup-keep=1h"]
        key_file.write_text("a passphrase for this test\n")
        node.flags = [*unchanged, f"--backup-key-file={key_file}"]
        node.restart()
        kvshim("backup", "now", here)
        wait_metric(node, "key_changed", 0)
        node.flags = unchanged
        node.restart()
        wait_metric(node, "key_changed", 1)
        time.sleep(2 * TICK_SECONDS)  # status shows the sender's last report
        warning = kvshim("status", "--check", here, code=WARNING_CODE)
        assert says(warning, wording("backup_sender.key_forgotten"))
