"""The production code without threads and clocks, for a repeatable simulation.

The work of background threads is done at once or by the simulation, and time does not pass within a
step.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

from kvshim.cluster.leases import lessor
from kvshim.cluster.proposals import proposer
from kvshim.cluster.upkeep import idle_commit
from kvshim.store.backend import checkpointer, writer
from kvshim.store.mvcc import compaction, store
from kvshim.store.watch import batch, catchup, hub, outbox, recent_events
from tests.system.powercut import file_operations
from tests.system.sim.world import World

LEASE_CHECKPOINT_SECONDS = 2
"""Instead of five minutes, so that short leases get checkpoints."""

SMALL = (
    (catchup, "SLICE_BYTES", 150),
    (outbox, "QUEUE_BYTES_MAX", 4_000),
    (outbox, "QUEUE_BYTES_RESUME", 500),
    (recent_events, "RECENT_EVENTS_MAX", 5),
    (batch, "RESPONSE_BYTES_TARGET", 200),
)
"""Limits of the watch room, so low that few events reach them."""


def run_at_once(work: Callable[[], object], _name: str) -> SimpleNamespace:
    """A thread that has ended when it is started."""
    work()
    return SimpleNamespace(is_alive=lambda: False, join=lambda *_: None)


@contextmanager
def threadless(world: World) -> Iterator[None]:
    """Replace threads and clocks; see the module. `file_operations` stays in effect."""
    still = SimpleNamespace(perf_counter=lambda: 0.0, monotonic=lambda: 0.0, time=lambda: 0.0)
    even = SimpleNamespace(random=lambda: 0.5)
    patches: list[tuple[Any, str, Any]] = [
        (checkpointer.Checkpointer, "start", lambda *_: None),
        (store, "start_thread", run_at_once),
        (checkpointer, "time", still),
        (compaction, "time", still),
        (writer, "time", still),
        (idle_commit, "time", still),
        (hub, "time", still),
        (hub, "random", even),
        (proposer, "randbits", lambda _: int(world.now_us) << 8),  # other ids in each life
        (lessor, "CHECKPOINT_SECONDS", LEASE_CHECKPOINT_SECONDS),
        *SMALL,
    ]
    saved = [(target, name, getattr(target, name)) for target, name, _ in patches]
    try:
        for target, name, value in patches:
            setattr(target, name, value)
        with file_operations.watched():
            yield
    finally:
        for target, name, value in saved:
            setattr(target, name, value)
