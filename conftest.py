"""Hooks for both tests/ and conformance/."""

import gc

from raft.aio.loop import new_event_loop

pytest_plugins = ["tests.support.skips"]


def pytest_configure() -> None:
    """Collect garbage less often: by default it takes 2 s while each worker loads the tests."""
    gc.set_threshold(10_000)


def pytest_asyncio_loop_factories() -> dict:
    """Asynchronous tests run on the event loop of a node."""
    return {"node": new_event_loop}


def pytest_collection_finish() -> None:
    """The modules and the collected tests live as long as the run."""
    gc.freeze()
