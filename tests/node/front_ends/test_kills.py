"""Writers are killed and PostgreSQL crashes while clients write: nothing acknowledged is lost."""

import random
import signal
import time

import pytest

from tests.node.front_ends.conftest import Start
from tests.support.ledger import Writer
from tests.support.postgres import Postgres

pytestmark = pytest.mark.ci

SECONDS = 12.0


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
