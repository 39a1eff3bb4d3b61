"""Members on disks as slow as an SD card work as others do, only slower."""

import json
import re
from contextlib import suppress

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.messages import pattern, wording
from tests.support.slow_disk import FILE, PROGRAM, Pace
from tests.support.waiting import wait_until
from tests.system.cluster.checks import STEADY_SECONDS_MIN, check_steady_leader, terms
from tests.system.cluster.clients import Traffic, client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import run
from tests.system.cluster.leases import Leases
from tests.system.cluster.member import Member

SD_CARD = Pace(20, 50)
HICCUPS = Pace(20, 50, spike_ms=300, spike_every=40)
"""The pause of a card that reorganizes itself: more than half of the election timeout."""

TTL_SECONDS = 5
LEASES = 10


def log_lines(member: Member, message: str) -> list[dict[str, object]]:
    """The lines in a member's log with this message."""
    found = (json.loads(line) for line in member.log.read_text().splitlines() if line[:1] == "{")
    return [line for line in found if line["msg"] == message]


@pytest.mark.parametrize(
    ("pace", "seconds_min"),
    [
        (SD_CARD, STEADY_SECONDS_MIN),
        pytest.param(HICCUPS, 0.0, marks=pytest.mark.nightly(part="clusters")),
    ],
    ids=["always-slow", "with-hiccups"],
)
def test_slow_disk_costs_no_leader_and_no_lease_and_is_reported(
    form: FormCluster, trouble_seconds: float, seed: int, pace: Pace, seconds_min: float
) -> None:
    def slow_down(member: Member) -> None:
        member.program, member.environment = PROGRAM, pace.environment()

    # Values are large enough to cause repeated checkpoints of both files.
    cluster = form(3, prepare=slow_down)
    with Traffic(cluster.targets(), seed, clients=6, value_bytes=4_000) as traffic:
        leases = Leases(cluster.targets(), LEASES, TTL_SECONDS)
        check_steady_leader(cluster, traffic, max(trouble_seconds, seconds_min))
        leases.stop()
        traffic.stop_clients()
        revision = cluster.wait_same_revision()
        assert len(set(cluster.hashes(revision))) == 1
        traffic.check(cluster.wait_leader().target)
    print(f"{leases.renewals} renewals, {leases.longest_pause:.1f} s between them at most")
    leases.check(cluster.wait_leader().target)
    for member in cluster.members:
        assert not log_lines(member, LogEvent.LEASES_EXPIRED)
        medians = [line["median_seconds"] for line in log_lines(member, LogEvent.SLOW_DISK)]
        assert medians, f"{member.name} does not tell of its slow disk: {member.tail()}"
        assert all(isinstance(one, float) and one >= 0.02 for one in medians)


def adjustable(member: Member) -> None:
    """Give the member a disk that is fast until `set_disk`."""
    member.program = PROGRAM
    member.environment = {**Pace(0, 0).environment(), FILE: str(member.directory / "sync-ms")}


def set_disk(member: Member, sync_ms: int) -> None:
    member.directory.mkdir(parents=True, exist_ok=True)
    (member.directory / "sync-ms").write_text(str(sync_ms))


def causes(member: Member, code: str) -> list[str]:
    """The texts of these causes in `kvshim status`, which must find that the cluster can write."""
    status = json.loads(run("status", "--data-dir", str(member.data_dir), "-o", "json").stdout)
    return sorted(cause["text"] for cause in status["causes"] if cause["code"] == code)


def write_at_each(members: list[Member]) -> None:
    for member in members:
        with client(member.target) as etcd:
            etcd.put(b"key", b"value")


def cause_a_write(member: Member) -> None:
    """Make the leader write; the put is lost if the leader is stuck in an earlier write."""
    with suppress(grpc.RpcError):
        write_at_each([member])


def test_syncs_of_700_ms_elect_a_leader_keep_it_and_hand_it_over(form: FormCluster) -> None:
    cluster = form(3, prepare=adjustable)
    for member in cluster.members:
        set_disk(member, 700)
    cluster.wait_leader().kill()
    leader = cluster.wait_leader(everyone=True)
    (follower,) = (m for m in cluster.members if m.running and m is not leader)
    (term,) = terms(cluster)

    write_at_each([leader, follower] * 2)
    assert len(causes(follower, "slow-disk")) == 2
    assert terms(cluster) == {term}

    cluster.move_leader(follower)
    assert terms(cluster) == {term + 1}


def test_slow_disks_are_named_and_a_hanging_leader_is_replaced(form: FormCluster) -> None:
    cluster = form(3, prepare=adjustable)
    leader, (slow, fast) = cluster.wait_leader(), cluster.followers()
    before = terms(cluster)
    for member in (leader, slow):
        set_disk(member, 600)

    def both_are_named() -> bool:
        """A commit waits for only one slow disk. The other may lag, and batch several entries."""
        write_at_each([fast])
        return len(causes(fast, "slow-disk")) == 2

    wait_until(both_are_named, 20)
    assert terms(cluster) == before
    names = sorted((leader.name, slow.name))
    for text, name in zip(causes(fast, "slow-disk"), names, strict=True):
        expected = pattern(wording("diagnosis.slow_disk", member=name, took="TOOK ms"))
        found = re.fullmatch(expected.replace("TOOK", r"(\d+)"), text)
        assert found is not None, text
        assert int(found[1]) >= 600
    for member in (leader, slow):
        assert [line["disk"] for line in log_lines(member, LogEvent.SLOW_DISK)] == [
            str(member.data_dir)
        ]

    set_disk(slow, 0)
    set_disk(leader, 3_600_000)
    cause_a_write(fast)
    cluster.wait_leader(other_than=leader)
    wait_until(lambda: log_lines(leader, LogEvent.DISK_HANGS), 30, leader.tail)
    (hangs,) = causes(fast, "disk-hangs")
    assert re.match(pattern(wording("diagnosis.disk_hangs", member=leader.name)), hangs)


def test_leader_with_the_slowest_disk_hands_over_and_status_says_so(form: FormCluster) -> None:
    cluster = form(3, prepare=adjustable)
    slow, healthy = cluster.wait_leader(), cluster.followers()
    set_disk(slow, 800)

    def has_handed_over() -> bool:
        write_at_each(healthy)  # none of them may fail
        return bool(log_lines(slow, LogEvent.SLOW_LEADER))

    wait_until(has_handed_over, 60, cluster.log_tails)
    successor = cluster.wait_leader(other_than=slow, everyone=True)
    (text,) = wait_until(lambda: causes(successor, "slow-leader-replaced"), 60)
    assert text.startswith(f"{slow.name} ")

    set_disk(slow, 5_000)
    write_at_each(healthy * 20)
    assert cluster.wait_leader() is successor


@pytest.mark.nightly(part="clusters")
def test_stopping_leader_hands_over_to_the_faster_of_two_level_voters(form: FormCluster) -> None:
    cluster = form(3, prepare=adjustable)
    leader = cluster.wait_leader()
    # Between equal voters, the higher id would win.
    fast, slow = sorted(cluster.followers(), key=lambda member: member.status().header.member_id)
    set_disk(slow, 400)
    write_at_each([slow] * 5)
    leader.stop()
    assert cluster.wait_leader() is fast


def test_explicit_election_timeout_does_not_wait_for_a_slow_leader(form: FormCluster) -> None:
    cluster = form(3, "--election-timeout=500", prepare=adjustable)
    leader = cluster.wait_leader()
    set_disk(leader, 1_400)  # by default, heartbeats would go on for the first second of it
    cause_a_write(cluster.followers()[0])
    cluster.wait_leader(other_than=leader)
