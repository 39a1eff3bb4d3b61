"""Counts the reads, bytes and CPU time of each job on a store that exceeds the page cache."""

import argparse
import signal
import sys

from bench.cold.card import HOUR_SECONDS, JobCost
from bench.cold.jobs import JOBS, NOT_IN_ETCD
from bench.cold.sites import ColdCase, ColdProgram, cold_site
from bench.load import LoadError
from bench.runner import FAILURES
from bench.usage import MIB
from tests.support import cold_machine
from tests.support.datastore import Kind
from tests.support.previous_versions import NoHistory
from tests.support.program import KVSHIM

COLUMNS = (
    "reads",
    "MiB read",
    "MiB requested",
    "writes",
    "MiB written",
    "CPU s",
    "card s",
    "s",
    "a day",
)
CHORES = {"compaction", "hash", "scrub", "save", "backup"}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.cold", description=__doc__)
    add = parser.add_argument
    add("--programs", nargs="+", default=[str(KVSHIM), "etcd"], help="paths, releases, or etcd")
    add("--only", nargs="+", choices=JOBS, default=list(JOBS), help="the jobs; by default, all")
    add("--mib", nargs="+", type=int, default=[60, 600], help="the sizes of the store")
    add("--memory", type=int, default=200, help="MiB for a node's processes and page cache")
    add("--changes", type=float, help="back up hourly, after the writes of this many seconds")
    add("--throttle", action="store_true", help="slow the disks down to the card's speed")
    return parser.parse_args()


def row(name: str, cost: JobCost) -> str:
    counts = cost.counts
    reading = (counts.reads, counts.read_bytes / MIB, counts.requested_bytes / MIB)
    cells = [f"{number:,.0f}" for number in (*reading, counts.writes, counts.written_bytes / MIB)]
    times = (counts.cpu_seconds, cost.card_seconds, cost.seconds, cost.times_a_day)
    cells += [f"{number:,.1f}" for number in times]
    return f"| {name} | {' | '.join(cells)} |"


def day(costs: dict[str, JobCost]) -> str:
    """The total of the jobs that a server does without an operator."""
    card = sum(cost.times_a_day * cost.card_seconds for cost in costs.values()) / HOUR_SECONDS
    cpu = sum(cost.times_a_day * cost.counts.cpu_seconds for cost in costs.values()) / 60
    backup = costs.get("backup") or costs["save"]
    scratch = backup.times_a_day * backup.counts.written_bytes / 1e9
    return (
        f"A day: {card:.1f} h of the card, {cpu:.0f} min of CPU, {scratch:.1f} GB of scratch files."
    )


def report(title: str, case: ColdCase, jobs: list[str]) -> bool:
    """Print a row for each job. False if one has failed, as for a lack of memory."""
    print(f"\n| {title} | {' | '.join(COLUMNS)} |\n|---|{'--:|' * len(COLUMNS)}", flush=True)
    costs, failed = {}, set()
    for job in jobs:
        if case.program.kind is Kind.ETCD and job in NOT_IN_ETCD:
            continue
        try:
            with cold_site(case) as site:
                for name, cost in JOBS[job](site):
                    print(row(name, cost), flush=True)
                    costs[name] = cost
        except FAILURES as failure:
            print(f"{job} failed: {failure}", file=sys.stderr)
            failed.add(job)
    if CHORES.issubset(set(jobs) - failed):
        print(f"\n{day(costs)}")
    return not failed


def main() -> None:
    options = parse()
    if not cold_machine.is_available():
        sys.exit(f"this benchmark {cold_machine.NEEDS}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("stopped"))  # unmounts the disks
    try:
        programs = {name: ColdProgram.named(name) for name in options.programs}
    except (LoadError, NoHistory) as error:
        sys.exit(str(error))
    is_complete = True
    for mib in options.mib:
        for name, program in programs.items():
            case = ColdCase(program, mib, options.memory, options.changes, options.throttle)
            is_complete &= report(f"{name}, {mib} MiB", case, options.only)
    sys.exit(0 if is_complete else 1)


if __name__ == "__main__":
    main()
