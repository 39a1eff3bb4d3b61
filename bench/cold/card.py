"""Counts what a job does on cold machines, and computes an SD card's time for it. Blocking."""

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from tests.support.cold_machine import ColdMachine, Counts
from tests.support.waiting import repeating

IOPS = 1500
BYTES_PER_SECOND = 20_000_000
SAMPLE_SECONDS = 0.2
HOUR_SECONDS = 3600
DAY_SECONDS = 24 * HOUR_SECONDS


@dataclass(frozen=True, slots=True)
class JobCost:
    """The counts of all machines together."""

    counts: Counts
    card_seconds: float
    seconds: float
    """By the clock. It says little unless the disks were throttled."""
    times_a_day: float = 0
    """How often the server does the job without an operator."""

    def every(self, seconds: float) -> JobCost:
        return replace(self, times_a_day=DAY_SECONDS / seconds)


def card_seconds(counts: Counts) -> float:
    """The time for work that is limited either by its requests or by its bytes."""
    moved = counts.read_bytes + counts.written_bytes
    return max((counts.reads + counts.writes) / IOPS, moved / BYTES_PER_SECOND)


def cost_of(job: Callable[[], object], machines: Sequence[ColdMachine]) -> JobCost:
    """Add up short samples, since a job's phases have different limits. Cards work in parallel."""
    last = before = [machine.counts() for machine in machines]
    busy, began = 0.0, time.monotonic()

    def sample() -> None:
        nonlocal last, busy
        now = [machine.disk_counts() for machine in machines]
        busy += max(card_seconds(new - old) for new, old in zip(now, last, strict=True))
        last = now

    with repeating(sample, SAMPLE_SECONDS):
        job()
    seconds = time.monotonic() - began
    for machine in machines:
        machine.sync()
    sample()
    after = sum((machine.counts() for machine in machines), Counts())
    return JobCost(after - sum(before, Counts()), busy, seconds)
