"""The model allows what docs/restoring.md says of a small step back of the clock, and no more."""

import pytest

from tests.system.backup_months.bucket import Origin
from tests.system.backup_months.checks import Checks, listing
from tests.system.backup_months.generator import run
from tests.system.backup_months.model import Family, Life, Period
from tests.system.backup_months.small_step_back import excused_times
from tests.system.backup_months.virtual_time import SECOND_MS, true_ms


async def end_the_timeline(steps):
    steps.real.write()
    steps.real.truncate_logs()


async def take_a_full_backup(steps):
    (member,) = steps.real.members
    await member.call(member.sender.back_up_now())


@pytest.mark.long
@pytest.mark.parametrize(
    ("meanwhile", "seconds_before"), [(end_the_timeline, 0), (take_a_full_backup, 10)]
)
def test_repeated_time_can_include_writes_until_the_clock_caught_up(meanwhile, seconds_before):
    async def clock_steps_back(steps):
        world = steps.world
        cluster = world.found(0xC1)
        await world.live(30, writes=1)
        reading = true_ms() - seconds_before * SECOND_MS
        cluster.members[0].set_clock(-40 * SECOND_MS)
        await world.live(20, writes=1)
        await meanwhile(steps)
        await world.live(40, writes=1)

        (listed,) = await listing(world)
        *_, first = await Checks(world).check_reading(listed, reading)
        assert not cluster.life.times_of(reading, first), "it is exact: remove the exception"

    run(0, [clock_steps_back])


@pytest.mark.parametrize(
    ("back", "backup_at", "reading", "state", "is_excused"),
    [
        pytest.param(40, None, 49, 90, True, id="not uploaded"),
        pytest.param(40, 60, 30, 60, True, id="full backup meanwhile"),
        pytest.param(40, None, 47, 60, False, id="uploaded"),
        pytest.param(40, 20, 30, 60, False, id="full backup before the step"),
        pytest.param(40, 60, 19, 60, False, id="time before the full backup"),
        pytest.param(40, None, 49, 91, False, id="write after the clock caught up"),
        pytest.param(40, None, 49, 45, False, id="lost write"),
        pytest.param(40, None, 52, 60, False, id="time shown once"),
        pytest.param(60, None, 49, 60, False, id="a whole minute"),
        pytest.param(-40, None, 49, 60, False, id="step forward"),
    ],
)
def test_exception_has_the_documented_bounds(back, backup_at, reading, state, is_excused):
    """In seconds: each has a state, the last upload is at 47, and the clock steps at 50."""
    life = Life("c0", Family(), [(second * SECOND_MS, second) for second in range(120)])
    life.clock_steps.append((Period(0, 0), Period(-back * SECOND_MS, 50 * SECOND_MS)))
    origins = {"c0/changes/1-19700101T000047.000Z.zst": Origin(life, "", 47 * SECOND_MS)}
    if backup_at:
        origins["c0/copies/1-19700101T000020.000Z.db.zst"] = Origin(life, "", backup_at * SECOND_MS)

    assert bool(excused_times(life, origins, reading * SECOND_MS, state)) is is_excused
