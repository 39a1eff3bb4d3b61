"""Options and results of soak tests. Their short form is part of every test run.

`pytest tests/system/soak --soak-seconds 600` is the long form. `KVSHIM_SOAK_SECONDS` does the same.
"""

import os
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.soak.node import SoakNode

SHORT_SECONDS = 20.0
SETUP_SECONDS_MAX = 240.0
"""Time for loading, the last compaction, and other work of the machine."""

_REPORTS = pytest.StashKey[list[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--soak-seconds", type=float, help="how long the soak's load runs")


def pytest_configure(config: pytest.Config) -> None:
    config.stash[_REPORTS] = []


def _seconds(config: pytest.Config) -> float:
    # In `pytest tests`, this file is loaded too late for its option to exist.
    asked = config.getoption("--soak-seconds", None)
    return float(asked or os.environ.get("KVSHIM_SOAK_SECONDS") or SHORT_SECONDS)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.timeout(_seconds(config) + SETUP_SECONDS_MAX))
            # Two concurrent soak tests would measure each other.
            item.add_marker(pytest.mark.xdist_group("soak"))
            item.add_marker(pytest.mark.long)


def pytest_terminal_summary(
    terminalreporter: pytest.TerminalReporter, config: pytest.Config
) -> None:
    for report in config.stash.get(_REPORTS, []):
        terminalreporter.write_line(report)


@pytest.fixture
def soak_seconds(pytestconfig: pytest.Config) -> float:
    return _seconds(pytestconfig)


@pytest.fixture
def print_figures(pytestconfig: pytest.Config):
    """Print figures at once, and in the summary of the run unless a worker process hides it."""
    reports = pytestconfig.stash.setdefault(_REPORTS, [])

    def add(text: str) -> None:
        print(text)
        reports.append(text)

    return add


@pytest.fixture
def rng(seed: int) -> random.Random:
    return random.Random(seed)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[SoakNode]:
    """A kvshim process with a small `--wal-bytes-max`."""
    with SoakNode(tmp_path) as node:
        yield node
