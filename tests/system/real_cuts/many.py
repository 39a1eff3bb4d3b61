"""`make power-cuts`: many series of real power cuts, and a summary. Exits with 1 if one failed."""

import argparse
import multiprocessing
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.logs import LogEvent
from tests.system.real_cuts.disk import FILE_SYSTEMS, why_unavailable
from tests.system.real_cuts.machines import Lost, Refused
from tests.system.real_cuts.series import Setup, Tally, plan, run_series

WRITERS = (1, 16, 64)
MEMBERS = (1, 3)
SERIES_CUTS_MAX = 17
"""200 cuts are one series for each file system, number of writers and number of members."""

EVENTS_SHOWN = (
    LogEvent.TORN_WRITE,
    LogEvent.SNAPSHOT_SENT,
    LogEvent.SNAPSHOT_SAVED,
    LogEvent.BACKUP_COPIED,
    LogEvent.COMPACTION_FINISHED,
)


@dataclass(slots=True)
class Outcome:
    """How a series ended: `failure` is "refused", "lost", "other" or empty."""

    setup: Setup
    tally: Tally = field(default_factory=Tally)
    failure: str = ""
    details: str = ""


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.system.real_cuts.many", description=__doc__
    )
    parser.add_argument("--cuts", type=int, default=200, help="at least this many")
    parser.add_argument("--seed", default="0")
    parser.add_argument("--jobs", type=int, default=1, help="series that run at once")
    options = parser.parse_args()
    for file_system in FILE_SYSTEMS:
        if reason := why_unavailable(file_system):
            sys.exit(reason)
    print(f"make power-cuts CUTS={options.cuts} SEED={options.seed}", flush=True)
    began, outcomes = time.monotonic(), []
    _exit_on_sigterm()
    with multiprocessing.get_context("spawn").Pool(options.jobs, _exit_on_sigterm) as pool:
        for outcome in pool.imap_unordered(_run, _all_series(options.cuts, options.seed)):
            outcomes.append(outcome)
            result = outcome.details or "all there"
            print(f"{outcome.setup}: {outcome.tally.cuts.total()} cuts, {result}", flush=True)
    _summarize(outcomes)
    print(f"{time.monotonic() - began:.0f} s, seed {options.seed}")
    return int(any(outcome.failure for outcome in outcomes))


def _all_series(cuts: int, seed: str) -> list[tuple[Setup, str, int]]:
    """Setup, seed and number of cuts of each series. Neighbours differ, so that few cover much."""
    count, first = -(-cuts // SERIES_CUTS_MAX), random.Random(seed).randrange(24)

    def setup(n: int) -> Setup:
        by_flags = (n + n // 4) % 2 == 0
        interval = ("1s", "5m")[n // 3 % 2]
        return Setup(FILE_SYSTEMS[n % 2], WRITERS[n % 3], MEMBERS[n // 2 % 2], by_flags, interval)

    series = [(setup(n), f"{seed}-{n}", -(-cuts // count)) for n in range(first, first + count)]
    return sorted(series, key=lambda each: -each[0].members)  # the longest first


def _run(series: tuple[Setup, str, int]) -> Outcome:
    setup, seed, cuts = series
    outcome = Outcome(setup)
    directory = Path(tempfile.mkdtemp(prefix="kvshim-cuts-"))
    try:
        run_series(directory, setup, seed, plan(setup, cuts), outcome.tally)
    except Exception as error:
        outcome.failure = {Refused: "refused", Lost: "lost"}.get(type(error), "other")
        outcome.details = f"FAILED; the members' logs are in {directory}\n{traceback.format_exc()}"
    else:
        shutil.rmtree(directory)
    return outcome


def _exit_on_sigterm() -> None:
    """Have SIGTERM end the members and unmount their disks."""

    def end(*_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        sys.exit(1)

    signal.signal(signal.SIGTERM, end)
    signal.signal(signal.SIGINT, end)


def _summarize(outcomes: Sequence[Outcome]) -> None:
    line = "{:<12} {:>7} {:>7} {:>5} {:>12} {:>7} {:>4} {:>14}".format
    titles = ("file system", "writers", "members", "cuts", "acknowledged", "refused", "lost")
    print("\n" + line(*titles, "other failures"))

    def row(names: Sequence[object], chosen: Sequence[Outcome]) -> None:
        failures = Counter(outcome.failure for outcome in chosen)
        cuts = sum(outcome.tally.cuts.total() for outcome in chosen)
        writes = sum(outcome.tally.acknowledged for outcome in chosen)
        print(line(*names, cuts, writes, failures["refused"], failures["lost"], failures["other"]))

    for kind in sorted({outcome.setup[:3] for outcome in outcomes}):
        row(kind, [outcome for outcome in outcomes if outcome.setup[:3] == kind])
    row(("all", "", ""), outcomes)
    cuts = sum((outcome.tally.cuts for outcome in outcomes), Counter())
    events = sum((outcome.tally.events for outcome in outcomes), Counter())
    print("\ncuts:", ", ".join(f"{moment} {count}" for moment, count in cuts.most_common()))
    print("logged:", ", ".join(f'"{event}" {events[event]}' for event in EVENTS_SHOWN))


if __name__ == "__main__":
    sys.exit(main())
