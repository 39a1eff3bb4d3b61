"""`kvshim move` where something goes wrong, or where more is to move than three members."""

import signal
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.node.front_ends.moved_log import recorded_move
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from tests.node.front_ends.moving import (
    DECIDING,
    END,
    PAUSE_SECONDS_MAX,
    SENDING,
    Watcher,
    finished,
    held_move,
    is_front_end,
    locked,
    move,
    waits_for_lock,
    writer_for,
    writes,
)
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, without_progress, wording
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.joined_nodes import Node, run, wait_on_nodes
from tests.system.cluster.member_changes import recover
from tests.system.cluster.roles import get, put

ONE_OF_EACH = "--voters=1", "--standbys=1"
OBJECTS, OBJECTS_AT_ONCE = 100_000, 100
VALUE = b"v" * 500

PATIENT = "--heartbeat-interval=300", "--election-timeout=3000"
"""A busy machine changes no leader in the middle of a move."""


@pytest.fixture(params=[3])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path, *PATIENT) as formed:
        formed.start()
        yield formed


def all_moved(cluster: Cluster) -> None:
    for member in cluster.members:
        wait_until(lambda member=member: is_front_end(member), 40)


@pytest.mark.nightly(part="databases")
def test_second_log_move_is_refused_while_one_goes_on(cluster: Cluster, postgres: Postgres) -> None:
    leader = cluster.wait_leader(everyone=True)
    assert writes(leader, b"before")()
    moves = [move(member, postgres.url()) for member in cluster.followers()]
    said = sorted(without_progress(moving.communicate(timeout=60)[0]) for moving in moves)
    assert says(said[0], wording("move.done"))
    assert says(said[1], wording("move.already_running"))
    all_moved(cluster)
    wait_until(writes(leader, b"after"))
    assert says(finished(move(leader, postgres.url())), wording("move.done")), "it is there"
    elsewhere = postgres.url("elsewhere")
    assert says(finished(move(leader, elsewhere), 1), wording("move.already_moved"))


@pytest.mark.nightly(part="databases")
def test_leader_killed_behind_the_decision_restarts_as_a_front_end(
    cluster: Cluster, postgres: Postgres
) -> None:
    """Its commit is durable, and nobody has been told."""
    cluster.wait_leader(everyone=True)
    assert writes(cluster.followers()[0], b"before")()
    lock = locked(postgres, DECIDING)
    moving, leader, one = held_move(cluster, postgres)
    postgres.configure(synchronous_standby_names="one_that_is_away")
    postgres.reload()
    wait_until(lambda: postgres.sql("show synchronous_standby_names") != "")
    lock.rollback()
    lock.close()
    waits = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and query like "
    wait_until(lambda: postgres.sql(waits + "'%begun%'") == "1")
    leader.kill()
    assert not writes(one, b"meanwhile")()
    postgres.configure(synchronous_standby_names="")
    postgres.reload()
    assert says(finished(moving), wording("move.done"))
    cluster.restart(leader)
    all_moved(cluster)
    for number, member in enumerate(cluster.members):
        wait_until(writes(member, b"after %d" % number))
    client = EtcdClient(leader.target)
    found = {kv.key: kv.mod_revision for kv in client.range(b"a", END).kvs}
    client.close()
    assert list(found) == [b"after 0", b"after 1", b"after 2", b"before"]
    assert max(found.values()) < REVISIONS_SKIPPED


@pytest.mark.nightly(part="databases")
@pytest.mark.parametrize("cluster", [1], indirect=True)
def test_status_shows_a_log_move(cluster: Cluster, postgres: Postgres) -> None:
    (member,) = cluster.members
    with locked(postgres, DECIDING):
        moving = move(member, postgres.url())
        wait_until(lambda: waits_for_lock(postgres), 40)
        said = run("status", "--check", f"--data-dir={member.data_dir}", code=3).stdout
        assert says(said, wording("diagnosis.log_moves", address=f"{postgres.url()}…"))
    finished(moving)
    wait_until(writes(member, b"after"))
    assert not says(
        run("status", f"--data-dir={member.data_dir}", code=None).stdout,
        wording("diagnosis.log_moves"),
    )


@pytest.mark.nightly(part="databases")
@pytest.mark.parametrize("cluster", [1, 3], indirect=True)
def test_recover_opens_a_cluster_whose_new_database_is_lost(
    cluster: Cluster, postgres: Postgres
) -> None:
    assert writes(cluster.wait_leader(everyone=True), b"before")()
    lock = locked(postgres, DECIDING)
    moving, leader, _ = held_move(cluster, postgres, at_leader=True)
    postgres.stop(signal.SIGQUIT)
    lock.close()
    wait_until(
        lambda: "kvshim recover" in run("status", f"--data-dir={leader.data_dir}", code=None).stdout
    )
    assert not writes(leader, b"meanwhile")()
    for member in cluster.members:
        member.stop()
    finished(moving, 1)
    done = recover(leader.data_dir, "--yes")
    assert done.returncode == 0, done.stderr
    assert postgres.url() in done.stdout
    about_others = (
        wording("recover.dry_run_compare"),
        wording("recover.others_follow"),
        wording("recover.writes_of_others_lost"),
        wording("recover.new_cluster"),
        wording("recover.never_start_others"),
        wording("recover.rejoin_others"),
    )
    assert says(done.stdout, *about_others) == (len(cluster.members) > 1)
    cluster.members = [leader]
    cluster.restart(leader)
    wait_until(writes(leader, b"after"), 40)
    client = EtcdClient(leader.target)
    assert [kv.key for kv in client.range(b"a", END).kvs] == [b"after", b"before"]
    client.close()


@pytest.mark.nightly(part="databases")
def test_log_move_takes_standbys_and_spares_along(tmp_path: Path, postgres: Postgres) -> None:
    """It has a CA of its own, and the spare no log that could tell it of the move."""
    nodes = [Node(tmp_path, name, *flags) for name, *flags in (("a", *ONE_OF_EACH), "b", "c")]
    first, *others = nodes
    try:
        first.start()
        wait_on_nodes(lambda: first.voters() == 1, "the first node does not come up")
        for node in others:
            node.join(first.join_line())
            wait_on_nodes(
                lambda node=node: node.name in first.names(), f"{node.name} does not join"
            )
        kinds = Counter(("voter", "standby", "spare"))
        wait_on_nodes(lambda: first.roles() == kinds, "they have other roles")
        (spare,) = (node for node in nodes if node.name in first.members_with_role("spare"))
        wait_on_nodes(lambda: put(spare, b"k", b"before"), "the spare serves nobody")

        (standby,) = (node for node in nodes if node.name in first.members_with_role("standby"))
        command = "move", f"--to={postgres.url()}", f"--data-dir={standby.data}"
        with locked(postgres, SENDING):
            assert says(run(*command, code=1).stderr, wording("move.failed"))
        wait_on_nodes(lambda: recorded_move(spare.data) is None, "the spare waits for it")
        put(spare, b"k", b"before")

        run(*command)
        front_ends = Counter({"front end": 3})
        for node in nodes:
            wait_on_nodes(lambda node=node: node.roles() == front_ends, first.log.read_text)
            assert get(node, b"k") == b"before"
            wait_on_nodes(lambda node=node: put(node, b"k", b"before"), f"{node.name} cannot write")
            assert (node.data / "before-move" / "pki").exists()
        spare.kill()
        spare.start()
        wait_on_nodes(lambda: spare.roles() == front_ends, spare.log.read_text)
    finally:
        for node in nodes:
            node.kill()


@pytest.mark.nightly(part="databases")
def test_log_move_of_a_large_store_keeps_writes_and_watches_going(
    cluster: Cluster, postgres: Postgres
) -> None:
    client = EtcdClient(cluster.members[0].target)
    for first in range(0, OBJECTS, OBJECTS_AT_ONCE):
        keys = (b"o/%06d" % number for number in range(first, first + OBJECTS_AT_ONCE))
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE)) for key in keys]
        client.call("etcdserverpb.KV/Txn", pb.TxnRequest(success=puts), pb.TxnResponse)
    writer, watcher = writer_for(cluster), Watcher(cluster.targets()[-1])
    writer.start()
    watcher.start()
    wait_until(lambda: len(writer.acknowledged) > 50)

    assert says(finished(move(cluster.members[-1], postgres.url())), wording("move.done"))

    all_moved(cluster)
    before = len(writer.acknowledged)
    wait_until(lambda: len(writer.acknowledged) > before + 50)
    writer.end()
    found = {kv.key: kv.mod_revision for kv in client.range(b"w/", b"w0").kvs}
    assert writer.acknowledged.items() <= found.items()
    wait_until(lambda: len(watcher.seen) >= len(found))
    watcher.end()
    assert watcher.seen == sorted((revision, key) for key, revision in found.items())
    assert client.range(b"o/", b"o0", count_only=True).count == OBJECTS
    client.close()
    print(f"no write for {writer.longest_gap:.1f} s")
    assert writer.longest_gap < 2 * PAUSE_SECONDS_MAX
