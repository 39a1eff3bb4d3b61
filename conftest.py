"""Hooks for both tests/ and conformance/."""

import gc

import pytest

from raft.aio.loop import new_event_loop
from tests.system.backup_months.virtual_time import VirtualLoop

pytest_plugins = [
    "tests.support.durations",
    "tests.support.seeds",
    "tests.support.skips",
    "tests.support.timing",
    "tests.support.tiny_limits",
]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add `--rewrite-golden`."""
    parser.addoption(
        "--rewrite-golden",
        action="store_true",
        help="write the present output into the golden files; review the diff",
    )


def pytest_configure() -> None:
    """Collect garbage less often: by default it takes 2 s while each worker loads the tests."""
    gc.set_threshold(10_000)


def pytest_asyncio_loop_factories(item: pytest.Item) -> dict:
    """Asynchronous tests run on the event loop of a node, or on virtual time."""
    if item.get_closest_marker("virtual_time"):
        return {"virtual": VirtualLoop}
    return {"node": new_event_loop}


def pytest_collection_finish() -> None:
    """The modules and the collected tests live as long as the run."""
    gc.freeze()
