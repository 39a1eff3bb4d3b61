"""The scrubber: the rhythm of its passes, and the damage that it finds."""

import asyncio
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StorageError
from kvshim.base.types import LeaseID
from kvshim.cluster.integrity.scrubber import (
    FIRST_PASS_SECONDS,
    PASS_INTERVAL_SECONDS,
    STEP_INTERVAL_SECONDS,
    Scrubber,
)
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.scrub import Damage, Scrub
from kvshim.store.mvcc.store import Store

pytestmark = pytest.mark.tiny_limits


class ScrubbedStore:
    """A real store, and a `sleep` that records its calls and ends the scrubber after two passes."""

    def __init__(self, path: Path) -> None:
        self.store = Store(Backend.open(path))
        self.sleeps: list[float] = []
        self.damage: list[Damage] = []
        self.scrubber = Scrubber(self.store, self.step, self.on_damage, self.sleep)

    async def step(self, scrub: Scrub) -> list[Damage]:
        return await asyncio.to_thread(scrub.step)

    async def on_damage(self, found: list[Damage]) -> None:
        self.damage += found

    async def sleep(self, seconds: float) -> None:
        self.sleeps.append(seconds)
        if self.scrubber.passes_total == 2:
            raise asyncio.CancelledError

    async def run(self) -> None:
        await asyncio.gather(self.scrubber.run(), return_exceptions=True)

    def fill(self, keys: int) -> None:
        with self.store.write() as batch:
            txn = batch.begin()
            for number in range(keys):
                txn.put(b"key%04d" % number, b"value", LeaseID(0))
            txn.finish()
            batch.set_applied(1, 1)


async def test_scrubber_reads_an_undamaged_store_in_slow_passes(tmp_path):
    scrubbed = ScrubbedStore(tmp_path / "kv-1.db")
    scrubbed.fill(300)
    await scrubbed.run()
    assert (scrubbed.damage, scrubbed.scrubber.damaged_total) == ([], 0)
    assert scrubbed.sleeps[0] == FIRST_PASS_SECONDS
    assert scrubbed.sleeps.count(PASS_INTERVAL_SECONDS) == 2
    assert scrubbed.sleeps.count(STEP_INTERVAL_SECONDS) >= 2 * (300 // 128)
    scrubbed.store.backend.close()


async def test_scrubber_reports_damage_in_each_pass(tmp_path):
    # Given a store with a value that another program has changed
    path = tmp_path / "kv-1.db"
    scrubbed = ScrubbedStore(path)
    scrubbed.fill(10)
    scrubbed.store.backend.close()
    outside = apsw.Connection(str(path))
    outside.execute(
        "UPDATE history SET value = x'00' WHERE key = CAST('key0003' AS BLOB)"
    ).fetchall()
    outside.close()
    # When the scrubber reads it
    scrubbed = ScrubbedStore(path)
    await scrubbed.run()
    # Then both passes find it
    assert scrubbed.damage
    assert scrubbed.scrubber.damaged_total == len(scrubbed.damage)
    scrubbed.store.backend.close()


async def test_scrubber_does_not_take_a_store_that_it_cannot_open_for_damaged(tmp_path):
    path = tmp_path / "kv-1.db"
    scrubbed = ScrubbedStore(path)
    scrubbed.fill(10)
    away = path.rename(tmp_path / "away")

    async def step(scrub: Scrub) -> list[Damage]:
        try:
            return scrub.step()
        finally:
            if away.exists():
                away.rename(path)

    scrubbed.scrubber = Scrubber(scrubbed.store, step, scrubbed.on_damage, scrubbed.sleep)
    await scrubbed.run()
    assert (scrubbed.damage, scrubbed.scrubber.passes_total) == ([], 2)
    scrubbed.store.backend.close()


@pytest.mark.virtual_time
@pytest.mark.parametrize(("seconds", "passes"), [(100, 5), (3000, 2)])
async def test_scrubber_repeats_a_costly_pass_that_fails_rarely_but_daily(
    tmp_path, seconds, passes
):
    scrubbed, begun = ScrubbedStore(tmp_path / "kv-1.db"), []

    async def step(scrub: Scrub) -> list[Damage]:
        begun.append(scrub)
        await asyncio.sleep(seconds)
        raise StorageError("out of memory")

    with pytest.raises(TimeoutError):
        await asyncio.wait_for(Scrubber(scrubbed.store, step, scrubbed.on_damage).run(), 26 * 3600)
    scrubbed.store.close()
    assert len(begun) == passes
