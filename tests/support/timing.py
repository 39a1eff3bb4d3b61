"""Keeps the machine's load out of the tests' results. A pytest plugin."""

import signal

import pytest
from pytest_timeout import Settings


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--cpu-timeouts",
        action="store_true",
        help="count timeouts in CPU time, for tests that only compute and run at a low priority",
    )


def pytest_itemcollected(item: pytest.Item) -> None:
    """`make test` must pass on a busy machine."""
    if item.get_closest_marker("alone"):
        item.add_marker("long")


def pytest_timeout_set_timer(item: pytest.Item, settings: Settings) -> bool | None:
    if not item.config.getoption("--cpu-timeouts"):
        return None
    signal.signal(signal.SIGPROF, lambda *_: pytest.fail(f"used {settings.timeout:g} s of CPU"))
    signal.setitimer(signal.ITIMER_PROF, settings.timeout)
    return True


def pytest_timeout_cancel_timer() -> None:
    signal.setitimer(signal.ITIMER_PROF, 0)
