"""Measures what an action costs a server and its child processes. Blocking."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, replace

import psutil

from bench import usage
from bench.footprint.backups import SECONDS_MAX
from tests.support.volume import WRITEBACK_SECONDS, Volume
from tests.support.waiting import wait_until

SAMPLE_SECONDS = 0.1


@dataclass(frozen=True, slots=True)
class Cost:
    """Memory is the highest sample of the sum over all processes."""

    seconds: float
    written_bytes: float
    cpu_seconds: float
    rss_mib: float
    anonymous_mib: float
    discarded_bytes: float
    """Scratch files that never reached the disk. With less memory or a slower CPU, they would."""

    def above(self, idle: Cost) -> Cost:
        """Subtract the CPU time that the server would have used without the action."""
        anyway = idle.cpu_seconds * self.seconds / idle.seconds
        return replace(self, cpu_seconds=max(0.0, self.cpu_seconds - anyway))


@dataclass(frozen=True, slots=True)
class Meter:
    """The meter of one server, which is alone on its volume."""

    pid: int
    disk: Volume
    quiet_seconds: float

    def during(self, action: Callable[[], object]) -> Cost:
        """Measure until the action returns."""
        written, cpu_seconds = self.disk.written_bytes(self.pid), usage.cpu_seconds(self.pid)
        discarded = usage.discarded_bytes(self.pid)
        began = written_back = time.monotonic()
        samples = [usage.memory(self.pid)]
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(action)
            while wait([running], SAMPLE_SECONDS).not_done:
                samples.append(usage.memory(self.pid))
                if time.monotonic() - written_back > WRITEBACK_SECONDS:
                    self.disk.written_bytes(self.pid)
                    written_back = time.monotonic()
            running.result()
        return Cost(
            seconds=time.monotonic() - began,
            cpu_seconds=usage.cpu_seconds(self.pid) - cpu_seconds,
            written_bytes=self.disk.written_bytes(self.pid) - written,
            rss_mib=max(sample.rss_mib for sample in samples),
            anonymous_mib=max(sample.anonymous_mib for sample in samples),
            discarded_bytes=usage.discarded_bytes(self.pid) - discarded,
        )

    def settle(self) -> None:
        """Wait for the commits and checkpoints that the server has put off, and for its jobs."""
        time.sleep(self.quiet_seconds)
        wait_until(lambda: not psutil.Process(self.pid).children(), SECONDS_MAX, every=0.5)

    def settled(self, action: Callable[[], object]) -> Cost:
        """Measure the action, and the work that it leaves for later."""

        def act() -> None:
            action()
            self.settle()

        return self.during(act)

    def idle(self) -> Cost:
        """Measure a server that has nothing to do: the best of three, since a timer may fire."""
        self.settle()
        costs = [self.during(lambda: time.sleep(self.quiet_seconds / 4)) for _ in range(3)]
        return min(costs, key=lambda cost: cost.cpu_seconds)
