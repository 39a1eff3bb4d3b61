"""Members with different data are found, named and repaired, and no data is lost."""

import re
from contextlib import suppress

import apsw
import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import pattern, says, wording
from tests.support.waiting import wait_until
from tests.system.cluster.checks import check_when_whole
from tests.system.cluster.clients import Traffic, client, put
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.repairs import (
    DIVERGE,
    SECONDS_MAX,
    alarms,
    change,
    id_of,
    lines,
    repair,
    store_of,
    wait_repaired,
    writable,
)


@pytest.mark.parametrize("who", ["follower", "leader"])
def test_divergence_of_a_value_raises_the_alarm_and_repair_disarms_it(
    form: FormCluster, who: str
) -> None:
    # Given three members, and a value that is changed on one of them while it runs
    cluster = form(3, "--corrupt-check-time=1s", "--self-repair=false")
    leader = cluster.wait_leader()
    put(leader.target, b"victim", b"right")
    victim = leader if who == "leader" else cluster.followers()[0]
    named = id_of(victim)
    cluster.wait_same_revision()
    change(victim, DIVERGE)
    # Then every member names it in an alarm, and writes are refused
    wait_until(lambda: {(named, pb.CORRUPT)} == alarms(cluster), SECONDS_MAX, cluster.log_tails)
    with pytest.raises(grpc.RpcError) as refused:
        put(cluster.wait_leader().target, b"other", b"x")
    assert refused.value.code() is grpc.StatusCode.DATA_LOSS
    assert refused.value.details() == "etcdserver: corrupt cluster"
    failed = "[-]data_corruption failed: " + wording("health.corrupt_alarm")
    wait_until(lambda: says(victim.page("/readyz?verbose")[1], failed), SECONDS_MAX, victim.tail)
    assert victim.page("/readyz")[0] == 503
    # When the operator repairs it, from any node
    at = victim if who == "follower" else next(m for m in cluster.members if m is not victim)
    done = repair(at, *([] if at is victim else ["--member", victim.name]))
    # Then all members are equal, and writes go on
    assert done.returncode == 0, done.stderr + cluster.log_tails()
    assert says(done.stdout, wording("repair.done"))
    assert alarms(cluster) == set()
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    revision = cluster.wait_same_revision()
    assert len(set(cluster.hashes(revision))) == 1
    with client(victim.target) as etcd:
        request = pb.RangeRequest(key=b"victim", serializable=True)
        answer = etcd.call("etcdserverpb.KV/Range", request, pb.RangeResponse)
        assert answer.kvs[0].value == b"right"
    assert lines(victim, LogEvent.RESYNC_DONE)


def test_divergence_of_apply_is_found_and_repaired_automatically(form: FormCluster) -> None:
    """The outcome of applying the log differs, although nobody reads the stored data."""
    cluster = form(3)
    victim = cluster.followers()[0]
    named = id_of(victim)
    put(victim.target, b"victim", b"right")
    cluster.wait_same_revision()
    change(victim, DIVERGE)
    with client(cluster.wait_leader().target) as etcd:
        keep = pb.PutRequest(key=b"victim", ignore_value=True)
        for _ in range(150):
            with suppress(grpc.RpcError):  # the alarm refuses writes
                etcd.call("etcdserverpb.KV/Put", keep, pb.PutResponse)
    raised = wait_until(lambda: lines(victim, LogEvent.ALARM_RAISED), SECONDS_MAX, victim.tail)
    assert [(each["alarm"], each["member_id"]) for each in raised] == [("CORRUPT", f"{named:x}")]
    (line,) = (line for each in cluster.members for line in lines(each, LogEvent.MEMBERS_DIFFER))
    assert re.match(pattern(wording("repair.log_segment")), line["point"])
    wait_repaired(victim)
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1


@pytest.mark.nightly(part="repairs")
def test_divergence_is_found_among_large_stores_of_which_one_hashes_its_compactions(
    form: FormCluster,
) -> None:
    cluster = form(3, "--corrupt-check-time=5s", "--self-repair=false")
    hashing, victim = cluster.followers()
    hashing.stop()
    hashing.flags = (*hashing.flags, "--feature-gates=CompactHashCheck=true")
    cluster.restart(hashing)
    with client(cluster.wait_leader().target) as etcd:
        for number in range(65):
            etcd.put(b"large%02d" % number, bytes(1 << 20))
        etcd.put(b"victim", b"right")
    revision = cluster.wait_same_revision()
    hashed_after = []
    for member in (hashing, victim):
        with client(member.target) as etcd:
            with suppress(grpc.RpcError):  # the second one is refused, but waits too
                physical = pb.CompactionRequest(revision=revision, physical=True)
                etcd.call("etcdserverpb.KV/Compact", physical, pb.CompactionResponse, timeout=120)
            request = pb.HashKVRequest(revision=revision)
            hashed = etcd.call("etcdserverpb.Maintenance/HashKV", request, pb.HashKVResponse)
            hashed_after.append(hashed.compact_revision)
    assert hashed_after == [-1, revision]
    expected = {(id_of(victim), pb.CORRUPT)}
    change(victim, DIVERGE)
    wait_until(lambda: alarms(cluster) == expected, SECONDS_MAX, cluster.log_tails)


def test_divergence_by_a_damaged_page_is_repaired_automatically(form: FormCluster) -> None:
    # Given a member that starts on a store with an overwritten page
    cluster = form(3, "--scrub-interval=1s")
    leader = cluster.wait_leader()
    with client(leader.target) as etcd:
        for number in range(200):
            etcd.put(b"page%03d" % number, b"content %03d " % number * 100)
    victim = cluster.followers()[0]
    cluster.wait_same_revision()
    victim.stop()
    path = store_of(victim)
    data = bytearray(path.read_bytes())
    at = data.index(b"content 100 " * 2) // 8192 * 8192
    data[at : at + 8192] = bytes((7 * n + 13) % 256 for n in range(8192))
    path.write_bytes(data)
    cluster.restart(victim)
    # Then it gets the leader's store automatically, and raises no alarm
    wait_until(lambda: lines(victim, LogEvent.RESYNC_DONE), SECONDS_MAX, cluster.log_tails)
    assert lines(victim, LogEvent.RESYNC_STARTED)
    wait_repaired(victim)
    assert data[at : at + 8192] in (victim.data_dir / "damaged/store" / path.name).read_bytes()
    put(cluster.wait_leader().target, b"after", b"x")
    revision = cluster.wait_same_revision()
    assert len(set(cluster.hashes(revision))) == 1
    assert alarms(cluster) == set()
    assert not any(lines(member, LogEvent.ALARM_RAISED) for member in cluster.members)


def test_repair_under_load_loses_nothing(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(100, SECONDS_MAX)
        for victim in (cluster.followers()[0], cluster.wait_leader()):
            done = repair(victim)
            assert done.returncode == 0, done.stderr + cluster.log_tails()
            traffic.wait_writes(50, SECONDS_MAX)
        check_when_whole(cluster, traffic)
    assert alarms(cluster) == set()


@pytest.mark.nightly(part="repairs")
def test_divergence_check_under_load_blames_no_member(
    form: FormCluster, seed: int, trouble_seconds: float
) -> None:
    """Compactions, restarts and lagging members, while all are compared continuously."""
    cluster = form(
        3,
        "--corrupt-check-time=1s",
        "--auto-compaction-mode=revision",
        "--auto-compaction-retention=200",
    )
    with Traffic(cluster.targets(), seed) as traffic:
        for _ in range(2):
            traffic.wait_writes(150, SECONDS_MAX)
            victim = cluster.followers()[0]
            victim.kill()
            traffic.wait_writes(150, SECONDS_MAX)
            cluster.restart(victim)
            cluster.wait_leader(everyone=True)
        traffic.wait_writes(int(20 * trouble_seconds), SECONDS_MAX)
        check_when_whole(cluster, traffic)
    assert alarms(cluster) == set()
    assert not any(lines(member, LogEvent.MEMBERS_DIFFER) for member in cluster.members)


def test_divergence_of_two_members_leaves_the_choice_to_the_operator(form: FormCluster) -> None:
    cluster = form(2, "--corrupt-check-time=1s")
    put(cluster.wait_leader().target, b"victim", b"right")
    (victim,) = cluster.followers()
    cluster.wait_same_revision()
    change(victim, DIVERGE)
    wait_until(lambda: {(0, pb.CORRUPT)} == alarms(cluster), SECONDS_MAX, cluster.log_tails)
    done = repair(cluster.wait_leader(), "--member", f"{id_of(victim):x}")
    assert done.returncode == 0, done.stderr + cluster.log_tails()
    assert alarms(cluster) == set()
    wait_until(lambda: writable(cluster), SECONDS_MAX, cluster.log_tails)
    assert len(set(cluster.hashes(cluster.wait_same_revision()))) == 1


def test_damage_that_stops_apply_is_repaired_under_load(form: FormCluster, seed: int) -> None:
    """SQLite cannot read the page for the next write, so the member waits for a new store."""
    cluster = form(3)
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(100, SECONDS_MAX)
        victim = cluster.followers()[0]
        victim.stop()
        store = store_of(victim)
        outside = apsw.Connection(str(store))
        ((root,),) = outside.execute("SELECT rootpage FROM sqlite_schema WHERE name = 'kv'")
        page_bytes = outside.pragma("page_size")
        outside.close()
        data = bytearray(store.read_bytes())
        data[(root - 1) * page_bytes] = 0xEE  # not a valid type of page
        store.write_bytes(data)
        cluster.restart(victim)
        wait_until(
            lambda: lines(victim, LogEvent.RESYNC_DONE),
            SECONDS_MAX,
            cluster.log_tails,
        )
        traffic.wait_writes(100, SECONDS_MAX)
        check_when_whole(cluster, traffic)
    assert alarms(cluster) == set()


def test_repair_of_a_sole_member_under_load_loses_nothing(form: FormCluster, seed: int) -> None:
    cluster = form(1)
    (member,) = cluster.members
    with Traffic(cluster.targets(), seed) as traffic:
        traffic.wait_writes(100, SECONDS_MAX)
        done = repair(member)
        assert done.returncode == 0, done.stderr + member.tail()
        traffic.wait_writes(50, SECONDS_MAX)
        check_when_whole(cluster, traffic)
    assert (member.data_dir / "kv-2.db").exists()
