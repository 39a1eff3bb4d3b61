"""Reads the whole store again, to find damage on the disk before the data is needed.

There is one pass a day, with a pause after each step. A large store is read in one long step, since
that costs its disk the least (`mvcc.scrub`). `on_damage` handles what a pass finds. Event loop; the
steps run on threads.
"""

import asyncio
from collections.abc import Awaitable, Callable

from kvshim.base.errors import StorageError
from kvshim.store.mvcc.scrub import Damage, Readable, Scrub

FIRST_PASS_SECONDS = 600.0
PASS_INTERVAL_SECONDS = 24 * 3600.0
STEP_INTERVAL_SECONDS = 0.5
RETRY_SHARE = 200
"""Passes that fail take a two-hundredth of the time at most."""


class Scrubber:
    """Scrubs until cancelled.

    `step` runs one step of a pass on a thread, and `on_damage` is called with the damage that a
    step finds.
    """

    def __init__(
        self,
        store: Readable,
        step: Callable[[Scrub], Awaitable[list[Damage]]],
        on_damage: Callable[[list[Damage]], Awaitable[None]],
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        interval_seconds: float = PASS_INTERVAL_SECONDS,
    ) -> None:
        self._store = store
        self._step = step
        self._on_damage = on_damage
        self._sleep = sleep
        self._interval_seconds = interval_seconds
        self._read_seconds = 0.0
        self.damaged_total = 0
        self.passes_total = 0

    async def run(self) -> None:
        """Run one pass soon after the start, then one every interval."""
        soon = min(FIRST_PASS_SECONDS, self._interval_seconds)
        await self._sleep(soon)
        while True:
            try:
                await self._pass()
            except StorageError:  # no sign of damage, such as a lack of file descriptors
                by_cost = min(RETRY_SHARE * self._read_seconds, self._interval_seconds)
                await self._sleep(max(soon, by_cost))
            else:
                await self._sleep(self._interval_seconds)

    async def _pass(self) -> None:
        scrub, self._read_seconds = Scrub(self._store), 0.0
        try:
            while not scrub.finished:
                if damage := await self._timed_step(scrub):
                    self.damaged_total += len(damage)
                    await self._on_damage(damage)
                await self._sleep(STEP_INTERVAL_SECONDS)
        finally:
            scrub.cancel()
        self.passes_total += 1

    async def _timed_step(self, scrub: Scrub) -> list[Damage]:
        clock = asyncio.get_running_loop().time
        began = clock()
        try:
            return await self._step(scrub)
        finally:
            self._read_seconds += clock() - began
