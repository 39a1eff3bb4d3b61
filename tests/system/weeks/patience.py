"""Deadlines on a clock that stops while a node waits for a CPU."""

import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from tests.support.waiting import WaitTimeout, wait_until
from tests.system.weeks.verdicts import Broken, Undecided, Violation

SAMPLE_SECONDS = 0.5
STRETCH_MAX = 4
"""A wait is undecided once it has taken this many times its deadline."""


def run_queue_seconds() -> dict[str, float]:
    """How long each process of this PID namespace has waited for a CPU, unless it chose to."""
    waits = {}
    for path in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.getpriority(os.PRIO_PROCESS, int(path.name)) <= os.nice(0):
                waits[path.name] = _waited(path)
    return waits


def worker_queue_seconds() -> dict[str, float]:
    """Also the threads of niced processes, which send backups and notifications."""
    waits = run_queue_seconds()
    for path in Path("/proc").glob("[0-9]*"):
        if path.name not in waits:
            with suppress(OSError):
                waits |= {task.name: _waited(task) for task in (path / "task").iterdir()}
    return waits


def _waited(task: Path) -> float:
    return int((task / "schedstat").read_text().split()[1]) / 1e9


class Patience:
    """One thread calls `sample` every `SAMPLE_SECONDS`, and another waits.

    `workers` also stops for niced processes. It has all deadlines but those for writes.
    """

    def __init__(
        self,
        waits: Callable[[], dict[str, float]] = run_queue_seconds,
        workers: Patience | None = None,
    ) -> None:
        self.workers = workers or self
        self.fair_seconds = self.starved_seconds = 0.0
        self._read_waits = waits
        self._waits, self._sampled = waits(), time.monotonic()

    def sample(self) -> None:
        if self.workers is not self:
            self.workers.sample()
        waits, now = self._read_waits(), time.monotonic()
        elapsed = now - self._sampled
        longest = max(seconds - self._waits.get(pid, 0.0) for pid, seconds in waits.items())
        overslept = elapsed - SAMPLE_SECONDS
        starved = min(elapsed, max(longest, overslept, 0.0))
        self.starved_seconds += starved
        self.fair_seconds += elapsed - starved
        self._waits, self._sampled = waits, now

    def sleep(self, seconds: float) -> None:
        """Let this much of the clock pass, but at most `STRETCH_MAX` times as much real time."""
        end = self.fair_seconds + seconds
        with suppress(WaitTimeout):
            wait_until(lambda: self.fair_seconds >= end, seconds * STRETCH_MAX, every=0.1)

    def require(
        self, kind: Broken, seconds: float, objection: Callable[[], str], every: float = 0.5
    ) -> None:
        """Wait until `objection` returns "". Raises `Violation` with its text, or `Undecided`."""
        clock = self if kind is Broken.NO_WRITES else self.workers
        deadline, text = clock.fair_seconds + seconds, ""

        def is_met() -> bool:
            nonlocal text
            is_last_try = clock.fair_seconds > deadline
            text = objection()
            if text and is_last_try:
                raise Violation(kind, f"after {seconds:g} s, {text}")
            if text:
                time.sleep(every)
            return not text

        def late() -> Exception:
            if clock.fair_seconds > deadline:
                return Violation(kind, f"after {seconds:g} s, {text}")
            return Undecided(f"{kind}: {text}")

        wait_until(is_met, STRETCH_MAX * seconds, late)
