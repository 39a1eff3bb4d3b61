"""However connections, streams and calls end, they leave no memory and no descriptor behind.

The part `soaks` repeats them 100,000 times.
"""

import itertools
import json
import math
import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.memory import directory_in_memory
from tests.support.waiting import wait_until
from tests.system.leaks.endings import GET
from tests.system.leaks.nodes import ProbedNode, Site, running_site, tls_client
from tests.system.leaks.wire import Port, expect

ENDINGS = int(os.environ.get("KVSHIM_LEAK_ENDINGS", "2000"))
ROUNDS = 2 if ENDINGS < 10_000 else 5

GROWTH_MIB_MAX = {"voter": 12.0, "spare": 4.0, "lonely": 4.0}
"""For the allocator. Only the voter writes, which fills its caches of entries, events and pages."""

PEAK_SECONDS_MAX = 15
"""Once a minute, the node without a quorum briefly takes 5 MiB more. A leak outlasts that."""

DESCRIPTORS_VARYING = 20
"""At the lonely node, whose dials to silent members are under way; a reader's files elsewhere."""

OBJECTS_VARYING = 200
"""Of one type: connections that are closing, and cancelled timers that asyncio has not removed."""

KEPT = {"Entry", "Event", "tuple"}
"""The newest entries of the log and events for watchers, in caches with limits of their own."""

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("leaks"),
    pytest.mark.timeout(300 + ENDINGS / 20),
]

UNWANTED = (LogEvent.FAULT, LogEvent.HANDLER_FAILED, LogEvent.LIBRARY_MESSAGE)


@pytest.fixture(scope="module")
def site() -> Iterator[Site]:
    directory = directory_in_memory("kvshim-leaks-")
    try:
        with running_site(directory) as running:
            yield running
    finally:
        shutil.rmtree(directory)


def test_memory_objects_and_descriptors_stay_flat(site: Site) -> None:
    """With the collector as in production, so this comes before the test that turns it off."""
    kinds = list(site.kinds())
    each = math.ceil(ENDINGS / ROUNDS / sum(kind.weight for kind in kinds))
    ended, memory, descriptors, objects = 0, [], [], []
    for number in range(ROUNDS + 1):  # the first round warms up
        with site.timing_out(min(each // 4, 4)) as silent:  # takes 10 s, so not in short runs
            ended += silent + site.end_in_every_way(each)
        memory.append({node.name: round(node.memory_mib(), 1) for node in site.nodes})
        descriptors.append({node.name: node.descriptors() for node in site.nodes})
        objects.append({node.name: node.probe("objects") for node in site.nodes})
        print(f"round {number}: {ended} endings, MiB {memory[-1]}, descriptors {descriptors[-1]}")
    print(f"{len(kinds)} kinds; {site.dials.total()} dials to dead members")
    for node in site.nodes:
        name = node.name
        more = objects[-1][name] - objects[0][name]
        print(f"more objects at {name}: {more.most_common(8)}")
        limit = memory[0][name] + GROWTH_MIB_MAX[name]
        if node is site.lonely:
            wait_until(lambda mib=limit: site.lonely.memory_mib() < mib, PEAK_SECONDS_MAX)
        else:
            assert memory[-1][name] < limit
        assert descriptors[-1][name] - descriptors[0][name] < DESCRIPTORS_VARYING
        assert not {kind: n for kind, n in more.items() if n > OBJECTS_VARYING and kind not in KEPT}


def test_no_ending_leaves_a_reference_cycle(site: Site) -> None:
    found: list[str] = []

    def look(after: str) -> None:
        for node in site.nodes:
            if cycles := node.probe("cycles"):
                found.append(f"{node.name} after {after}: {dict(cycles)}")

    look("the start")
    found.clear()
    site.dials.clear()
    with site.timing_out(1):
        for kind in itertools.chain(site.kinds(), site.kinds_with_authentication()):
            kind.repeat(1)
            look(kind.name)
    wait_until(
        lambda: len(site.dials) == 8, 40, lambda: f"not all dead members are dialled: {site.dials}"
    )
    look("timeouts")

    assert not found, "\n".join(found)


def test_no_ending_is_logged_as_an_error_or_by_a_library(site: Site) -> None:
    for node in site.nodes:
        text = node.log.read_text()
        lines = map(json.loads, text[text.index("{") :].splitlines())  # after the words of `join`
        assert not [line for line in lines if line["msg"] in UNWANTED][:3]


def test_open_tls_connection_takes_less_than_128_kib(tmp_path: Path) -> None:
    """On a new node, which has no free memory left from earlier connections."""
    node, count = ProbedNode(tmp_path, "node", "--auto-tls"), 100
    with ExitStack() as held:
        held.callback(node.kill)
        node.start()
        node.wait_until_ready()
        port, before = Port(node.client_tls, tls_client()), node.memory_mib()
        for _ in range(count):
            held.enter_context(expect(port.send(GET), b"etcdserver"))
        assert (node.memory_mib() - before) * 1024 / count < 128
