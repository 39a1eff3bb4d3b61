"""`make bench-idle-k3s`: what an idle K3s server costs on SQLite, on its etcd, and on kvshim.

Each runs on a made-up machine of `conformance/real_cluster`, all at the same time. It needs root,
the Debian package, and the real K3s that `$K3S` and `$K3S_INSTALLER` name. Blocking.
"""

import argparse
import signal
import statistics
import sys
import time
from collections.abc import Callable, Mapping, Sequence

import pytest

from bench import page, report, usage
from bench.trial import Figures
from conformance.real_cluster import production, real_k3s
from conformance.real_cluster.blocks import block
from conformance.real_cluster.k3s_disk import k3s_disk
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.member_down import restarts
from conformance.real_cluster.node import Node
from conformance.real_cluster.production_steps import entries, run, set_up
from kvshim.machine.kubernetes.k3s.elections import DURATIONS
from tests.support.volume import Volume

ELECTED = ("kube-controller-manager", "kube-scheduler", "kube-cloud-controller-manager")
REVISION = "k3s kubectl get leases -A -o jsonpath={..resourceVersion}"
SAMPLES = 10
ROWS = {
    "writes": ("writes a second", 1),
    "disk": ("disk writes, KiB a second", 1),
    "cpu": ("CPU, % of a core", 2),
    "own_cpu": ("kvshim's part of it", 2),
    "memory": ("anonymous memory, MiB", 0),
    "own_memory": ("kvshim's part of that", 0),
}


def on_sqlite(lab: Lab, node: Node) -> None:
    run(lab, node, f"{real_k3s.INSTALLER} sh -")


def on_etcd(lab: Lab, node: Node, *flags: str) -> None:
    run(lab, node, " ".join([real_k3s.INSTALLER, "sh -s - server --cluster-init", *flags]))


def on_etcd_with_our_leases(lab: Lab, node: Node) -> None:
    values = DURATIONS.items()
    on_etcd(lab, node, *(f"--{x}-arg=leader-elect-{k}={v}" for x in ELECTED for k, v in values))


def on_kvshim(lab: Lab, node: Node) -> None:
    """As the manual has it, with local backups, notifications and a heartbeat."""
    install, setup = entries(block("production-first"))
    run(lab, node, install)
    with production.log_in(lab, node) as shell:
        set_up(lab, shell, setup)


STORES: dict[str, Callable[[Lab, Node], None]] = {
    "SQLite": on_sqlite,
    "etcd": on_etcd,
    "etcd, our leases": on_etcd_with_our_leases,
    "kvshim": on_kvshim,
}


def counters(node: Node, pids: Mapping[str, int]) -> Figures:
    """What grows with time, in the units of the table."""
    cpu = {name: 100 * usage.cpu_seconds(pid) for name, pid in pids.items()}
    written = Volume.on_device(node.path("/")).written_bytes(pids["k3s"])
    return {"disk": written / 1024, "cpu": sum(cpu.values()), "own_cpu": cpu.get("kvshim", 0)}


def revision(node: Node) -> int:
    return max(map(int, node.run(REVISION).split()))


def observe(node: Node, seconds: float) -> Figures:
    """The requests for the revision lie outside the measured time."""
    pids = {name: pid for name in ("k3s", "kvshim") if (pid := node.host_pid_of(name))}
    first, before = revision(node), counters(node, pids)
    samples = []
    for _ in range(SAMPLES):
        time.sleep(seconds / SAMPLES)
        samples.append({name: usage.memory(pid).anonymous_mib for name, pid in pids.items()})
    grown = {name: value - before[name] for name, value in counters(node, pids).items()}
    grown["writes"] = revision(node) - first
    return {name: value / seconds for name, value in grown.items()} | {
        "memory": statistics.median(sum(each.values()) for each in samples),
        "own_memory": statistics.median(each.get("kvshim", 0) for each in samples),
    }


def table(periods: Sequence[Sequence[Figures]]) -> str:
    """The medians of the periods. Each has the figures of all `STORES`."""
    rows = [["median", *STORES, "ratio", "periods"]]
    for name, (label, digits) in ROWS.items():
        by_store = zip(STORES, zip(*periods, strict=True), strict=True)
        medians = {store: statistics.median(x[name] for x in found) for store, found in by_store}
        ratio = f"{medians['kvshim'] / medians['etcd']:.2f}" if medians["etcd"] else ""
        cells = [f"{value:.{digits}f}" if value else "" for value in medians.values()]
        rows.append([label, *cells, ratio, str(len(periods))])
    return page.table(rows)


def measure(lab: Lab, options: argparse.Namespace) -> str:
    """Install all servers, let them settle, and return the table."""
    lab.notes["destination"] = production.LOCAL
    nodes = production.add_machines(lab, *range(1, len(STORES) + 1))
    for node, install in zip(nodes, STORES.values(), strict=True):
        install(lab, node)
        node.wait(f"k3s kubectl wait --for=condition=Ready node/{node.name}")
    print(f"All servers run; their machines are in {lab.folder}", flush=True)
    time.sleep(options.settle_seconds)
    periods = []
    for _ in range(options.periods):
        periods.append(lab.each(nodes, lambda node: observe(node, options.seconds)))
        print(table(periods[-1:]), flush=True)
    assert nodes[-1].run("kvshim status").startswith("OK")
    assert {restarts(node) for node in nodes} == {0}, "a K3s has restarted"
    return table(periods)


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.idle_k3s", description=__doc__)
    parser.add_argument("--settle-seconds", type=float, default=240)
    parser.add_argument("--seconds", type=float, default=300, help="of a period")
    parser.add_argument("--periods", type=int, default=3)
    options = parser.parse_args(arguments)
    try:
        with Lab(k3s_disk()) as lab:
            result = measure(lab, options)
    except (pytest.skip.Exception, pytest.fail.Exception) as lack:
        print(f"bench-idle-k3s: {lack}", file=sys.stderr)
        return 1
    print(result)
    report.save_table("idle-k3s", result)
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # remove the machines
    sys.exit(main(sys.argv[1:]))
