"""SIGKILL at random moments loses no acknowledged write, and changes or repeats no revision.

The page cache survives SIGKILL, so these tests are about the order of append, apply and reply, and
about recovery. `tests/system/powercut` shows what fsync is for.
"""

from __future__ import annotations

import random
import threading
import time
from pathlib import Path

import grpc
import pytest

from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.system.crash.ledger import Ledger, Ops, send

KILLS = 10
KILLS_LONG = 50
WRITERS = 6


class Writer(threading.Thread):
    """Writes unique values, one after the other, until the server is gone."""

    def __init__(self, name: str, target: str, ledger: Ledger, rng: random.Random) -> None:
        super().__init__(name=name, daemon=True)
        self.target = target
        self.ledger = ledger
        self.rng = rng
        self.deletable: list[bytes] = []
        self.last_revision = 0

    def run(self) -> None:
        client = EtcdClient(self.target)
        try:
            number = 0
            while True:
                ops = self.some_ops(number)
                self.ledger.sent(ops)
                revision = send(client, ops)
                self.ledger.answered(ops, revision)
                assert revision > self.last_revision
                self.last_revision = revision
                self.deletable += [key for key, value in ops if value is not None]
                number += 1
        except grpc.RpcError:
            pass
        finally:
            client.close()

    def some_ops(self, number: int) -> Ops:
        key = f"{self.name}/{number}".encode()
        value = key + b"." * self.rng.choice([0, 100, 3_000])
        choice = self.rng.random()
        if choice < 0.1 and self.deletable:
            return ((self.deletable.pop(), None),)
        if choice < 0.3:
            return ((key + b"/a", value), (key + b"/b", value))
        return ((key, value),)


def kill_while_starting(store: Datastore, seconds: float) -> None:
    """Send SIGKILL before, during, or just after recovery."""
    store.spawn(store.command())
    time.sleep(seconds)
    store.kill()


def write_until_killed(
    store: Datastore, ledger: Ledger, rng: random.Random, turn: int, seconds: float
) -> list[Writer]:
    """Run several writers, and send SIGKILL meanwhile."""
    writers = [
        Writer(f"{turn}-{number}", store.target, ledger, random.Random(rng.random()))
        for number in range(WRITERS)
    ]
    for writer in writers:
        writer.start()
    time.sleep(seconds)
    store.kill()
    for writer in writers:
        writer.join(20)
        assert not writer.is_alive()
    return writers


@pytest.mark.timeout(400)
@pytest.mark.long
@pytest.mark.parametrize(
    "kills", [KILLS, pytest.param(KILLS_LONG, marks=pytest.mark.nightly(part="clusters"))]
)
def test_sigkill_at_random_moments_loses_no_acknowledged_write(
    tmp_path: Path, request: pytest.FixtureRequest, kills: int, seed: int
) -> None:
    rng = random.Random(seed)
    ledger = Ledger()
    store = Datastore(Kind(request.config.getoption("--datastore")), tmp_path)
    try:
        for turn in range(kills):
            if turn % 8 == 4:
                kill_while_starting(store, rng.uniform(0.2, 0.8))
            store.start()
            client = EtcdClient(store.target)
            if turn % 10 == 0:
                ledger.check(client)
            client.close()
            write_until_killed(store, ledger, rng, turn, rng.uniform(0.005, 0.25))
        store.start()
        client = EtcdClient(store.target)
        ledger.check(client)
        client.close()
    finally:
        store.stop()
    print(f"{kills} kills, {len(ledger.acknowledged)} acknowledged")
    assert len(ledger.acknowledged) > 10 * kills
