"""Writers are killed and PostgreSQL crashes while clients write: nothing acknowledged is lost."""

from __future__ import annotations

import random
import signal
import threading
import time
from itertools import count

import grpc

from kvshim.pb.etcd import rpc_pb2 as pb
from tests.node.front_ends.conftest import FrontEnd, Start
from tests.support.grpc_client import EtcdClient
from tests.support.postgres import Postgres

SECONDS = 12.0


class Writer(threading.Thread):
    """Puts each key once, at any front end that answers."""

    def __init__(self, ends: list[FrontEnd], number: int) -> None:
        super().__init__(daemon=True)
        self._ends = ends
        self._number = number
        self._over = threading.Event()
        self.acknowledged: dict[bytes, int] = {}
        self.longest_gap = 0.0

    def run(self) -> None:
        last = time.monotonic()
        clients: dict[str, EtcdClient] = {}
        for attempt in count():
            if self._over.is_set():
                break
            end = self._ends[(self._number + attempt) % len(self._ends)]
            client = clients.setdefault(end.target, EtcdClient(end.target))
            key = b"%d/%d" % (self._number, attempt)
            request = pb.PutRequest(key=key, value=b"once")
            try:
                answer = client.call("etcdserverpb.KV/Put", request, pb.PutResponse, timeout=8.0)
            except grpc.RpcError:
                time.sleep(0.01)
                continue
            self.acknowledged[key] = answer.header.revision
            self.longest_gap = max(self.longest_gap, time.monotonic() - last)
            last = time.monotonic()
        for client in clients.values():
            client.close()

    def end(self) -> None:
        self._over.set()
        self.join()


def test_nothing_acknowledged_is_lost(start: Start, postgres: Postgres, seed: int) -> None:
    chance = random.Random(seed)
    ends = [start() for _ in range(3)]
    writers = [Writer(ends, number) for number in range(4)]
    with ends[0].client.watch_stream() as stream:
        stream.create(b"\0", b"\0")
        for writer in writers:
            writer.start()
        until_seconds = time.monotonic() + SECONDS
        while time.monotonic() < until_seconds:
            time.sleep(chance.uniform(0.5, 1.5))
            victim = chance.choice(["one", "two", "database"])
            if victim == "database":
                postgres.stop(signal.SIGQUIT)
                postgres.start()
            else:  # the first one watches
                end = ends[1 if victim == "one" else 2]
                end.kill()
                end.start()
        for writer in writers:
            writer.end()
        acknowledged = {k: r for writer in writers for k, r in writer.acknowledged.items()}
        stored = ends[0].client.range(b"\0", b"\0").kvs
        watched = [event.kv for event in stream.events(len(stored))]
    found = {kv.key: kv.mod_revision for kv in stored}
    assert all(kv.version == 1 for kv in stored)
    assert acknowledged.items() <= found.items()
    assert [kv.mod_revision for kv in watched] == sorted(found.values())
    assert {end.client.revision() for end in ends} == {max(found.values())}
    assert len({end.client.hash_kv().hash for end in ends}) == 1
    print(f"{len(acknowledged)} acknowledged, {max(w.longest_gap for w in writers):.1f} s gap")
