"""`python -m bench.thin_links`: the time to commit 1 MiB on a thin line, beside etcd. Needs root.

Three members with default timeouts and TLS share one line, so the value crosses it twice. It is put
once, at the leader, whether or not that times out. Prints a table for bench/README.md.
"""

import argparse
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from conformance import build
from tests.support.datastore import Kind
from tests.support.waiting import WaitTimeout, wait_until
from tests.system.cluster.namespaces import permitted
from tests.system.cluster.thin_links import across_internet, line, put, revision, term

SIZE = 1 << 20
SECONDS_MAX = 180
HEAD = (
    "| Mbit/s | two copies take | program | committed | on all members | new terms |\n"
    "| ---: | ---: | --- | ---: | ---: | ---: |"
)


def measure(kind: Kind, mbit: float) -> str:
    cells = [f"{mbit:g}", f"{2 * 8 * SIZE / mbit / 1e6:.1f} s", kind.value]
    with (
        tempfile.TemporaryDirectory(prefix="thin-links-") as directory,
        across_internet(Path(directory), kind) as cluster,
        ThreadPoolExecutor(1) as pool,
    ):
        leader, old, before = cluster.wait_leader(), cluster.wait_same_revision(), term(cluster)
        cluster.degrade(line(int(mbit * 1e6)))
        began = time.monotonic()
        pool.submit(put, leader, SIZE)
        for which in (any, all):
            try:
                wait_until(
                    lambda which=which: which(revision(m) > old for m in cluster.members),
                    began + SECONDS_MAX - time.monotonic(),
                    every=0.1,
                )
                cells.append(f"{time.monotonic() - began:.1f} s")
            except WaitTimeout:
                cells.append(f"not in {SECONDS_MAX} s")
        cells.append(str(term(cluster) - before))
    return f"| {' | '.join(cells)} |"


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.thin_links", description=__doc__)
    parser.add_argument("--mbit", type=float, nargs="+", default=[0.25, 1.5, 10])
    options = parser.parse_args(arguments)
    if not permitted():
        print("bench.thin_links: cannot create network namespaces; run it as root", file=sys.stderr)
        return 1
    build.build(build.TARGETS["etcd"])
    print(HEAD)
    for mbit in options.mbit:
        for kind in (Kind.KVSHIM, Kind.ETCD):
            print(measure(kind, mbit), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
