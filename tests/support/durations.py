"""Appends each test's CPU seconds, wall seconds and name to `$TEST_TIMES`. A pytest plugin.

Both times include the test's fixtures. CPU time includes the processes that they start, except
daemons. It hardly depends on the machine's load, so it decides which tests CI can afford.
"""

import os
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    if not (path := os.environ.get("TEST_TIMES")):
        return (yield)
    used, began = cpu_seconds(), time.monotonic()
    result = yield
    with Path(path).open("a") as file:
        file.write(f"{cpu_seconds() - used:.2f}\t{time.monotonic() - began:.2f}\t{item.nodeid}\n")
    return result


def cpu_seconds() -> float:
    """The CPU time of this process and its descendants, running or ended."""
    seconds = sum(os.times()[:4])
    for process in _descendants():
        with suppress(psutil.Error):
            seconds += sum(process.cpu_times()[:4])
    return seconds


def _descendants() -> list[psutil.Process]:
    """Reading the process table takes longer than most tests, so ask for a child first."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return []
    return psutil.Process().children(recursive=True)
