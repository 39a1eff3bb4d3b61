"""Under load, a full backup is taken between two entries of one file of changes.

The random steps seldom make such a backup the oldest one that retention keeps.
"""

import asyncio

import pytest

from kvshim.backup.layout import catalog
from tests.system.backup_months.checks import listing
from tests.system.backup_months.generator import run
from tests.system.backup_months.steps import Steps
from tests.system.backup_months.virtual_time import HOUR_MS

pytestmark = [pytest.mark.long, pytest.mark.ci]

ATTEMPTS_MAX = 20
WRITE_SECONDS = 0.1
"""A write must follow the copy before the sender uploads the changes that it waits for."""


async def newest_backup(world):
    """Its entry, and whether one file holds both that and the next entry."""
    (listed,) = await listing(world)
    timeline, backup = listed.history.full_backups[-1]
    files = (await catalog.with_changes(world.bucket, timeline, 0)).changes
    return backup.index, any(file.first <= backup.index < file.last.index for file in files)


def test_backup_within_a_file_is_restored_also_as_the_base_of_retention(seed):
    taken = []

    async def back_up_within_a_file(steps):
        world, (sender,) = steps.world, steps.real.senders
        for _ in range(ATTEMPTS_MAX):
            await world.live(steps.chance.randint(1, 4), writes=1)
            call = sender.call(sender.sender.back_up_now(""))
            while not call.done():
                steps.real.write()
                await asyncio.sleep(WRITE_SECONDS)
            await world.live(4, writes=1)
            await world.settle()
            index, is_within = await newest_backup(world)
            if is_within:
                taken.append(index)
                return
        pytest.fail("every full backup was taken at the end of a file")

    async def make_it_the_base(steps):
        await steps.world.skip(steps.real.members[0].retention().keep_ms + HOUR_MS)
        await steps.writes()
        await steps.world.settle()
        await steps.world.live(20)
        (listed,) = await listing(steps.world)
        assert [listed.history.pruned_index] == taken

    run(seed, [Steps.begin, back_up_within_a_file, make_it_the_base])
