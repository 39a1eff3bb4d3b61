"""Chooses the steps of a seed, and checks after each."""

import asyncio
import random
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.system.backup_months.checks import Checks
from tests.system.backup_months.steps import Steps
from tests.system.backup_months.virtual_time import BEGIN_MS, DAY_MS, VirtualLoop, true_ms
from tests.system.backup_months.world import World

STEPS = 30

USUAL = {"writes": 1, "hours": 3, "days": 4, "come_back": 3, "end_outage": 3, "end_other": 1}
"""Steps by their weights."""

UNUSUAL = {
    **dict.fromkeys(["join", "kill", "outage", "clock_jump"], 4),
    **dict.fromkeys(["stop", "partition", "truncate_logs", "backup_now", "pin"], 2),
    **dict.fromkeys(["remove", "power_cut"], 2),
    **dict.fromkeys(["key_change", "unpin", "prune", "prune_cluster"], 1),
    **dict.fromkeys(["rehearsal", "trial", "restore", "recover", "full_for_long"], 1),
    **dict.fromkeys(["second_cluster", "second_site", "lost_disk", "put_back"], 1),
}
"""Each seed takes about half of these, so that the chosen ones meet often."""

INTERRUPTIONS = ("kill", "stop", "partition", "come_back", "backup_now", "prune", "truncate_logs")


def steps_of(seed):
    chance = random.Random(f"steps {seed}")
    weights = USUAL | {name: each for name, each in UNUSUAL.items() if chance.random() < 0.5}
    names = chance.choices(list(weights), list(weights.values()), k=STEPS)
    steps = [getattr(Steps, name) for name in names]
    if seed % 2:  # faults strike during uploads, and before the last one is overcome
        steps = [Steps.slow_destination, *(_hasty(each, chance) for each in steps)]
    return [Steps.begin, *steps, Steps.calm_end]


def _hasty(step, chance):
    """Half of the time, the same step followed at once by another."""
    if chance.random() < 0.5:
        return step
    following = getattr(Steps, chance.choice(INTERRUPTIONS))

    async def both(steps):
        await step(steps)
        for cluster in steps.world.running:
            cluster.life.excuse_gap()
        await following(steps)

    both.__name__ = f"{step.__name__}, {following.__name__}"
    return both


def run(seed, steps=None):
    """Take the seed's steps, or the given ones. Returns counts. Raises `Violation`."""
    with (
        tempfile.TemporaryDirectory(dir=_memory_disk()) as directory,
        pytest.MonkeyPatch.context() as monkeypatch,
        asyncio.Runner(loop_factory=VirtualLoop) as runner,
    ):
        return runner.run(_live(World(seed, Path(directory), monkeypatch), steps or steps_of(seed)))


async def _live(world, chosen):
    steps, checks = Steps(world), Checks(world)
    try:
        for number, step in enumerate(chosen, 1):
            world.trace(f"step {number}: {step.__name__}")
            await step(steps)
            await world.settle()
            await checks.after_step(thorough=number >= len(chosen) - 1)
    except Exception:
        world.print_destination()
        raise
    finally:
        while world.running:
            await world.lose(world.running[0])
    world.counts.update(steps=len(chosen), days=(true_ms() - BEGIN_MS) // DAY_MS)
    return world.counts


def _memory_disk():
    """A run syncs thousands of files."""
    path = Path("/dev/shm")
    return path if path.is_dir() and shutil.disk_usage(path).free > 2 << 30 else None
