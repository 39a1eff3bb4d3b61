"""Reads the whole store again, slowly, to find damage on the disk before the data is needed.

There is one pass a day, in small steps: a step every half a second takes well below one percent of
a core, and 200,000 versions a quarter of an hour. `on_damage` handles what a pass finds. Event
loop; the steps run on threads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from kvshim.base.errors import StorageError
from kvshim.store.mvcc.scrub import Damage, Readable, Scrub

FIRST_PASS_SECONDS = 600.0
PASS_INTERVAL_SECONDS = 24 * 3600.0
STEP_INTERVAL_SECONDS = 0.5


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
                await self._sleep(soon)
            else:
                await self._sleep(self._interval_seconds)

    async def _pass(self) -> None:
        scrub = Scrub(self._store)
        try:
            while not scrub.finished:
                if damage := await self._step(scrub):
                    self.damaged_total += len(damage)
                    await self._on_damage(damage)
                await self._sleep(STEP_INTERVAL_SECONDS)
        finally:
            scrub.cancel()
        self.passes_total += 1
