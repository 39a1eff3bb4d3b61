"""On real clusters, one incident is one message with one thing to do, and one when it ends."""

import time
from functools import partial

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from tests.support.terminal import commands_in, paste, paste_all
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.forks import forked_nodes, wait_for_choices
from tests.system.cluster.repairs import CHANGE, change, give_up_the_value, lines, store_of

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]
nightly = pytest.mark.nightly(part="clusters")


@pytest.fixture
def delay():
    return 10


@pytest.fixture
def flags(receiver, delay, tmp_path):
    (nas := tmp_path / "nas").mkdir()
    return [*receiver.flags(f"{delay}s"), f"--backup-to={nas}"]


@pytest.fixture
def cluster(flags, tmp_path):
    with Cluster(3, tmp_path, *flags) as running:
        put(running.start().target, b"victim", b"right")
        running.wait_same_revision()
        wait_until(lambda: any(lines(m, LogEvent.BACKUP_COPIED) for m in running.members), 120)
        wait_until(lambda: ask_node(running.members[0].data_dir).health.healthy, 60)
        yield running


@pytest.fixture
def expect(receiver, delay):
    return partial(require_messages, receiver, delay)


def require_messages(receiver, delay, *events):
    """These are all messages, even after the time in which another would be sent."""
    wait_until(lambda: len(receiver.messages) >= len(events), 180, lambda: str(receiver.messages))
    time.sleep(delay + 5)
    sent = "\n\n".join(f"{each.title}\n{each.body}" for each in receiver.messages)
    print(sent)
    assert tuple(each.event for each in receiver.messages) == events, sent
    assert sent.count("What to do:") == len(events), sent
    assert "Another problem:" not in sent, sent
    return receiver.messages[-1].body


def damage(*members):
    for member in members:
        change(member, CHANGE)
    for member in members:
        with client(member.target) as etcd, pytest.raises(grpc.RpcError):
            etcd.range(b"victim", serializable=True)


def break_store(member):
    member.stop()
    store_of(member).write_bytes(b"garbage" * 1000)


@nightly
def test_damage_that_is_repaired_while_running(cluster, expect):
    damage(cluster.wait_leader())
    assert "victim" not in expect("repaired")


@nightly
@pytest.mark.parametrize(("size", "delay"), [(1, 45), (3, 45)])  # a cure is noticed within 30 s
def test_damage_without_a_source(receiver, expect, tmp_path, size, delay):
    with Cluster(size, tmp_path, *receiver.flags(f"{delay}s")) as cluster:
        put(cluster.start().target, b"victim", b"right")
        cluster.wait_same_revision()
        damage(*cluster.members)
        told = expect("problem")
        assert "repair --member" not in told
        if size > 1:  # only the advised repair shows that no member has the value
            (repair,) = commands_in(told)
            told = paste(repair, check=False).stderr
        assert ("--accept-data-loss" if size == 1 else "#a-damaged-value") in told
        assert "'victim'" in told
        give_up_the_value(cluster)
        expect("problem", "resolved")


@nightly
def test_member_that_returns_with_a_store_to_repair(cluster, receiver, expect):
    break_store(victim := cluster.followers()[0])
    receiver.wait("problem")
    cluster.restart(victim)
    assert "kv-1.db" in expect("problem", "resolved")


@nightly
@pytest.mark.parametrize("delay", [30])
def test_store_that_is_repaired_at_a_quick_restart(cluster, expect):
    break_store(victim := cluster.followers()[0])
    cluster.restart(victim)
    expect("repaired")


@nightly
@pytest.mark.parametrize("lost", ["follower", "leader", "quorum"])
def test_members_that_are_down_and_return(cluster, expect, lost):
    leader, follower = cluster.wait_leader(), cluster.followers()[0]
    for member in {"follower": [follower], "leader": [leader], "quorum": [leader, follower]}[lost]:
        member.kill()
    assert ("kvshim recover" in expect("problem")) == (lost == "quorum")
    cluster.start_all()
    expect("problem", "resolved")


@nightly
@pytest.mark.parametrize("delay", [30])
def test_fork(flags, expect, tmp_path):
    with forked_nodes(tmp_path, flags) as (voter, standby):
        assert "kvshim recover" in expect("problem")
        replace, _ = wait_for_choices(voter)
        paste_all(f"kvshim backup dismiss --data-dir {voter.data}")
        standby.stop_cleanly(60)
        standby.join(paste_all(replace))
        expect("problem", "resolved")
