"""`kvshim move`: a cluster's log goes to PostgreSQL while clients write and watch."""

import time
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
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
    writer_for,
    writes,
)
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster


@pytest.fixture(params=[3])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path) as formed:
        formed.start()
        yield formed


@pytest.mark.parametrize("cluster", [1, 3], indirect=True)
def test_log_move_keeps_writes_and_watches_going(cluster: Cluster, postgres: Postgres) -> None:
    first, last = cluster.members[0], cluster.members[-1]
    client = EtcdClient(first.target)
    lease = client.grant(600).ID
    client.put(b"leased", b"v", lease=lease)
    writer, watcher = writer_for(cluster), Watcher(last.target)
    writer.start()
    watcher.start()
    time.sleep(1.0)

    assert says(finished(move(last, postgres.url())), wording("move.done"))

    for member in cluster.members:
        wait_until(lambda member=member: is_front_end(member), 40)
    before = len(writer.acknowledged)
    wait_until(lambda: len(writer.acknowledged) > before + 50, 40)
    writer.end()
    stored = client.range(b"w/", b"w0")
    found = {kv.key: kv.mod_revision for kv in stored.kvs}
    assert writer.acknowledged.items() <= found.items()
    assert all(kv.version == 1 for kv in stored.kvs)
    wait_until(lambda: len(watcher.seen) >= len(found), 40)
    watcher.end()
    assert watcher.seen == sorted((revision, key) for key, revision in found.items())
    assert stored.header.revision < 1_000_000_000
    assert client.time_to_live(lease, keys=True).keys == [b"leased"]
    client.close()
    assert writer.longest_gap < PAUSE_SECONDS_MAX
    print(f"{len(found)} writes, none for {writer.longest_gap:.1f} s")

    first.stop()
    cluster.restart(first)  # with the flags of a member
    wait_until(lambda: is_front_end(first), 40)
    assert writes(first, b"after")()
    assert (first.data_dir / "before-move" / "raft.db").exists()


@pytest.mark.nightly(part="databases")
def test_log_move_is_taken_back_until_a_dead_leader_returns(
    cluster: Cluster, postgres: Postgres
) -> None:
    cluster.wait_leader(everyone=True)
    assert writes(cluster.followers()[0], b"before")()
    with locked(postgres, SENDING):
        moving, leader, other = held_move(cluster, postgres)
        assert not writes(other, b"meanwhile")()
        leader.kill()
        wait_until(writes(other, b"again"), 20)
        cluster.restart(leader)
        cluster.wait_leader(everyone=True)
        assert not is_front_end(leader)
        assert postgres.sql("select epoch from kvshim.log") == "0"

    assert says(finished(moving), wording("move.done"))
    for member in cluster.members:
        wait_until(lambda member=member: is_front_end(member), 40)
    assert writes(leader, b"moved")()
    client = EtcdClient(leader.target)
    assert [kv.key for kv in client.range(b"a", END).kvs] == [b"again", b"before", b"moved"]
    client.close()


@pytest.mark.nightly(part="databases")
def test_log_move_is_finished_by_the_next_leader(cluster: Cluster, postgres: Postgres) -> None:
    cluster.wait_leader(everyone=True)
    assert writes(cluster.followers()[0], b"before")()
    with locked(postgres, DECIDING):
        moving, leader, one = held_move(cluster, postgres)
        (two,) = (member for member in cluster.members if member not in (leader, one))
        leader.kill()
        cluster_client = EtcdClient(one.target)
        with pytest.raises(grpc.RpcError):  # the database may decide at any moment
            cluster_client.call(
                "etcdserverpb.KV/Range", pb.RangeRequest(key=b"before"), pb.RangeResponse, timeout=3
            )
        stale = cluster_client.range(b"before", serializable=True)
        assert stale.count == 1
        cluster_client.close()
    assert says(finished(moving), wording("move.done"))
    for member in (one, two):
        wait_until(lambda member=member: is_front_end(member), 40)
    wait_until(writes(two, b"after"))

    cluster.restart(leader)  # it was away when the log moved, and must not go on with the old one
    wait_until(lambda: is_front_end(leader), 40)
    client = EtcdClient(leader.target)
    assert client.range(b"a", END).count == 2
    client.close()


def test_log_move_is_refused_before_anything_changes(cluster: Cluster, postgres: Postgres) -> None:
    leader = cluster.wait_leader(everyone=True)
    away = cluster.followers()[0]
    away.kill()
    said = finished(move(leader, postgres.url()), 1)
    assert says(
        said,
        wording("move.member_refuses", name=away.name, reason=wording("move.member_unreachable")),
    )
    cluster.restart(away)
    cluster.wait_leader(everyone=True)
    finished(move(leader, "postgresql://u:secret@127.0.0.1/x"), 2)
    assert says(
        finished(move(leader, postgres.url().replace("/postgres", "/nowhere")), 1),
        wording("pglog.unusable"),
    )
    assert writes(leader, b"still")()
