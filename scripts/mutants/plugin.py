"""The pytest plugin of a trial. It talks to `trial` through files in the copy's root.

Without a plan, it measures each test. With one, it runs the planned tests in order, within limits.
"""

import json
import resource
import signal
import sys
import threading
import time
from collections.abc import Generator
from dataclasses import asdict, dataclass
from pathlib import Path

import coverage
import pytest

PLAN = "mutants-plan.json"
COSTS = "mutants-costs.json"
LINES = "mutants-lines.db"
CURRENT = "mutants-current.txt"

MEMORY_BYTES_MAX = 3 << 30
SLOWDOWN_MAX = 3
SPARE_CPU_SECONDS = 3
SPARE_WALL_SECONDS = 15


@dataclass(frozen=True, slots=True)
class Cost:
    """What a test takes without a mutant."""

    cpu_seconds: float
    wall_seconds: float


COLLECTION = Cost(cpu_seconds=10, wall_seconds=100)


def read_costs(path: Path) -> dict[str, Cost]:
    return {test: Cost(**cost) for test, cost in json.loads(path.read_text()).items()}


def write_costs(path: Path, costs: dict[str, Cost]) -> None:
    path.write_text(json.dumps({test: asdict(cost) for test, cost in costs.items()}))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--mutated", help="the folder whose mutants are tested")


def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """The limits begin here, since a conftest.py may already import the mutant."""
    if sys.platform == "linux":  # macOS does not enforce it
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    root, folder = early_config.rootpath, early_config.known_args_namespace.mutated
    run = Plan(root) if (root / PLAN).exists() else Survey(root, folder)
    early_config.pluginmanager.register(run)


class Watchdog:
    """Ends the process by SIGALRM when its CPU time or its wall time is used up.

    It polls: with `ITIMER_PROF` or `RLIMIT_CPU`, Linux advances `time.process_time` only by whole
    ticks, and tests that compare short CPU times would fail.
    """

    def __init__(self, cost: Cost) -> None:
        self.allow(cost)
        threading.Thread(target=self._watch, daemon=True).start()

    def allow(self, cost: Cost) -> None:
        self._deadline = time.process_time() + SPARE_CPU_SECONDS + SLOWDOWN_MAX * cost.cpu_seconds
        signal.setitimer(signal.ITIMER_REAL, SPARE_WALL_SECONDS + SLOWDOWN_MAX * cost.wall_seconds)

    def _watch(self) -> None:
        while time.process_time() < self._deadline:
            time.sleep(0.25)
        signal.raise_signal(signal.SIGALRM)


class Survey:
    """Records what each test costs, and which lines of the copy it runs."""

    def __init__(self, root: Path, folder: str) -> None:
        self._root = root
        self._costs: dict[str, Cost] = {}
        self._lines = coverage.Coverage(
            root / LINES, include=f"{root / folder}/*", config_file=False
        )
        self._lines.set_option("run:core", "ctrace")  # sys.monitoring has no contexts

    def pytest_collection_finish(self) -> None:
        self._lines.start()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Generator[None, object, object]:
        self._lines.switch_context(item.nodeid)
        used, began = time.process_time(), time.monotonic()
        result = yield
        self._costs[item.nodeid] = Cost(time.process_time() - used, time.monotonic() - began)
        return result

    def pytest_sessionfinish(self) -> None:
        self._lines.stop()
        self._lines.save()
        write_costs(self._root / COSTS, self._costs)


class Plan:
    """Runs the planned tests, and notes each name first, since the process may not outlive it."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._costs = read_costs(root / PLAN)
        self._watchdog = Watchdog(COLLECTION)

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        by_name = {item.nodeid: item for item in items}
        items[:] = [by_name[test] for test in self._costs]

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        (self._root / CURRENT).write_text(nodeid)
        self._watchdog.allow(self._costs[nodeid])
