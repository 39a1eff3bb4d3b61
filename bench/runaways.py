"""`python -m bench.runaways`: what a runaway controller does to Kubernetes, on etcd and kvshim.

Each of four runaways continues for two minutes beyond the quota. Prints what `kvshim status` says,
types its commands, and saves a table for `bench.publish`.
"""

import argparse
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from bench import report
from conformance import build
from conformance.runaways import advice
from conformance.runaways.plane import control_plane
from conformance.runaways.runaways import RUNAWAYS, WRITER, Runaway
from tests.support.datastore import Kind
from tests.support.process import ServerError
from tests.system.cluster.cluster import Cluster

QUOTA: Final = f"--quota-backend-bytes={32 << 20}"
OBJECT_BYTES: Final = 200_000
PAUSE_SECONDS: Final = 0.1
BEYOND_SECONDS: Final = 120
HEAD: Final = (
    "| runaway | program | longest time without a Lease, s | controllers that exit |\n"
    "| --- | --- | ---: | --- |"
)


def measure(runaway: Runaway, kind: Kind) -> str:
    """Returns a row of the table."""
    with (
        tempfile.TemporaryDirectory() as folder,
        control_plane(Cluster(1, Path(folder), QUOTA, kind=kind)) as plane,
        plane.renewing() as renewals,
    ):
        plane.fill(runaway)
        with plane.running(runaway, PAUSE_SECONDS):
            time.sleep(BEYOND_SECONDS)
            gap, exited = renewals.longest_gap(), ", ".join(plane.exited()) or "none"
            cause = advice.wait_named(plane, WRITER) if kind is Kind.KVSHIM else None
        if cause is not None:
            print(f"{cause.text}\n  -> {cause.advice}")
            print(f"Rounds of these commands: {advice.cure(plane, runaway, cause)}\n")
    return f"| {runaway.title} | {kind.value} | {gap:.1f} | {exited} |"


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.runaways", description=__doc__)
    parser.parse_args(arguments)
    if not shutil.which("micromamba"):
        print("bench.runaways: install micromamba first", file=sys.stderr)
        return 1
    for program in ("etcd", "etcdctl"):
        build.build(build.TARGETS[program])
    try:
        kinds = Kind.ETCD, Kind.KVSHIM
        rows = [measure(runaway(OBJECT_BYTES), kind) for runaway in RUNAWAYS for kind in kinds]
    except ServerError as failure:
        print(f"bench.runaways: {failure}", file=sys.stderr)
        return 1
    table = "\n".join([HEAD, *rows, ""])
    print(table)
    report.save_table("runaways", table)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
