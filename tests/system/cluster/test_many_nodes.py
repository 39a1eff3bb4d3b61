"""Many nodes join by the printed line, get their roles and serve. Idle nodes cost little.

`KVSHIM_MANY` is the number of nodes, nine by default. The part `soaks` runs thirty.
"""

import os
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import mean

import pytest

from kvshim.pb.etcd import rpc_pb2
from tests.system.cluster.clients import put
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes

COUNT = int(os.environ.get("KVSHIM_MANY", "9"))
IDLE_SECONDS = 10.0
SPARE_SHARE_MAX = 0.05
"""CPU share of an idle node. CPU time hardly depends on the load of the machine."""
TICKS = os.sysconf("SC_CLK_TCK")

pytestmark = pytest.mark.timeout(120 + 30 * COUNT)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    with ExitStack() as ends:
        made = []
        for number in range(COUNT):
            rack = f"rack-{number % 3}"
            node = Node(tmp_path, f"n{number}", "--failure-domain", rack, "--replace-after", "5s")
            ends.callback(node.kill)
            made.append(node)
        yield made


def cpu_seconds(node: Node) -> float:
    fields = Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


def rss_mib(node: Node) -> float:
    pages = int(Path(f"/proc/{node.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


def missing(node: Node) -> list[tuple[str, str]]:
    """Name and role of the members that the leader does not reach."""
    return [(str(m["name"]), str(m["role"])) for m in node.status() if not m["reached"]]


def get(node: Node) -> bytes:
    found = node.ask("KV/Range", rpc_pb2.RangeRequest(key=b"key"), rpc_pb2.RangeResponse)
    return bytes(found.kvs[0].value)


def idle_costs(nodes: list[Node]) -> dict[str, list[float]]:
    """CPU shares of idle nodes by role. Also prints them."""
    roles = {str(m["name"]): "leader" if m["leads"] else str(m["role"]) for m in nodes[0].status()}
    before = {node.name: cpu_seconds(node) for node in nodes}
    time.sleep(IDLE_SECONDS)
    shares: dict[str, list[float]] = defaultdict(list)
    sizes: dict[str, list[float]] = defaultdict(list)
    for node in nodes:
        role = roles[node.name]
        shares[role].append((cpu_seconds(node) - before[node.name]) / IDLE_SECONDS)
        sizes[role].append(rss_mib(node))
    print(f"\n{COUNT} nodes, {IDLE_SECONDS:g} s idle")
    for role, found in shares.items():
        print(
            f"{len(found):3} {role:8} {100 * mean(found):5.2f} % of a core, "
            f"{mean(sizes[role]):5.1f} MiB each"
        )
    print(f"all: {100 * sum(map(sum, shares.values())):.1f} % of a core")
    return shares


@pytest.mark.nightly(part="clusters")
def test_many_nodes_join_serve_and_replace_lost_members(nodes: list[Node]) -> None:
    first, *others = nodes
    first.start()
    wait_on_nodes(lambda: first.voters() == 1, "the first node does not come up")
    began = time.monotonic()
    join_all(first, others)
    print(f"\n{COUNT} nodes after {time.monotonic() - began:.0f} s")
    wait_on_nodes(lambda: missing(first) == [], lambda: f"not reached: {missing(first)}")
    voters = [m["failure_domain"] for m in first.status() if m["role"] == "voter"]
    assert len(set(voters)) == 3

    put(first.target, b"key", b"0")
    for number, node in enumerate(others, start=1):
        wait_on_nodes(lambda node=node: get(node), f"{node.name} serves nobody")  # type: ignore[misc]
        put(node.target, b"key", b"%d" % number)
        assert get(first) == b"%d" % number

    shares = idle_costs(nodes)
    assert mean(shares["spare"]) < SPARE_SHARE_MAX

    lost = next(node for node in others if node.name in first.members_with_role("voter"))
    lost.kill()
    wait_on_nodes(
        lambda: lost.name in first.members_with_role("spare") and first.roles()["standby"] == 2,
        "the lost voter is not replaced",
    )
    assert first.roles() == {"voter": 3, "standby": 2, "spare": COUNT - 5}
