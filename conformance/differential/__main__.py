"""`python -m conformance.differential`: compares random requests on etcd and kvshim."""

import argparse
import sys
import time

from conformance.differential import suite
from tests.support.datastore import Kind


def main() -> int:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--seed", action="append", help="may be repeated; 0 if none")
    arguments.add_argument("--requests", type=int, default=200_000, help="of all seeds together")
    arguments.add_argument("--workers", type=int, default=suite.WORKERS)
    arguments.add_argument("--trial", choices=["kvshim", "etcd", "kine"], default="kvshim")
    chosen = arguments.parse_args()
    seeds = chosen.seed or ["0"]
    print(f"seeds: {' '.join(seeds)}", flush=True)
    began = time.monotonic()
    report = suite.run(
        Kind(chosen.trial), seeds, chosen.requests // len(seeds), workers=chosen.workers
    )
    print(summary(report, time.monotonic() - began))
    if Kind(chosen.trial) is Kind.KVSHIM:
        for path in suite.write(report.found):
            print(f"written: {path}")
    return 1 if report.found else 0


def summary(report: suite.Report, seconds: float) -> str:
    """The text of a report."""
    return (
        f"{report.requests} requests in {report.sequences} sequences, "
        f"{len(report.found)} with a difference, {seconds:.0f} s"
    )


if __name__ == "__main__":
    sys.exit(main())
