"""Runs `kvshim move` under load, and holds it at a chosen step."""

import asyncio
import subprocess
import threading
import time
from collections.abc import Callable

import grpc
import psycopg

from kvshim.pb.etcd import rpc_pb2 as pb
from pglog.database import Database
from tests.support.grpc_client import EtcdClient
from tests.support.ledger import Writer
from tests.support.messages import without_progress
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


def writer_for(cluster: Cluster) -> Writer:
    """A writer of the keys that `Watcher` watches."""
    return Writer(cluster.members, keys=b"w/%06d", timeout_seconds=5.0, retry_seconds=0.02)


class Watcher(threading.Thread):
    """Watches at one member, and resumes whenever the stream breaks."""

    def __init__(self, target: str) -> None:
        super().__init__(daemon=True)
        self._client = EtcdClient(target)
        self._over = threading.Event()
        self._cancellations: list[pb.WatchResponse] = []
        self.seen: list[tuple[int, bytes]] = []

    def run(self) -> None:
        following = 1
        while not self._over.is_set():
            try:
                with self._client.watch_stream() as stream:
                    stream.send_create(b"w/", b"w0", start_revision=following)
                    while not self._over.is_set():
                        response = stream.next(1.0)
                        if response.canceled:
                            self._cancellations.append(response)
                        for event in response.events:
                            self.seen.append((event.kv.mod_revision, event.kv.key))
                            following = event.kv.mod_revision + 1
            except grpc.RpcError, AssertionError:
                time.sleep(0.05)

    def end(self) -> None:
        self._over.set()
        self.join()
        self._client.close()
        assert not self._cancellations, self._cancellations


def move(member: Member, url: str, *options: str) -> subprocess.Popen[str]:
    command = [KVSHIM, "move", f"--to={url}", f"--data-dir={member.data_dir}", *options]
    pipe = subprocess.PIPE
    return subprocess.Popen(command, stdout=pipe, stderr=subprocess.STDOUT, text=True)


def finished(moving: subprocess.Popen[str], code: int = 0) -> str:
    said, _ = moving.communicate(timeout=60)
    assert moving.returncode == code, said
    return without_progress(said)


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


def wait_until_held(postgres: Postgres, lock: psycopg.Connection, moving) -> None:
    holder = lock.info.backend_pid
    blocked = f"select count(*) from pg_stat_activity where {holder} = any(pg_blocking_pids(pid))"
    wait_until(lambda: moving.poll() is not None or postgres.sql(blocked) != "0", 40)
    assert moving.poll() is None, moving.communicate()[0]
