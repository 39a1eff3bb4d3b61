"""`python -m bench.demo_ha` (`make demo-ha`): demonstrates a leader failover.

Three nodes form a cluster with `kvshim add-node` and `kvshim join`. Under continuous writes, the
leader is killed and restarted. The demo prints `kvshim status` before, during and after the
failure, and the gap that the writers saw.
"""

import time
from pathlib import Path

from bench.demo import run_demo
from bench.ha_probe import Probe
from bench.nodes import Nodes, kvshim
from tests.support.waiting import wait_until
from tests.system.cluster.member import Member

WRITES = 100
SECONDS_MAX = 40.0


def show(title: str, at: Member) -> None:
    """Print one node's `kvshim status`."""
    print(f"\n$ kvshim status   # {title}\n{kvshim('status', at.data_dir)}")


def form(nodes: Nodes) -> None:
    """Start one node, and join two more."""
    began = time.monotonic()
    first = nodes.found()
    print(f"$ kvshim   # node {first.name} runs")
    for _ in range(2):
        joined = nodes.add(first)
        nodes.wait_joined(joined)
        print(f"$ kvshim add-node   # on {first.name}; prints the next line, with the token")
        print(f"$ kvshim join 127.0.0.1:{first.peer_port}#...   # on {joined.name}")
    nodes.wait_voters(3)
    print(f"Three nodes vote, {time.monotonic() - began:.1f} s after the first command.")


def fail_over(nodes: Nodes) -> None:
    """Form the cluster, start the load, kill the leader and restart it."""
    form(nodes)
    leader = nodes.wait_leader()
    others = [member for member in nodes.members if member is not leader]
    with Probe([member.target for member in others]) as probe:
        probe.wait(WRITES, time.monotonic(), SECONDS_MAX)
        show("before", leader)
        print(f"200 writes a second go to {' and '.join(m.name for m in others)}.")
        killed = time.monotonic()
        leader.kill()
        probe.wait(WRITES, time.monotonic(), SECONDS_MAX)
        gap = probe.longest_gap(killed, time.monotonic())
        successor = nodes.wait_leader(other_than=leader)
        print(f"SIGKILL to {leader.name}: writes stood still for {1000 * gap:.0f} ms.")
        show(f"without {leader.name}", successor)
        back = time.monotonic()
        leader.start("")
        wait_until(leader.status, SECONDS_MAX, nodes.log_tails)
        probe.wait(WRITES, time.monotonic(), SECONDS_MAX)
        gap = probe.longest_gap(back, time.monotonic())
        print(f"{leader.name} is back; longest gap between writes meanwhile {1000 * gap:.0f} ms.")
    wait_until(lambda: equal(nodes), SECONDS_MAX, nodes.log_tails)
    show("after", successor)
    print("The stores of all three are at the same revision.")


def equal(nodes: Nodes) -> bool | None:
    """Check whether all members are at the same revision, after writes have stopped."""
    found = [status.header.revision if (status := m.status()) else 0 for m in nodes.members]
    return True if 0 not in found and len(set(found)) == 1 else None


def demonstrate(directory: Path) -> None:
    with Nodes(directory) as nodes:
        fail_over(nodes)


if __name__ == "__main__":
    run_demo("demo-ha", demonstrate)
