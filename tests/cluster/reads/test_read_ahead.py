"""Read-ahead returns pieces in order, and stops while the client is slow."""

import asyncio
import random
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvshim.base.errors import RevisionCompacted
from kvshim.cluster.reads.read_ahead import PIECES_AHEAD, ReadAhead
from tests.support.seeds import run_seed
from tests.support.waiting import async_wait_until


@pytest.fixture
def threads() -> Iterator[ThreadPoolExecutor]:
    with ThreadPoolExecutor(4) as executor:
        yield executor


pytestmark = pytest.mark.seeded


class Source:
    """Returns the pieces 1 to `last`, then an empty one; fails after piece `fails_after`."""

    def __init__(self, last: int, fails_after: int | None = None, delay: float = 0.0) -> None:
        self.read_total = 0
        self.at_once = 0
        self.at_once_max = 0
        self._last = last
        self._fails_after = fails_after
        self._delay = delay
        self._chance = random.Random(f"{run_seed()} source")
        self._lock = threading.Lock()

    def read(self) -> bytes:
        with self._lock:
            self.at_once += 1
            self.at_once_max = max(self.at_once, self.at_once_max)
        time.sleep(self._delay * self._chance.random())
        try:
            if self.read_total == self._fails_after:
                raise RevisionCompacted
            self.read_total += 1
            return b"%d" % self.read_total if self.read_total <= self._last else b""
        finally:
            with self._lock:
                self.at_once -= 1


async def collect(ahead: ReadAhead[bytes], delay: float = 0.0) -> list[bytes]:
    pieces, chance = [], random.Random(run_seed())
    while piece := await asyncio.wait_for(ahead.next(), 5):
        pieces.append(piece)
        if delay:
            await asyncio.sleep(delay * chance.random())
    return pieces


@pytest.mark.parametrize(("reading", "taking"), [(0, 0), (0.002, 0), (0, 0.002), (0.002, 0.002)])
async def test_read_ahead_returns_pieces_in_order(
    threads: ThreadPoolExecutor, reading: float, taking: float
):
    source = Source(200, delay=reading)
    pieces = await collect(ReadAhead(threads, source.read), taking)
    assert pieces == [b"%d" % number for number in range(1, 201)]
    assert source.at_once_max == 1


async def test_read_ahead_stops_for_a_slow_client(threads: ThreadPoolExecutor):
    source = Source(100)
    ahead = ReadAhead(threads, source.read)
    for taken in range(5):
        await async_wait_until(lambda taken=taken: source.read_total >= taken + PIECES_AHEAD)
        await asyncio.sleep(0.05)
        assert source.read_total == taken + PIECES_AHEAD
        await ahead.next()


async def test_read_ahead_returns_pieces_before_the_error(threads: ThreadPoolExecutor):
    ahead = ReadAhead(threads, Source(100, fails_after=2).read)
    await asyncio.sleep(0.05)
    assert [await ahead.next(), await ahead.next()] == [b"1", b"2"]
    with pytest.raises(RevisionCompacted):
        await asyncio.wait_for(ahead.next(), 5)


async def test_short_read_waits_for_one_piece_of_a_long_list():
    source = Source(1000, delay=0.002)
    with ThreadPoolExecutor(1) as executor:
        ahead = ReadAhead(executor, source.read)
        reading = asyncio.create_task(collect(ahead))
        await asyncio.sleep(0.02)
        before = source.read_total
        during = await asyncio.wrap_future(executor.submit(lambda: source.read_total))
        assert during <= before + 2
        assert len(await reading) == 1000
