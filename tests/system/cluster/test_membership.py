"""Members are added as learners, promoted and removed in etcd's way, while clients write."""

import json
import subprocess
from contextlib import closing
from typing import Any

import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.datadir import DataDir
from raft.storage.log_storage import LogStorage
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic, client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import (
    ETCDCTL,
    PROMOTE_SECONDS_MAX,
    add_learner,
    member_id_of,
    promote,
    remove,
    retry_while_too_early,
)
from tests.system.real_cuts.load import overflow_log


def join(cluster: Cluster, target: str) -> tuple[Member, int]:
    """Add a fourth member, and promote it to voter."""
    joiner = cluster.add_member()
    with client(target) as etcd:
        member_id = add_learner(etcd, joiner)
        joiner.start(cluster.initial_cluster(), "existing")
        wait_until(joiner.status, PROMOTE_SECONDS_MAX, cluster.log_tails)
        promote(etcd, member_id)
    return joiner, member_id


def test_member_added_under_load_can_replace_the_leader(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(200, 30)
        leader = cluster.wait_leader()
        target = next(member.target for member in cluster.members if member is not leader)
        joiner, _ = join(cluster, target)
        with client(joiner.target) as etcd:
            voters = [m for m in retry_while_too_early(etcd.members).members if not m.isLearner]
            assert len(voters) == 4
            remove(etcd, member_id_of(leader))
        # A removed member may end, as in etcd, or go on. The others must work in both cases.
        cluster.members.remove(leader)
        try:
            cluster.wait_leader()
            traffic.wait_writes(50, 30)
        finally:
            leader.kill()
        check_when_whole(cluster, traffic)


def test_member_without_its_first_snapshot_waits_for_the_others_after_a_power_cut(
    form: FormCluster,
) -> None:
    cluster = form(1)
    first, joiner = cluster.members[0], cluster.add_member()
    with client(first.target) as etcd:
        etcd.put(b"key", b"value")
        member_id = add_learner(etcd, joiner)
        cluster_id = etcd.status().header.cluster_id
    first.kill()
    with (
        closing(DataDir.open(joiner.data_dir)) as data_dir,
        closing(LogStorage.open(data_dir.raft_path)) as log,
    ):
        log.set_identity(cluster_id, member_id)  # as far as its first start came

    joiner.start(cluster.initial_cluster(), "existing")
    wait_until(lambda: LogEvent.WAITING_FOR_CLUSTER in joiner.tail(), 30, joiner.tail)
    cluster.restart(first)
    assert cluster.wait_same_revision() == 2


def test_member_far_behind_gets_a_snapshot(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(50, 30)
        victim = cluster.followers()[0]
        victim.kill()
        traffic.wait_writes(50, 30)
        overflow_log(cluster.wait_leader().target)
        cluster.restart(victim)
        check_when_whole(cluster, traffic)
    assert any(LogEvent.SNAPSHOT_SENT in member.log.read_text() for member in cluster.members)


@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs build/etcdctl")
def test_etcdctl_shows_the_cluster_and_its_members(form: FormCluster) -> None:
    cluster = form(3)
    command = [str(ETCDCTL), f"--endpoints={cluster.members[1].client_url}", "-w", "json"]
    listed = subprocess.run(
        [*command, "member", "list"], capture_output=True, check=True, timeout=30
    )
    assert {m["name"] for m in json.loads(listed.stdout)["members"]} == {"a", "b", "c"}

    def all_published() -> list[dict[str, Any]] | None:
        done = subprocess.run(
            [*command, "endpoint", "status", "--cluster"],
            capture_output=True,
            check=False,
            timeout=30,
        )
        found = json.loads(done.stdout) if done.returncode == 0 else []
        return found if len(found) == 3 else None

    shown = wait_until(all_published, 20, cluster.log_tails)
    leaders = {one["Status"]["leader"] for one in shown}
    assert len(leaders) == 1
    moved_to = next(
        one["Status"]["header"]["member_id"]
        for one in shown
        if one["Status"]["header"]["member_id"] not in leaders
    )
    leader_url = cluster.wait_leader().client_url
    moved = subprocess.run(
        [str(ETCDCTL), f"--endpoints={leader_url}", "move-leader", f"{moved_to:x}"],
        capture_output=True,
        check=False,
        timeout=30,
    )
    assert moved.returncode == 0, moved.stderr
    wait_until(
        lambda: (s := cluster.wait_leader().status()) and s.leader == moved_to,
        10,
        cluster.log_tails,
    )
