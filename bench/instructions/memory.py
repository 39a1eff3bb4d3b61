"""Measures the anonymous memory of an empty node, and of a member after a fixed load.

Anonymous memory is the part that the kernel cannot drop. It is read at rest, when a node has
released its caches, so a busy machine hardly changes it.
"""

import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from bench import usage
from bench.instructions.counting import PREFIX, WORKLOADS, Requests
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient, prefix_end
from tests.support.memory import directory_in_memory

STATES = ("empty", "loaded")
RUNS = 3
ROUNDS = 4
REST_SECONDS = 25.0
"""A node keeps events for 10 s, and returns free memory to the system every 10 s."""


def measure_memory(python: Path) -> dict[str, float]:
    """MiB by state, for the kvshim that is installed beside `python`: the least of all runs."""
    with ExitStack() as stack:
        nodes = {
            state: [stack.enter_context(_node(python)) for _ in range(RUNS)] for state in STATES
        }
        for node in nodes["loaded"]:
            _load(node)
        time.sleep(REST_SECONDS)
        return {state: min(map(_anonymous_mib, runs)) for state, runs in nodes.items()}


def _load(node: Datastore) -> None:
    """Send the counted requests under a watch, list all objects, and compact."""
    with (
        closing(EtcdClient(node.target)) as client,
        closing(Requests(client)) as requests,
        client.watch_stream() as stream,
    ):
        stream.create(PREFIX, prefix_end(PREFIX), prev_kv=True, progress_notify=True)
        for _ in range(ROUNDS):
            for workload in WORKLOADS.values():
                for _ in range(workload.requests):
                    workload.send(requests)
            stream.events(WORKLOADS["update"].requests)
        client.compact(client.list_prefix(PREFIX).header.revision, physical=True)


def _anonymous_mib(node: Datastore) -> float:
    node.require_running()
    return usage.memory(node.pid).anonymous_mib


@contextmanager
def _node(python: Path) -> Iterator[Datastore]:
    directory = directory_in_memory("memory-")
    node = Datastore(Kind.KVSHIM, directory, program=[str(python.with_name("kvshim"))])
    node.launcher = ["env", "-u", "PYTHONPATH"]
    try:
        node.start()
        yield node
    finally:
        node.kill()
        shutil.rmtree(directory)
