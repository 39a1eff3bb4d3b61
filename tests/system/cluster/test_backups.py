"""Backups continue when the member that sends them dies, and outlive the cluster."""

import subprocess
import time
from pathlib import Path

import pytest

from kvshim.backup.layout.names import TimelineName
from kvshim.machine.facts.local_node import node_at
from tests.support.datastore import Datastore, Kind
from tests.support.ledger import Writer
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.backup_checks import LOST_SECONDS_MAX, SECONDS_MAX
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member


def sender(cluster: Cluster) -> Member | None:
    for member in cluster.members:
        if member.running:
            told = node_at(member.data_dir).call_json("status", {})
            for each in told["backups"]:
                if each["sends"] and each["proved_ms"]:
                    named = int(each["member_id"], 16)
                    return next((m for m in cluster.members if member_id(m) == named), None)
    return None


def member_id(member: Member) -> int:
    status = member.status()
    return 0 if status is None else status.header.member_id


def restored(place: Path, data_dir: Path, *flags: str) -> str:
    command = [str(KVSHIM), "restore", f"--from={place}", f"--data-dir={data_dir}", *flags]
    done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS_MAX, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.nightly(part="clusters")
def test_backups_are_taken_over_and_lose_ten_seconds_at_most(
    form: FormCluster, tmp_path: Path
) -> None:
    place = tmp_path / "place"
    place.mkdir()
    cluster = form(3, f"--backup-to={place}", "--backup-copy-interval=15s")
    cluster.wait_leader()
    writer = Writer(cluster.members, keys=b"/paced/%06d", pace_seconds=0.02)
    writer.start()
    first = wait_until(lambda: sender(cluster), SECONDS_MAX, cluster.log_tails)
    assert first is not cluster.leader(), "the leader has more to do than others"
    first.kill()
    second = wait_until(lambda: sender(cluster), SECONDS_MAX, cluster.log_tails)
    assert second is not first
    time.sleep(LOST_SECONDS_MAX)
    for member in cluster.members:
        if member.running:
            member.kill()
    lost_at = time.time()
    writer.end()
    timelines = [TimelineName.parse(path.name) for path in place.glob("*/0*")]
    assert len(timelines) == 1, "the second one did not go on where the first one ended"

    said = restored(place, tmp_path / "new" / "data", "--address=127.0.0.1:23801")
    assert "kvshim join 127.0.0.1:23801#" in said
    with Datastore(Kind.KVSHIM, tmp_path / "new") as node, client(node.target) as etcd:
        found = {pair.key for pair in etcd.list_prefix(b"/paced/").kvs}
    missing = [at for key, at in writer.times.items() if key not in found]
    assert lost_at - min(missing, default=lost_at) <= LOST_SECONDS_MAX
    assert len(found) > 100
