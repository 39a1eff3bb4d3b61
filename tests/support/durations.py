"""Appends each test's seconds, with its fixtures, to the file `$TEST_TIMES`. A pytest plugin."""

import os
import time
from pathlib import Path

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    began = time.monotonic()
    result = yield
    if path := os.environ.get("TEST_TIMES"):
        with Path(path).open("a") as file:
            file.write(f"{time.monotonic() - began:.2f}\t{item.nodeid}\n")
    return result
