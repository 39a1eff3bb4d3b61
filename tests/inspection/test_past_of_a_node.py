"""A real node with backups: its compacted past, and the times of its revisions."""

import time
from datetime import datetime

import pytest

from kvshim.cluster.upkeep.times_file import TIMES_NAME
from tests.support.datastore import Datastore, Kind
from tests.support.messages import says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import SECONDS_MAX
from tests.system.cluster.clients import client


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
