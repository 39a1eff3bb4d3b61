"""`make bad-weeks`: searches for a week that fails, or replays one.

Exits with 1 if a week failed, and with 3 if none was decided.
"""

from __future__ import annotations

import argparse
import itertools
import shlex
import shutil
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.datastore import BUILD_DIR
from tests.system.weeks import results
from tests.system.weeks.launch import launch, why_unavailable
from tests.system.weeks.plan import SIZES, Week, choose
from tests.system.weeks.shrink import shrink
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Result, Verdict


class Search:
    def __init__(self, options: argparse.Namespace) -> None:
        self.verdicts: set[str] = set()
        self.file = options.into / "results.jsonl"
        self._options = options
        self._seeds = itertools.count(options.seed)
        self._deadline = time.monotonic() + 60 * options.minutes

    def work(self, _job: int) -> None:
        while time.monotonic() < self._deadline:
            week = choose(next(self._seeds), self._options.steps or STEPS, self._options.shapes)
            result = self.play(week)
            results.append(self.file, result)
            if result.verdict == Verdict.FAILED:
                self._shrink(week, result.kind)

    def play(self, week: Week) -> Result:
        """Keeps the logs unless the week is clean."""
        logs = Path(tempfile.mkdtemp(prefix=f"{week.seed}-", dir=self._options.into.absolute()))
        result = launch(week, logs, shlex.split(self._options.flags))
        self.verdicts.add(result.verdict)
        report = f"{time.strftime('%T')} {result.verdict} in {result.seconds:.0f} s: {week}"
        if result.limits:
            report += f" (beyond {', '.join(result.limits)})"
        if result.verdict == Verdict.CLEAN:
            shutil.rmtree(logs)
        else:
            report += f"\n  {result.kind or result.verdict}: {result.text[:600]}\n  logs: {logs}"
        print(report, flush=True)
        return result

    def _shrink(self, week: Week, kind: str) -> None:
        week = shrink(week, lambda shorter: self.play(shorter).kind == kind, self._options.shrink)
        flags = f" FLAGS={shlex.quote(self._options.flags)}" if self._options.flags else ""
        print(f"  replay: make bad-weeks WEEK='{week}'{flags}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.weeks", description=__doc__)
    parser.add_argument("--minutes", type=float, default=0, help="begin new weeks for this long")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first week")
    parser.add_argument("--jobs", type=int, default=2, help="weeks at a time")
    parser.add_argument("--week", default="", help="replay this line, and record no result")
    parser.add_argument("--steps", type=str.split, default=[], help="choose only among these")
    parser.add_argument("--shapes", type=str.split, default=[], help="choose only among these")
    parser.add_argument("--flags", default="", help="further flags for every node")
    parser.add_argument("--shrink", type=int, default=8, help="tries to shorten each failure")
    parser.add_argument("--into", type=Path, default=BUILD_DIR / "bad-weeks", help="for results")
    options = parser.parse_args()
    for chosen, known in ((options.steps, STEPS), (options.shapes, SIZES)):
        if unknown := set(chosen) - set(known):
            parser.error(f"{min(unknown)} is not one of {', '.join(known)}")
    try:
        week = Week.parse(options.week) if options.week else None
        choose(options.seed, options.steps or STEPS, options.shapes)
    except ValueError as error:
        parser.error(str(error))
    if reason := why_unavailable():
        parser.error(reason)
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # each week's keeper cleans up
    options.into.mkdir(parents=True, exist_ok=True)
    search = Search(options)
    if week:
        search.play(week)
    else:
        with ThreadPoolExecutor(options.jobs) as pool:
            list(pool.map(search.work, range(options.jobs)))
        print(f"\n{search.file}:", *results.summary(results.load(search.file)), sep="\n  ")
    if Verdict.FAILED in search.verdicts:
        return 1
    return 3 if search.verdicts == {Verdict.UNDECIDED} else 0


if __name__ == "__main__":
    sys.exit(main())
