"""SIGKILL at random moments loses no acknowledged write, and changes or repeats no revision.

The page cache survives SIGKILL, so these tests are about the order of append, apply and reply, and
about recovery. `tests/system/powercut` shows what fsync is for.
"""

import random
import time
from pathlib import Path

import pytest

from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.system.crash.ledger import Ledger
from tests.system.crash.writer import Writer

KILLS = 10
KILLS_LONG = 50
WRITERS = 6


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
