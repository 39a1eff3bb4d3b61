"""`make bad-weeks`: searches for a week that fails, or replays one.

Exits with 1 if a week failed, and with 3 if none was decided.
"""

import argparse
import itertools
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kvshim.config.errors import ConfigError
from kvshim.config.loading import load
from tests.support.datastore import BUILD_DIR
from tests.support.program import KVSHIM
from tests.system.weeks import results
from tests.system.weeks.launch import STORY, launch, why_unavailable
from tests.system.weeks.plan import Week, choose
from tests.system.weeks.setups import SIZES, Variant
from tests.system.weeks.shrink import shrink
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Result, Verdict

RESULTS = "results.jsonl"
SHRUNK_MAX = 3
"""Failures of one kind that a search shortens. A frequent fault would take all its time."""


class Search:
    def __init__(self, options: argparse.Namespace) -> None:
        self.verdicts: set[str] = set()
        self.file = options.into / RESULTS
        self._options = options
        self._failures: Counter[str] = Counter()
        self._seeds = itertools.count(options.seed)
        self._deadline = time.monotonic() + 60 * options.minutes

    def work(self, _job: int) -> None:
        while time.monotonic() < self._deadline:
            week = _choose(next(self._seeds), self._options)
            result = self.play(week)
            results.append(self.file, result)
            if result.verdict == Verdict.FAILED:
                self._shrink(week, result.kind)

    def play(self, week: Week) -> Result:
        """Keeps the logs of a replay, and of any week that is not clean."""
        logs = Path(tempfile.mkdtemp(prefix=f"{week.seed}-", dir=self._options.into.absolute()))
        result = launch(week, logs, self._options.flags)
        self.verdicts.add(result.verdict)
        report = f"{time.strftime('%T')} {result.verdict} in {result.seconds:.0f} s: {week}"
        if result.limits:
            report += f" (beyond {', '.join(result.limits)})"
        left_out = Counter(turn.step for turn in week.turns) - Counter(result.taken)
        if result.verdict != Verdict.CLEAN:
            report += f"\n  {result.kind or result.verdict}: {result.text[:600]}"
        elif left_out:
            report += f" (left out: {' '.join(left_out.elements())})"
        if result.verdict == Verdict.CLEAN and not self._options.week:
            shutil.rmtree(logs)
        else:
            report += f"\n  logs: {logs}"
        print(report, flush=True)
        return result

    def _shrink(self, week: Week, kind: str) -> None:
        self._failures[kind] += 1
        tries = self._options.shrink if self._failures[kind] <= SHRUNK_MAX else 0
        week = shrink(week, lambda shorter: self.play(shorter).kind == kind, tries)
        variables = [f"WEEK={week}", f"KVSHIM_PROGRAM={KVSHIM}"]
        if self._options.flags:
            variables.append(f"FLAGS={shlex.join(self._options.flags)}")
        print("  replay: make bad-weeks", shlex.join(variables), flush=True)


def _choose(seed: int, options: argparse.Namespace) -> Week:
    return choose(seed, options.steps or STEPS, options.shapes, options.variants)


def _variants_ahead(options: argparse.Namespace) -> set[Variant]:
    seeds = range(options.seed, options.seed + 100) if options.minutes else ()
    return {variant for seed in seeds for variant in _choose(seed, options).variants}


def check(options: argparse.Namespace) -> None:
    """Raise `ValueError` for a mistake that would fail every week, or run none."""
    for chosen, known in ((options.steps, STEPS), (options.shapes, SIZES)):
        if unknown := set(chosen) - set(known):
            raise ValueError(f"{min(unknown)} is not one of {', '.join(known)}")
    if options.jobs < 1 or options.minutes < 0 or options.shrink < 0:
        raise ValueError("--jobs must be at least 1, and --minutes and --shrink at least 0")
    _choose(options.seed, options)
    try:
        load(["--backup-to=/share", *options.flags], {})
    except ConfigError as error:
        raise ValueError(f"--flags: {error}") from None
    if not (options.week or options.minutes or (options.into / RESULTS).exists()):
        raise ValueError(f"{options.into} has no results: name the folder of an earlier search")


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.weeks", description=__doc__)
    parser.add_argument("--minutes", type=float, default=0, help="begin new weeks for this long")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first week")
    parser.add_argument("--jobs", type=int, default=2, help="weeks at a time")
    parser.add_argument("--week", default="", help="replay this line, and record no result")
    parser.add_argument("--steps", type=str.split, default=[], help="choose only among these")
    parser.add_argument("--shapes", type=str.split, default=[], help="choose only among these")
    parser.add_argument("--variants", type=str.split, default=[], help="require X, or exclude -X")
    parser.add_argument("--flags", type=shlex.split, default=[], help="more flags for every node")
    parser.add_argument("--shrink", type=int, default=8, help="tries to shorten each failure")
    parser.add_argument("--into", type=Path, default=BUILD_DIR / "bad-weeks", help="for results")
    options = parser.parse_args(arguments)
    try:
        check(options)
        week = Week.parse(options.week) if options.week else None
        options.into.mkdir(parents=True, exist_ok=True)
    except (ValueError, OSError) as error:
        parser.error(str(error))
    if reason := why_unavailable(week.variants if week else _variants_ahead(options)):
        parser.error(reason)
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # each week's keeper cleans up
    if week or options.minutes:
        print(f"Each week's steps appear in {options.into}/*/{STORY}", flush=True)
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
    sys.exit(main(sys.argv[1:]))
