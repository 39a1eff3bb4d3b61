"""`kvshim move`: a cluster's log goes to PostgreSQL while clients write and watch."""

from __future__ import annotations

import asyncio
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import grpc
import psycopg
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from pglog.database import Database
from tests.support.grpc_client import EtcdClient
from tests.support.messages import says, wording
from tests.support.postgres import Postgres
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member

PAUSE_SECONDS_MAX = 15.0
"""Three processes start again, on two busy cores."""

END = b"\0"

# Locks that hold a move: while members check the database, while the leader sends its store, and
# while the database decides.
CHECKING = "lock table kvshim.log in access exclusive mode"
SENDING = "lock table kvshim.snapshots in exclusive mode"
DECIDING = "select * from kvshim.log for update"


class Writer(threading.Thread):
    """Puts each key once, at any member that answers."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self._targets = cluster.targets()
        self._over = threading.Event()
        self.acknowledged: dict[bytes, int] = {}
        self.longest_pause = 0.0

    def run(self) -> None:
        clients = [EtcdClient(target) for target in self._targets]
        last = time.monotonic()
        for attempt in count():
            if self._over.is_set():
                break
            key = b"w/%06d" % attempt
            request = pb.PutRequest(key=key, value=b"once")
            client = clients[attempt % len(clients)]
            try:
                answer = client.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=5.0)
            except grpc.RpcError:
                time.sleep(0.02)
                continue
            self.acknowledged[key] = answer.header.revision
            self.longest_pause = max(self.longest_pause, time.monotonic() - last)
            last = time.monotonic()
        for client in clients:
            client.close()

    def end(self) -> None:
        self._over.set()
        self.join()


class Watcher(threading.Thread):
    """Watches at one member, and resumes whenever the stream breaks."""

    def __init__(self, target: str) -> None:
        super().__init__(daemon=True)
        self._client = EtcdClient(target)
        self._over = threading.Event()
        self.seen: list[tuple[int, bytes]] = []

    def run(self) -> None:
        following = 1
        while not self._over.is_set():
            try:
                with self._client.watch_stream() as stream:
                    stream.send_create(b"w/", b"w0", start_revision=following)
                    while not self._over.is_set():
                        response = stream.next(1.0)
                        assert not response.compact_revision
                        self.seen += [(e.kv.mod_revision, e.kv.key) for e in response.events]
                        following = max(following, response.header.revision + 1)
            except (grpc.RpcError, AssertionError):
                time.sleep(0.05)

    def end(self) -> None:
        self._over.set()
        self.join()
        self._client.close()


@pytest.fixture(params=[3])
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(request.param, tmp_path) as formed:
        formed.start()
        yield formed


def move(member: Member, url: str, *options: str) -> subprocess.Popen[str]:
    command = [KVSHIM, "move", f"--to={url}", f"--data-dir={member.data_dir}", *options]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdout=pipe, stderr=subprocess.STDOUT, text=True)


def finished(moving: subprocess.Popen[str], code: int = 0) -> str:
    said, _ = moving.communicate(timeout=60)
    assert moving.returncode == code, said
    return said


def is_front_end(member: Member) -> bool:
    """Does the member run as a front end? These use TLS with their own keys."""
    try:
        client = EtcdClient(member.target)
        listed = client.members().members
        client.close()
    except grpc.RpcError:
        return False
    return all(url.startswith("https://") for one in listed for url in one.peerURLs)


def writes(member: Member, key: bytes) -> Callable[[], bool]:
    def write() -> bool:
        client = EtcdClient(member.target)
        try:
            request = pb.PutRequest(key=key, value=b"v")
            client.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=2.0)
        except grpc.RpcError:
            return False
        finally:
            client.close()
        return True

    return write


@pytest.mark.parametrize("cluster", [1, 3], indirect=True)
def test_log_move_keeps_writes_and_watches_going(cluster: Cluster, postgres: Postgres) -> None:
    first, last = cluster.members[0], cluster.members[-1]
    client = EtcdClient(first.target)
    lease = client.grant(600).ID
    client.put(b"leased", b"v", lease=lease)
    writer, watcher = Writer(cluster), Watcher(last.target)
    writer.start()
    watcher.start()
    time.sleep(1.0)
    before = len(writer.acknowledged)

    assert says(finished(move(last, postgres.url())), wording("move.done"))

    for member in cluster.members:
        wait_until(lambda member=member: is_front_end(member), 40)
    wait_until(lambda: len(writer.acknowledged) > before + 50)
    writer.end()
    stored = client.range(b"w/", b"w0")
    found = {kv.key: kv.mod_revision for kv in stored.kvs}
    assert writer.acknowledged.items() <= found.items()
    assert all(kv.version == 1 for kv in stored.kvs)
    wait_until(lambda: len(watcher.seen) >= len(found))
    watcher.end()
    assert watcher.seen == sorted((revision, key) for key, revision in found.items())
    assert stored.header.revision < 1_000_000_000
    assert client.time_to_live(lease, keys=True).keys == [b"leased"]
    client.close()
    assert writer.longest_pause < PAUSE_SECONDS_MAX
    print(f"{len(found)} writes, none for {writer.longest_pause:.1f} s")

    first.stop()
    cluster.restart(first)  # with the flags of a member
    wait_until(lambda: is_front_end(first), 40)
    assert writes(first, b"after")()
    assert (first.data_dir / "before-move" / "raft.db").exists()


def locked(postgres: Postgres, statement: str) -> psycopg.Connection[tuple[object, ...]]:
    """Hold a lock that the move needs, inside the block."""
    asyncio.run(Database.open(postgres.url()))  # makes the tables
    connection = psycopg.connect(postgres.url())
    connection.execute(statement)
    return connection


def waits_for_lock(postgres: Postgres) -> bool:
    return postgres.sql("select count(*) from pg_locks where not granted") != "0"


def held_move(
    cluster: Cluster, postgres: Postgres, *, at_leader: bool = False
) -> tuple[subprocess.Popen[str], Member, Member]:
    """Start a move and wait until a lock holds it up.

    Returns the command, the leader, and the member that was asked.
    """
    leader = cluster.wait_leader(everyone=True)
    asked = leader if at_leader else next(m for m in cluster.members if m is not leader)
    moving = move(asked, postgres.url())
    wait_until(lambda: moving.poll() is not None or waits_for_lock(postgres), 40)
    assert moving.poll() is None, moving.communicate()[0]
    return moving, cluster.wait_leader(), asked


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
