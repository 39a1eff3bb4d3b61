"""Physical compaction: a request waits until the rows of all earlier compactions are removed."""

import asyncio

from kvshim.base.types import Revision
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction


async def test_physical_compaction_waits_for_the_requested_revision() -> None:
    requested = 10
    compaction = PhysicalCompaction(Revision(5), lambda: Revision(requested))
    first = asyncio.create_task(compaction.wait())
    await asyncio.sleep(0)
    requested = 20
    second = asyncio.create_task(compaction.wait())
    for finished, done in ((9, (False, False)), (10, (True, False)), (20, (True, True))):
        compaction.observe(Revision(finished))
        await asyncio.sleep(0)
        assert (first.done(), second.done()) == done
    async with asyncio.timeout(5):
        await compaction.wait()
