"""`python -m bench.slow_disks`: compares elections and failover with etcd's on slow disks.

Three members with default flags form a cluster while strace delays each of their syncs. New terms
are counted under steady writes. The leader is then killed and restarted several times, and the time
to the next acknowledged write is measured. Saves its table for `bench.publish`.
"""

import argparse
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from bench import report
from bench.ha_probe import Probe
from bench.load import ROOT
from conformance import build
from tests.support.datastore import Kind
from tests.support.process import ServerError
from tests.support.waiting import WaitTimeout, wait_until
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member

PACE_SECONDS = 0.05
CALL_SECONDS = 15.0
LOAD_SECONDS = 3.0
"""Duration of the writes before a kill. On the slowest disks, all of them may fail."""
START_SECONDS_MAX = 180.0
FAILOVER_SECONDS_MAX = 60.0
HEAD = (
    "| sync | program | first write after s | new terms | writes acknowledged"
    " | failover s, median / max |\n| ---: | --- | ---: | ---: | ---: | ---: |"
)


@dataclass(slots=True)
class Row:
    """The figures of one server at one delay. Those that could not be measured stay empty."""

    sync_ms: int
    kind: Kind
    formed: str = f"none in {START_SECONDS_MAX:.0f}"
    terms: str = ""
    acknowledged: str = ""
    failovers: list[float] = field(default_factory=list)
    gave_up: bool = False

    def __str__(self) -> str:
        times, failover = self.failovers, []
        if times:
            failover.append(f"{statistics.median(times):.2f} / {max(times):.2f} ({len(times)})")
        if self.gave_up:
            failover.append(f"none in {FAILOVER_SECONDS_MAX:.0f}")
        cells = (f"{self.sync_ms} ms", self.kind.value, self.formed, self.terms, self.acknowledged)
        return f"| {' | '.join(cells)} | {', then '.join(failover)} |"


def sync_delay(sync_ms: int) -> list[str]:
    """Return strace's options that delay every sync."""
    syncs = "fsync,fdatasync"
    inject = f"inject={syncs}:delay_exit={sync_ms * 1000}"
    return ["-o/dev/null", f"-etrace={syncs}", f"-e{inject}"]


def delaying(sync_ms: int) -> list[str]:
    """Return a launcher that delays every sync. With -D, the started process is the server."""
    return ["strace", "-Dfqq", "--seccomp-bpf", *sync_delay(sync_ms)]


def probing(members: Sequence[Member]) -> Probe:
    return Probe([member.target for member in members], PACE_SECONDS, CALL_SECONDS)


def term(cluster: Cluster) -> int:
    return max(wait_until(m.status, CALL_SECONDS, m.tail).raftTerm for m in cluster.members)


def wait_writes(members: Sequence[Member]) -> None:
    """Wait until each of these members acknowledges a write."""
    for member in members:
        with probing([member]) as probe:
            probe.wait(1, time.monotonic(), START_SECONDS_MAX)


def steady(cluster: Cluster, seconds: float, row: Row) -> None:
    before = term(cluster)
    with probing(cluster.members) as probe:
        began = time.monotonic()
        time.sleep(seconds)
        ended = time.monotonic()
        row.terms = str(term(cluster) - before)
        row.acknowledged = f"{probe.acknowledged_share(began, ended):.0%}"


def failover(cluster: Cluster) -> float:
    """Seconds from SIGKILL of the leader until a write that began after it is acknowledged."""
    leader = cluster.wait_leader(FAILOVER_SECONDS_MAX)
    with probing([member for member in cluster.members if member is not leader]) as probe:
        time.sleep(LOAD_SECONDS)
        leader.kill()
        killed = time.monotonic()
        probe.wait(1, killed, FAILOVER_SECONDS_MAX)
        return probe.first_answer(killed) - killed


def measure(kind: Kind, sync_ms: int, options: argparse.Namespace) -> Row:
    row = Row(sync_ms, kind)
    with (
        tempfile.TemporaryDirectory(prefix="slow-disks-", dir=ROOT / "build") as directory,
        Cluster(3, Path(directory), kind=kind) as cluster,
    ):
        for member in cluster.members:
            member.launcher = delaying(sync_ms)
        began = time.monotonic()
        cluster.start_all()
        try:
            with probing(cluster.members) as probe:
                probe.wait(1, began, START_SECONDS_MAX)
            row.formed = f"{time.monotonic() - began:.0f}"
            wait_writes(cluster.members)
            steady(cluster, options.seconds, row)
            for _ in range(options.kills):
                cluster.start_all()
                wait_writes(cluster.members)
                row.failovers.append(failover(cluster))
        except WaitTimeout:  # a timeout for a leader or a write is a result too
            row.gave_up = bool(row.terms)
        for member in cluster.members:
            member.require_running()
    return row


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.slow_disks", description=__doc__)
    parser.add_argument("--sync-ms", type=int, nargs="+", default=[1, 300, 700, 2000])
    parser.add_argument("--seconds", type=float, default=30, help="of the steady run")
    parser.add_argument("--kills", type=int, default=3, help="leaders killed in each cluster")
    parser.add_argument("--only", choices=["kvshim", "etcd"], help="one program only")
    options = parser.parse_args(arguments)
    if shutil.which("strace") is None:
        print("bench-slow-disks: strace is not installed; install it first", file=sys.stderr)
        return 1
    kinds = [Kind(options.only)] if options.only else [Kind.ETCD, Kind.KVSHIM]
    if Kind.ETCD in kinds:
        build.build(build.TARGETS["etcd"])
    (ROOT / "build").mkdir(exist_ok=True)
    lines = [HEAD]
    print(HEAD)
    try:
        for sync_ms in options.sync_ms:
            for kind in kinds:
                lines.append(str(measure(kind, sync_ms, options)))
                print(lines[-1], flush=True)
    except ServerError as failure:
        print(f"bench-slow-disks: {failure}", file=sys.stderr)
        return 1
    report.save_table("slow-disks", "\n".join(lines) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
