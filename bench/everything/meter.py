"""Measures what a row costs all child processes of the benchmark, which runs one row at a time."""

import resource
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import psutil

from bench import usage
from bench.load import ROOT
from tests.support.launcher import Launcher
from tests.support.process import Server, serving
from tests.support.waiting import repeating, wait_until

SECONDS_MAX = 600.0
SAMPLE_SECONDS = 0.04
QUIET_SECONDS = 0.15
"""Longer than etcd's interval between commits."""
QUIET_CORES = 0.1


class WrongAnswer(Exception):
    """A row did not do what it claims to measure."""


def require(found: object, expected: object) -> None:
    if found != expected:
        raise WrongAnswer(f"got {found}, not {expected}")


@dataclass(frozen=True, slots=True)
class Row[Scene]:
    """One piece of work. Without a name it only prepares later rows, and is not measured."""

    name: str
    work: Callable[[Scene], object]
    is_needed: bool = False
    """Later rows depend on it, so it runs even if it was not chosen."""


@dataclass(frozen=True, slots=True)
class RowCost:
    """The figures of one row. bench/README.md defines them."""

    cpu_seconds: float
    mib: float
    silence_seconds: float
    pause_seconds: float | None
    """None if no node ran."""


class RowMeter:
    """Owns the probe of the node."""

    def __init__(self) -> None:
        self._probe: Server | None = None
        self._silence = 0.0

    @contextmanager
    def probing(self, node: Launcher) -> Iterator[None]:
        """Watch how promptly this node answers, until the block ends."""
        log = node.directory / "probe.log"
        log.unlink(missing_ok=True)
        command = [sys.executable, "-m", "bench.everything.probe", node.target]
        with ExitStack() as stack:
            stack.callback(setattr, self, "_probe", None)
            self._probe = stack.enter_context(serving(command, log, lambda: _reads(log), cwd=ROOT))
            yield

    def awaited[T](self, parts: Iterable[T]) -> Iterator[T]:
        """Pass on what a user waits for. The wait for each part, and for the end, is a silence."""
        began = time.monotonic()
        for part in parts:
            self._silence = max(self._silence, time.monotonic() - began)
            yield part
            began = time.monotonic()
        self._silence = max(self._silence, time.monotonic() - began)

    def measure(self, work: Callable[[], object]) -> RowCost:
        """Run `work`, and include what the processes do until they are idle again."""
        self._silence, samples = 0.0, [usage.memory_of_children().anonymous_mib]
        began, cpu_before = time.monotonic(), self._cpu_seconds()
        with repeating(
            lambda: samples.append(usage.memory_of_children().anonymous_mib), SAMPLE_SECONDS
        ):
            work()
            self.settle()
        pause = None
        if self._probe:
            reads = _reads(self._probe.log)
            pause = max((end - start for start, end in reads if end > began), default=0.0)
        cpu_seconds = self._cpu_seconds() - cpu_before
        return RowCost(cpu_seconds, max(samples) - samples[0], self._silence, pause)

    def settle(self) -> None:
        """Wait until the processes are idle."""

        def is_idle() -> bool:
            before = self._cpu_seconds()
            time.sleep(QUIET_SECONDS)
            return self._cpu_seconds() - before < QUIET_CORES * QUIET_SECONDS

        wait_until(is_idle, SECONDS_MAX, "the node stays busy", every=0)

    def _cpu_seconds(self) -> float:
        ended, probe = resource.getrusage(resource.RUSAGE_CHILDREN), self._probe and self._probe.pid
        running = [child.pid for child in psutil.Process().children() if child.pid != probe]
        return ended.ru_utime + ended.ru_stime + sum(map(usage.cpu_seconds, running))


def _reads(log: Path) -> list[tuple[float, float]]:
    lines = log.read_text().split("\n")[:-1]
    return [(float(began), float(ended)) for began, ended in map(str.split, lines)]
