"""The file in which the results of all searches accumulate, and its summary."""

import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict
from itertools import combinations_with_replacement
from pathlib import Path

from tests.system.weeks.setups import SIZES, Variant
from tests.system.weeks.steps import STEPS
from tests.system.weeks.verdicts import Result, Verdict


def append(path: Path, result: Result) -> None:
    with path.open("a") as file:
        file.write(json.dumps(asdict(result)) + "\n")


def load(path: Path) -> list[Result]:
    lines = path.read_text().splitlines() if path.exists() else []
    return [Result(**json.loads(line)) for line in lines]


def clean_in_a_row(results: Sequence[Result]) -> int:
    """Since the last failure. Only a week that is new and was judged to its end counts."""
    count, seen = 0, set()
    for result in results:
        if result.verdict == Verdict.FAILED:
            count = 0
        elif result.verdict == Verdict.CLEAN and result.week not in seen:
            count += 1
        seen.add(result.week)
    return count


def summary(results: Sequence[Result]) -> Iterator[str]:
    hours = sum(result.seconds for result in results) / 3600
    starved = sum(result.starved_seconds for result in results) / 3600
    pairs = {pair for result in results for pair in result.overlaps}
    taken = {step for result in results for step in result.taken}
    failed = [result for result in results if result.verdict == Verdict.FAILED]
    all_pairs = len(list(combinations_with_replacement(STEPS, 2)))
    yield f"weeks: {len(results)} ({_counted(result.verdict for result in results)})"
    yield f"their hours: {hours:.1f}, of which a process waited for a CPU: {starved:.1f}"
    yield f"acknowledged writes: {sum(result.writes for result in results)}"
    yield f"beyond a limit: {_counted(limit for result in results for limit in result.limits)}"
    yield f"pairs of steps that overlapped: {len(pairs)} of {all_pairs}, not all of which can"
    yield f"steps never taken: {', '.join(sorted(set(STEPS) - taken)) or 'none'}"
    yield f"failures: {_counted(result.kind for result in failed)}"
    yield f"clean weeks in a row: {clean_in_a_row(results)}"
    yield from by_setup(results)


def by_setup(results: Sequence[Result]) -> Iterator[str]:
    """A table. Its last column is the share of weeks that were judged without any limit."""
    yield _row("set-up", "weeks", *Verdict, "no limit")
    setups = [{"all", *result.week.partition(" ")[0].split("/")} for result in results]
    for name in ("all", *SIZES, *Variant, f"one/{Variant.NO_BACKUPS}"):
        words = set(name.split("/"))
        weeks = [result for result, setup in zip(results, setups, strict=True) if words <= setup]
        verdicts = Counter(result.verdict for result in weeks)
        strict = sum(not week.limits and week.verdict != Verdict.UNDECIDED for week in weeks)
        share = f"{strict / len(weeks):.0%}" if weeks else "-"
        yield _row(name, len(weeks), *(verdicts[verdict] for verdict in Verdict), share)


def _row(name: str, *cells: object) -> str:
    return f"{name:<14}" + "".join(f"{cell:>10}" for cell in cells)


def _counted(words: Iterable[str]) -> str:
    return ", ".join(f"{count} {word}" for word, count in Counter(words).most_common()) or "none"
