"""A real node with backups: its compacted past, the times of its revisions, and 0.2.0."""

import time
from datetime import datetime

import pytest

from kvshim.cluster.upkeep.times_file import TIMES_NAME
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.previous_versions import RELEASES, NoHistory, made_up_program, previous_version
from tests.support.waiting import wait_until
from tests.system.cluster import backup_checks
from tests.system.cluster.backup_checks import SECONDS_MAX, restored_keys
from tests.system.cluster.clients import client, put


def changes(done):
    return [(change["revision"], change["action"]) for change in done.json["changes"]]


@pytest.mark.long
def test_history_reaches_through_a_compaction_into_the_backups(tmp_path, kvshim):
    (place := tmp_path / "place").mkdir()
    every = [(2, "created"), (3, "modified"), (4, "deleted"), (5, "created")]
    with Datastore(Kind.KVSHIM, tmp_path / "node", [f"--backup-to={place}"]) as node:
        here, began = f"--data-dir={node.data_dir}", time.time()
        wait_until(lambda: list(place.glob("*/*/copies/*.proved")), SECONDS_MAX, node.tail)
        with client(node.target) as etcd:
            etcd.put(b"/k", b"first")
            etcd.put(b"/k", b"second")
            etcd.delete(b"/k")
            etcd.compact(4)
            etcd.put(b"/k", b"third")
        assert kvshim("backup", "now", here).code == 0
        assert len(list(place.glob("*/*/index/*.idx"))) == 1

        running = kvshim("history", "/k", here, "-o", "json")
        assert changes(running) == every
        for time_text in filter(None, (change["time"] for change in running.json["changes"])):
            assert began - 1 <= datetime.fromisoformat(time_text).timestamp() <= time.time() + 2
        assert kvshim("show", "/k", here, "--revision=3").out == "second\n"
        (net,) = kvshim("diff", here, "--since-revision=2", "-o", "json").json["changes"]
        assert (net["action"], net["summary"]) == ("recreated", "first -> third")
        assert says(kvshim("du", here).err, wording("inspect.has_backups"))
        wait_until((node.data_dir / TIMES_NAME).exists, SECONDS_MAX, node.tail)

    stopped = kvshim("history", "/k", here, "-o", "json")
    assert changes(stopped) == every[3:]
    assert any("--backups" in note for note in stopped.json["kept"]["notes"])
    assert changes(kvshim("history", "/k", here, f"--backups={place}", "-o", "json")) == every
    assert changes(kvshim("history", "/k", f"--from={place}", "-o", "json")) == every


@pytest.mark.nightly(part="clusters")
def test_release_0_2_0_takes_over_a_node_with_times_and_indexes(tmp_path, kvshim):
    try:
        release = previous_version(tmp_path, RELEASES["0.2.0"])
    except NoHistory as reason:
        pytest.skip(str(reason))
    old = ("env", *(f"{name}={value}" for name, value in release.environment.items()))
    old += release.program
    (place := tmp_path / "place").mkdir()
    new = made_up_program(release.format_version)  # as while a member of 0.2.0 is left

    with Datastore(Kind.KVSHIM, tmp_path / "node", [f"--backup-to={place}"], program=new) as node:
        here = f"--data-dir={node.data_dir}"
        wait_until(lambda: list(place.glob("*/*/copies/*.proved")), SECONDS_MAX, node.tail)
        put(node.target, b"/new")
        assert kvshim("backup", "now", here).code == 0
        wait_until((node.data_dir / TIMES_NAME).exists, SECONDS_MAX, node.tail)
        node.stop()
        (index,) = place.glob("*/*/index/*")

        node.program = old
        node.start()
        put(node.target, b"/old")
        backup_checks.kvshim("backup", "now", here, program=old)

    assert list(place.glob("*/*/index/*")) == [index]
    assert "WRONG" not in backup_checks.kvshim("backup", "verify", place, "--all", program=old)
    assert restored_keys(place, program=old) == {b"/new", b"/old"}
    found = kvshim("history", "--prefix", "/", f"--from={place}", "-o", "json")
    assert changes(found) == [(2, "created"), (3, "created")]
