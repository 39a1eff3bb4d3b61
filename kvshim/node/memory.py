"""The process's memory: Python's garbage collector, caches, and the C library's free memory."""

import gc
from collections.abc import Sequence
from itertools import count
from typing import Protocol

from kvshim.base.heap import return_large_blocks, trim_heap
from kvshim.base.periodic import next_tick

GC_THRESHOLDS = (50_000, 20, 50)
"""Rarer collections than by default: requests leave few cycles, and each pause delays all."""

KEPT_BYTES = 4 << 20
"""glibc returns freed blocks of this size and more to the system, and free memory beyond it at the
end of a heap. By default it raises both bounds as it frees large blocks, and then keeps tens of
MiB. Lower bounds cost CPU: a large list is sent in pieces of a MiB, and each would get new
pages."""

RELEASE_SECONDS = 1.0
"""How often caches shrink. The loop wakes at each whole second anyway."""

TRIM_TICKS = 10
"""Free memory goes back to the system at each tenth release only: a busy node reuses it at once."""


class Shrinkable(Protocol):
    """Holds data in memory that it can read from the disk again."""

    def release_memory(self) -> None:
        """Drop what is unlikely to be needed soon. Must not wait. Event loop."""


async def release_unused_memory(caches: Sequence[Shrinkable]) -> None:
    """Keep the caches in proportion to the present load, until cancelled."""
    for tick in count():
        await next_tick(RELEASE_SECONDS)
        for cache in caches:
            cache.release_memory()
        if tick % TRIM_TICKS == 0:
            trim_heap()


def tune_memory() -> None:
    """Exempt existing objects from collection, collect less often, return large blocks.

    Called once, when the node is ready and everything long-lived exists.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    return_large_blocks(KEPT_BYTES)
