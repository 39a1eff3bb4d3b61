"""A member that cannot repair its store leaves the work to the others, and does not stop them."""

import shutil
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path

import grpc
import pytest

from kvshim.cluster.integrity.self_repair import CHECK_SECONDS
from kvshim.cluster.integrity.store_search import IDLE_SECONDS_MAX
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import ETCDCTL
from tests.support.messages import says, wording
from tests.support.terminal import commands_in
from tests.support.waiting import wait_until
from tests.system.cluster import roles
from tests.system.cluster.clients import client, put
from tests.system.cluster.joined_nodes import command, error_of, join_all, wait_on_nodes
from tests.system.cluster.member_changes import with_learner
from tests.system.cluster.repairs import (
    CHANGE,
    SECONDS_MAX,
    alarms,
    block_repairs,
    change,
    damage_and_notice,
    id_of,
    lines,
    wait_withdrawn,
    writable,
)
from tests.system.cluster.roles import NodeMaker, first, node  # noqa: F401 - a fixture
from tests.system.real_cuts.disk import LoopDisk, why_unavailable

nightly = pytest.mark.nightly(part="repairs")
pytestmark = pytest.mark.timeout(300)


def with_victim(cluster):
    put(cluster.wait_leader().target, b"victim", b"right")
    cluster.wait_same_revision()
    return cluster


def read(member):
    with suppress(grpc.RpcError), client(member.target) as etcd:
        return etcd.range(b"victim").kvs[0].value
    return None


def wait_serves(member):
    wait_until(lambda: read(member) == b"right", SECONDS_MAX, member.tail)
    wait_until(lambda: member.page("/readyz")[0] == 200, SECONDS_MAX, member.tail)


@pytest.mark.ci
@pytest.mark.parametrize("transport", ["http2", pytest.param("grpcio", marks=nightly)])
def test_leader_withdraws_and_serves_again_once_it_is_repaired(form, transport):
    cluster = with_victim(form(3, f"--transport={transport}"))
    damaged = cluster.wait_leader()
    obstacle = block_repairs(damaged)
    with client(damaged.target) as etcd, etcd.watch_stream() as stream:
        stream.create(b"other")
        damage_and_notice(damaged)
        assert stream.next(SECONDS_MAX).compact_revision
        with pytest.raises(grpc.RpcError):
            stream.next(SECONDS_MAX)
        with pytest.raises(grpc.RpcError) as refused:
            etcd.range(b"other", serializable=True)
    assert refused.value.code() is grpc.StatusCode.UNAVAILABLE
    assert damaged.page("/readyz")[0] == 503

    leader = cluster.wait_leader(other_than=damaged)
    put(leader.target, b"after", b"x")
    assert not alarms(cluster)
    status = ask_node(leader.data_dir)
    assert (status.health.can_write, status.view.quorum.failures_tolerated) == (True, 0)
    assert any(says(cause.text, wording("repair.withdrawn")) for cause in status.health.causes)
    own = ask_node(damaged.data_dir)
    assert (own.health.can_read, own.view.quorum.failures_tolerated) == (False, 0)
    others = ", ".join(sorted(member.name for member in cluster.members if member is not damaged))
    assert says(damage_in_status(damaged).text, wording("repair.others_serve", names=others))

    obstacle.rmdir()
    wait_serves(damaged)


def test_client_with_all_endpoints_avoids_the_member_which_still_votes(form):
    cluster = with_victim(form(3))
    damaged, other = cluster.followers()
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)
    etcdctl = [ETCDCTL, f"--endpoints={','.join(cluster.targets())}"]
    for _ in range(12):  # etcd's client does not repeat a write that is refused
        subprocess.run([*etcdctl, "put", "key", "value"], check=True, capture_output=True)

    cluster.wait_leader().stop()
    time.sleep(2 * CHECK_SECONDS)
    assert cluster.wait_leader() is other
    put(other.target, b"with", b"the damaged member's vote")
    assert not alarms(cluster)


def damage_in_status(member):
    (cause,) = (c for c in ask_node(member.data_dir).health.causes if c.code == "store-damaged")
    return cause


def test_advice_stops_a_withdrawn_member_only_while_the_quorum_can_do_without_it(form):
    cluster = with_victim(form(3))
    damaged, other = cluster.followers()
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)

    def advises_stop():
        return says(damage_in_status(damaged).advice, wording("runners.stop_node"))

    other.stop()
    wait_until(lambda: not advises_stop(), 20, lambda: damage_in_status(damaged).advice)
    keep = wording("repair.keep_voting", name=damaged.name, absent=other.name)
    assert says(damage_in_status(cluster.wait_leader()).advice, keep)

    cluster.restart(other)  # as advised
    wait_until(advises_stop, SECONDS_MAX, damaged.tail)
    damaged.stop()
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)


@nightly
def test_member_serves_again_if_its_store_passes_a_check(form):
    cluster = with_victim(form(3))
    damaged = cluster.followers()[0]
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)
    change(damaged, CHANGE.replace("wrong", "right"))
    wait_serves(damaged)
    assert not lines(damaged, LogEvent.RESYNC_DONE)


@nightly
def test_alarm_lasts_only_until_the_others_are_a_quorum_again(form):
    cluster = with_victim(form(3))
    damaged, absent = cluster.followers()
    alarm = id_of(damaged), pb.CORRUPT
    absent.stop()
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_until(lambda: alarms(cluster) == {alarm}, SECONDS_MAX, damaged.tail)
    cluster.restart(absent)
    wait_until(lambda: not alarms(cluster), SECONDS_MAX, damaged.tail)
    put(cluster.wait_leader().target, b"after", b"x")


@nightly
def test_damaged_standby_does_not_stop_its_voter(form):
    cluster = form(1)
    voter, standby, _ = with_learner(cluster)
    with_victim(cluster)
    block_repairs(standby)
    damage_and_notice(standby)
    wait_withdrawn(standby)
    put(voter.target, b"after", b"x")


@nightly
def test_store_that_grows_alone_raises_no_alarm_either(form):
    cluster = with_victim(form(3))
    damaged = cluster.followers()[0]
    damaged.stop()
    damaged.flags = [*damaged.flags, "--quota-backend-bytes=1000000"]
    cluster.restart(damaged)
    wait_serves(damaged)
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)
    for number in range(20):
        put(cluster.wait_leader().target, b"large-%d" % number, bytes(200_000))
        time.sleep(0.2)
    assert not alarms(cluster)


@nightly
def test_last_intact_store_is_not_removed(node: NodeMaker):  # noqa: F811
    voter, standby = first(node, "a"), node("b")
    join_all(voter, [standby])
    wait_on_nodes(lambda: roles.served_by(standby) != roles.served_by(voter), standby.tail)
    roles.put(voter, b"victim", b"right")
    wait_on_nodes(lambda: roles.get(standby, b"victim"), standby.tail)
    obstacle = block_repairs(standby)
    damage_and_notice(standby)
    wait_withdrawn(standby)
    removal = "remove-node", "a", f"--data-dir={voter.data}"
    assert says(error_of(*removal), wording("remove_node.no_intact_store"))

    obstacle.rmdir()
    wait_serves(standby)
    command(*removal)
    wait_on_nodes(lambda: roles.put(standby, b"after", b"x"), standby.tail)


@nightly
def test_another_member_takes_over_the_backups(form, tmp_path: Path):
    (nas := tmp_path / "nas").mkdir()
    cluster = with_victim(form(3, f"--backup-to={nas}"))

    def sender():
        return next((m for m in cluster.members if lines(m, LogEvent.BACKUP_COPIED)), None)

    damaged = wait_until(sender, SECONDS_MAX, cluster.log_tails)
    damaged_id = id_of(damaged)
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)
    leader = cluster.wait_leader(other_than=damaged)

    def sending():
        reports = ask_node(leader.data_dir).view.backups
        return [each.sends for each in reports if each.member_id != damaged_id].count(True) == 1

    wait_until(sending, SECONDS_MAX, cluster.log_tails, every=1)


@nightly
@pytest.mark.parametrize("cure", ["free space", "larger disk"])
def test_member_without_space_for_a_copy_withdraws_at_once(form, tmp_path: Path, cure):
    if reason := why_unavailable("ext4"):
        pytest.skip(reason)
    with closing(LoopDisk(tmp_path / "small", "ext4")) as disk:
        cluster = form(3)
        member = cluster.followers()[0]
        try:
            move_to(disk, cluster, member)
            with client(cluster.wait_leader(everyone=True).target) as etcd:
                for number in range(30):
                    etcd.put(b"large-%d" % number, bytes(1_000_000))
            with_victim(cluster)
            filler, size = disk.root / "filler", shutil.disk_usage(disk.root).free - 22_000_000
            subprocess.run(["fallocate", f"--length={size}", filler], check=True)
            damage_and_notice(member)
            wait_until(lambda: lines(member, LogEvent.RESYNC_FAILED), IDLE_SECONDS_MAX, member.tail)
            wait_withdrawn(member)
            cause = damage_in_status(member)
            assert says(cause.text, wording("snapshot.no_space"))
            assert not commands_in(cause.advice)  # `recover` leads to a join on the same disk
            free, stop, move, _ = cause.steps
            assert says(free, wording("repair.free_space"))
            assert says(stop, wording("runners.stop_node"))
            assert says(move, wording("repair.larger_disk"))

            if cure == "free space":
                filler.unlink()
            else:
                member.stop()
                member.data_dir.unlink()
                subprocess.run(["mv", disk.root / "data", member.data_dir], check=True)
                cluster.restart(member)
            wait_serves(member)
        finally:
            member.kill()


def move_to(disk, cluster, member):
    member.stop()
    subprocess.run(["mv", member.data_dir, disk.root / "data"], check=True)
    subprocess.run(["sync", "--file-system", disk.root], check=True)
    member.data_dir.symlink_to(disk.root / "data")
    cluster.restart(member)


@pytest.mark.parametrize("voters", [3, pytest.param(2, marks=nightly)])
def test_disk_that_drops_out_leaves_no_alarm(form, tmp_path: Path, voters):
    """Nothing is written after it has dropped out, so a read is the first to fail."""
    if reason := why_unavailable("ext4"):
        pytest.skip(reason)
    with closing(LoopDisk(tmp_path / "usb", "ext4")) as disk:
        cluster = form(voters)
        member = cluster.members[0]
        try:
            move_to(disk, cluster, member)
            with client(cluster.wait_leader(everyone=True).target) as etcd:
                for number in range(40):
                    etcd.put(b"large-%d" % number, bytes(200_000))
            with_victim(cluster).move_leader(member)
            with client(member.target) as etcd:
                etcd.list_prefix(b"large-")  # which commits the store
                disk.cut()
                with pytest.raises(grpc.RpcError):
                    etcd.list_prefix(b"large-", serializable=True)
            assert member.wait_exit(SECONDS_MAX) == 1
            assert lines(member, LogEvent.RESYNC_FAILED)
            if voters == 3:
                put(cluster.wait_leader(other_than=member).target, b"after", b"x")

            disk.power_on()
            cluster.restart(member)
            wait_serves(member)
            put(member.target, b"after", b"x")
        finally:
            member.kill()
