"""`python -m bench.ha` (`make bench-ha`): compares three-member kvshim and etcd clusters.

Each trial alternates between the two. One kills the leader and times the next acknowledged write.
Another stops the leader as a service manager would, and measures the longest gap between writes.
The command then measures throughput across all three members and peak memory. Optionally it times a
node joining a large store, on loopback and over a slow link.

The run is saved in `build/bench` for `bench.publish`. Exits with 1 and a short error on failure.
"""

import argparse
import datetime
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench import load as loadgen
from bench import report, usage, versions
from bench.ha_join import Join
from bench.ha_page import WHAT, page
from bench.ha_probe import Probe
from bench.load import ROOT, LoadError
from conformance import build
from tests.support.datastore import Kind
from tests.support.process import ServerError
from tests.system.cluster.cluster import Cluster

MEMBERS = 3
WRITES_BEFORE = 30
WRITE_SECONDS_MAX = 30.0
QUIET_SECONDS = 1.0
RATE_PHASES = ("create", "update", "get", "delete")
Trial = dict[str, Any]


def parse(arguments: list[str]) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.ha", description=__doc__)
    parser.add_argument("--kills", type=int, default=20, help="leaders killed of each program")
    parser.add_argument("--stops", type=int, default=20, help="leaders stopped of each program")
    parser.add_argument("--rounds", type=int, default=3, help="runs of the load generator")
    parser.add_argument("--n", type=int, default=5000, help="objects of the load generator")
    parser.add_argument("--join-objects", type=int, default=0, help="1 KiB each; the goal: 200000")
    parser.add_argument("--join-trials", type=int, default=3, help="joins of each program")
    parser.add_argument("--wire-mbit", type=float, default=100, help="second join; 0 for none")
    parser.add_argument("--only", choices=["kvshim", "etcd"], help="one program only")
    parser.add_argument("--what", default=WHAT, help="name of the figures' file")
    parser.add_argument("--no-save", action="store_true", help="print only")
    return parser.parse_args(arguments)


@contextmanager
def formed(kind: Kind) -> Iterator[Cluster]:
    """Run three members with default timing, with their data on disk rather than in memory."""
    (ROOT / "build").mkdir(exist_ok=True)
    directory = Path(tempfile.mkdtemp(prefix=f"ha-{kind}-", dir=ROOT / "build"))
    with Cluster(MEMBERS, directory, kind=kind) as cluster:
        cluster.start()
        yield cluster
    shutil.rmtree(directory)


def write_gap(cluster: Cluster, *, kill: bool) -> Trial:
    """End the leader while writing to the other two members; return the write outage in seconds.

    After a kill, this is the time until the next acknowledged write. After a graceful stop, it is
    the longest gap between the signal and one second after the leader has exited.
    """
    leader = cluster.wait_leader(everyone=True)
    with Probe([member.target for member in cluster.members if member is not leader]) as probe:
        probe.wait(WRITES_BEFORE, time.monotonic(), WRITE_SECONDS_MAX)
        began = time.monotonic()
        if kill:
            leader.kill()
        else:
            leader.stop()
        probe.wait(WRITES_BEFORE, time.monotonic(), WRITE_SECONDS_MAX)
        time.sleep(QUIET_SECONDS)
        return {"seconds": probe.longest_gap(began, time.monotonic()), "leader": leader.name}


def gaps(kinds: list[Kind], count: int, *, kill: bool) -> dict[str, list[Trial]]:
    """Run the trials, alternating between the servers, each on a new cluster."""
    found: dict[str, list[Trial]] = {kind.value: [] for kind in kinds}
    for number in range(count):
        for kind in kinds:
            with formed(kind) as cluster:
                trial = write_gap(cluster, kill=kill)
            found[kind.value].append(trial)
            word = "kill" if kill else "stop"
            print(f"{word} {number + 1} of {count}, {kind}: {1000 * trial['seconds']:.0f} ms")
    return found


def rates(kinds: list[Kind], rounds: int, objects: int) -> list[Trial]:
    """Run the load generator against all three members; return its figures and their usage."""
    found = []
    for number in range(1, rounds + 1):
        for kind in kinds:
            with formed(kind) as cluster:
                leader = cluster.wait_leader(everyone=True)
                urls = ",".join(member.client_url for member in cluster.members)
                flags: dict[str, int | float | str] = {"n": objects, "timeout": "30m"}
                phases = loadgen.run(RATE_PHASES, flags, urls, leader.pid)
                used = {m.name: usage.read(m.pid, m.data_dir) for m in cluster.members}
            record = {
                "server": kind.value,
                "round": number,
                "leader": leader.name,
                "rss_peak_mib": {name: one.rss_peak_mib for name, one in used.items()},
                "cpu_seconds": sum(one.cpu_seconds for one in used.values()),
                "per_second": {p: phases[p]["per_second"] for p in RATE_PHASES},
                "p99_ms": {p: phases[p]["p99_ms"] for p in RATE_PHASES},
            }
            found.append(record)
            print(f"load {number} of {rounds}, {kind}: {record['per_second']}")
    return found


def joins(
    kinds: list[Kind], trials: int, objects: int, bits_per_second: float | None
) -> dict[str, list[Trial]]:
    """Time joins to a large store, alternating between the servers."""
    found: dict[str, list[Trial]] = {kind.value: [] for kind in kinds}
    for _ in range(trials):
        for kind in kinds:
            directory = Path(tempfile.mkdtemp(prefix=f"ha-{kind}-", dir=ROOT / "build"))
            found[kind.value].append(Join(directory, objects, bits_per_second).measure(kind))
            shutil.rmtree(directory)
            print(f"join, {kind}: {found[kind.value][-1]}")
    return found


def middle(trials: list[Trial]) -> Trial:
    """Return the median of each figure, except that elections and failures are summed."""
    sums = ("terms", "failures")
    return {
        key: sum(trial[key] for trial in trials)
        if key in sums
        else statistics.median(trial[key] for trial in trials)
        for key, value in trials[0].items()
        if isinstance(value, int | float)
    }


def summary(trials: list[Trial]) -> dict[str, float]:
    """Return the median and the maximum, in seconds."""
    seconds = [trial["seconds"] for trial in trials]
    return {"median": statistics.median(seconds), "max": max(seconds), "trials": len(seconds)}


def measure(options: argparse.Namespace) -> dict[str, Any]:
    """Run all requested measurements."""
    kinds = [Kind(options.only)] if options.only else [Kind.ETCD, Kind.KVSHIM]
    program = versions.Program.now()
    program.compile()
    busy = usage.machine_busy_seconds(), time.monotonic()
    killed = gaps(kinds, options.kills, kill=True) if options.kills else {}
    stopped = gaps(kinds, options.stops, kill=False) if options.stops else {}
    loaded = rates(kinds, options.rounds, options.n) if options.rounds else []
    trials = options.join_trials if options.join_objects else 0
    joined = joins(kinds, trials, options.join_objects, None) if trials else {}
    wire = options.wire_mbit * 1e6
    narrow = joins(kinds, trials, options.join_objects, wire) if trials and wire else {}
    busy_seconds = usage.machine_busy_seconds() - busy[0]
    return {
        "date": datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds"),
        "versions": {"etcd": versions.etcd(), "kvshim": program.version},
        "unchanged": _unchanged(program),
        "machine": {
            **usage.machine(),
            "busy_share": busy_seconds / (time.monotonic() - busy[1]) / (os.cpu_count() or 1),
        },
        "kill": {name: summary(trials) for name, trials in killed.items()},
        "stop": {name: summary(trials) for name, trials in stopped.items()},
        "load": {"objects": options.n, "records": loaded},
        "join": {name: middle(trials) for name, trials in joined.items()},
        "join_narrow": {name: middle(trials) for name, trials in narrow.items()},
        "trials": {"kill": killed, "stop": stopped, "join": joined, "join_narrow": narrow},
    }


def _unchanged(program: versions.Program) -> bool:
    try:
        program.require_unchanged()
    except versions.VersionError:
        return False
    return True


def main(arguments: list[str]) -> int:
    """Build the programs, run the measurements, and print and save the results."""
    options = parse(arguments)
    try:
        if options.only != Kind.KVSHIM.value:
            build.build(build.TARGETS["etcd"])
        loadgen.build()
        measurement = measure(options)
    except (LoadError, ServerError, AssertionError, subprocess.CalledProcessError) as failure:
        print(f"bench-ha: {failure}", file=sys.stderr)
        return 1
    print(page(measurement))
    if not options.no_save:
        report.save({**measurement, "what": options.what})
    return 0


if __name__ == "__main__":
    threading.excepthook = lambda _: None  # clients that a failed trial leaves behind
    sys.exit(main(sys.argv[1:]))
