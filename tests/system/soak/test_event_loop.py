"""The event loop of a serving node waits for nothing: no disk, no batch, no lock."""

import os
import threading
from collections.abc import Callable
from pathlib import Path

import grpc
import pytest

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.slow_disk import PROGRAM, Pace

WATCH = Path(__file__).parents[2] / "support" / "loop_watch"
ROUNDS = 3
KEYS = 4096
KEYS_A_TXN = 128


@pytest.fixture
def report(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name, value in Pace(40, 80, spike_ms=400, spike_every=20).environment().items():
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("LOOP_WATCH", str(tmp_path / "slept"))
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join((str(WATCH), str(WATCH.parents[2]))))
    return tmp_path / "slept"


def fill(client: EtcdClient, prefix: bytes) -> None:
    for first in range(0, KEYS, KEYS_A_TXN):
        puts = [
            pb.RequestOp(request_put=pb.PutRequest(key=b"%s%06d" % (prefix, key), value=b"v" * 500))
            for key in range(first, first + KEYS_A_TXN)
        ]
        client.call("etcdserverpb.KV/Txn", pb.TxnRequest(success=puts), pb.TxnResponse)


def write_and_delete(client: EtcdClient) -> None:
    for number in range(ROUNDS):
        prefix = b"many-%d/" % number
        fill(client, prefix)
        client.delete(prefix, prefix_end(prefix))
        client.compact(client.revision() - 1, physical=True)


def read(client: EtcdClient) -> None:
    client.put(b"key", b"value")
    client.range(b"key", serializable=True)
    client.range(b"key")
    client.list_prefix(b"many-")


def maintain(client: EtcdClient) -> None:
    client.hash_kv()
    client.status()
    client.defragment()
    lease = client.grant(60).ID
    client.put(b"leased", lease=lease)
    client.revoke(lease)
    snapshot = client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")
    assert sum(len(part) for part in snapshot(b"", timeout=60))


@pytest.mark.long
def test_event_loop_of_a_serving_node_never_blocks(tmp_path: Path, report: Path) -> None:
    store = Datastore(Kind.KVSHIM, tmp_path, program=PROGRAM)
    store.start()
    over = threading.Event()
    failures: list[grpc.RpcError] = []

    def repeat(work: Callable[[EtcdClient], None]) -> None:
        client = EtcdClient(store.target)
        try:
            while not over.is_set():
                work(client)
        except grpc.RpcError as error:
            failures.append(error)
        finally:
            client.close()

    others = [threading.Thread(target=repeat, args=(work,)) for work in (read, read, maintain)]
    try:
        for thread in others:
            thread.start()
        client = EtcdClient(store.target)
        write_and_delete(client)
        client.close()
    finally:
        over.set()
        for thread in others:
            thread.join()
        slept = report.read_text() if report.exists() else ""
        store.stop()
    assert failures == []
    assert slept == ""
