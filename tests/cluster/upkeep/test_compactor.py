"""Automatic compaction: what it keeps, and when it runs, as in etcd."""

import asyncio

from kvshim.base.errors import ClusterHasNoLeader
from kvshim.base.types import Revision
from kvshim.cluster.upkeep.compactor import REVISION_INTERVAL_SECONDS, Compactor


class FakeStore:
    """A store that gains one revision a second, by a clock that only `sleep` moves."""

    def __init__(self, until: float) -> None:
        self.time = 0.0
        self.until = until
        self.failures = 0
        self.compactions: list[tuple[float, int]] = []

    def revision(self) -> Revision:
        return Revision(1 + int(self.time))

    async def compact(self, revision: Revision) -> None:
        if self.failures:
            self.failures -= 1
            raise ClusterHasNoLeader
        self.compactions.append((self.time, revision))

    async def sleep(self, seconds: float) -> None:
        self.time += seconds
        if self.time > self.until:
            raise asyncio.CancelledError

    def compactor(self) -> Compactor:
        return Compactor(self.revision, self.compact, lambda: self.time, self.sleep)


async def finish(store: FakeStore, run) -> list[tuple[float, int]]:
    await asyncio.gather(run, return_exceptions=True)
    return store.compactions


async def test_periodic_compaction_keeps_at_least_one_period():
    store = FakeStore(until=305)
    done = await finish(store, store.compactor().run_periodic(100.0))
    # As in etcd, the oldest sample is one period and one step old: never less than configured.
    assert done == [(100.0, 1), (200.0, 91), (300.0, 191)]


async def test_periodic_compaction_runs_every_hour_after_a_long_first_period():
    store = FakeStore(until=3 * 3600 + 10)
    done = await finish(store, store.compactor().run_periodic(2 * 3600.0))
    assert [time for time, _ in done] == [7200.0, 10800.0]
    assert [int(time) - revision for time, revision in done] == [7199, 7559]


async def test_periodic_compaction_retries_a_failure_at_the_next_sample():
    store = FakeStore(until=125)
    store.failures = 1
    done = await finish(store, store.compactor().run_periodic(100.0))
    assert done == [(110.0, 1)]


async def test_revision_compaction_keeps_the_last_revisions():
    store = FakeStore(until=2 * REVISION_INTERVAL_SECONDS + 1)
    done = await finish(store, store.compactor().run_by_revision(400))
    assert done == [(600.0, 201)]
