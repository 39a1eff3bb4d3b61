"""Runs parts of `make test-all`, and keeps the latest result and log of each in build/test-all.

It needs only the standard library, and runs in the root of the checkout.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import time
from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from pathlib import Path

FOLDER = Path("build/test-all")
REMAINING = "remaining"
"""Stands for the parts whose latest run has not passed."""


class Outcome(StrEnum):
    """How a part's latest run ended."""

    NOT_RUN = "not run"
    UNFINISHED = "unfinished"
    FAILED = "failed"
    PASSED = "passed"


@dataclass(frozen=True, slots=True)
class Result:
    """One run of a part. `skips` counts the skipped tests by reason."""

    outcome: Outcome
    commit: str = ""
    began: str = ""
    seed: str = ""
    strict_skips: bool = False
    seconds: int = 0
    skips: dict[str, int] = field(default_factory=dict)


def checkout() -> str:
    """The abbreviated commit, with `-dirty` if files have changed. Empty outside a clone."""
    describe = "git describe --always --dirty --abbrev=12 --exclude='*' 2> /dev/null"
    return subprocess.getoutput(describe)


def latest(part: str) -> Result:
    """The result of the part's latest run."""
    try:
        saved = json.loads((FOLDER / f"{part}.json").read_text())
    except (FileNotFoundError, json.JSONDecodeError):
        return Result(Outcome.NOT_RUN)
    return Result(Outcome(saved.pop("outcome")), **saved)


def _save(part: str, result: Result) -> None:
    (FOLDER / f"{part}.json").write_text(json.dumps(asdict(result)) + "\n")


def _run(make: str, part: str, seed: str) -> None:
    began = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime())
    strict_skips = bool(os.environ.get("STRICT_SKIPS"))
    result = Result(Outcome.UNFINISHED, checkout(), began, seed, strict_skips)
    _save(part, result)  # so that a run that is killed leaves no earlier success behind

    skipped = (FOLDER / f"{part}.skips").absolute()
    skipped.write_text("")
    command = [make, "--no-print-directory", "-k", "-j", "1", f"part/{part}", f"SEED={seed}"]
    environment = {**os.environ, "TEST_SKIPS": str(skipped), "PYTHONUNBUFFERED": "1"}
    since = time.monotonic()
    with subprocess.Popen(["tee", "-i", FOLDER / f"{part}.log"], stdin=subprocess.PIPE) as log:
        process = subprocess.Popen(command, env=environment, stdout=log.stdin, stderr=log.stdin)
        try:
            code = process.wait()
        except KeyboardInterrupt:
            process.wait()  # the tests got it too, and stop their servers
            raise

    outcome = Outcome.PASSED if code == 0 else Outcome.FAILED
    seconds = round(time.monotonic() - since)
    skips = dict(Counter(skipped.read_text().splitlines()))
    _save(part, replace(result, outcome=outcome, seconds=seconds, skips=skips))


def _row(part: str, result: Result) -> list[str]:
    minutes = skips = ""
    if result.outcome in (Outcome.PASSED, Outcome.FAILED):
        minutes = f"{result.seconds / 60:.1f}"
        skips = ", ".join(f"{reason} ({count})" for reason, count in result.skips.items()) or "none"
        if not result.strict_skips:
            skips += "; not strict"
    return [part, result.outcome, minutes, result.commit, result.began, result.seed, skips]


def _write_summary(parts: list[str]) -> str:
    results = {part: latest(part) for part in parts}
    rows = [["PART", "RESULT", "MINUTES", "COMMIT", "BEGAN", "SEED", "SKIPS"]]
    rows += [_row(part, result) for part, result in results.items()]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]
    passed = sum(result.outcome is Outcome.PASSED for result in results.values())
    lines += ["", f"{passed} of {len(parts)} parts have passed. The logs are in {FOLDER}."]
    if passed < len(parts):
        lines.append(f"To run the others: make test-all PART={REMAINING}")
    summary = "\n".join(lines) + "\n"
    (FOLDER / "summary.txt").write_text(summary)
    return summary


def main() -> int:
    """Run the chosen parts, and print the results of all. Returns 1 if a chosen one failed."""
    parser = argparse.ArgumentParser(prog="make test-all", usage="%(prog)s PART='NAME ...'")
    parser.add_argument("--make", required=True)
    parser.add_argument("--seed", required=True)
    parser.add_argument("--all", type=str.split, required=True)
    parser.add_argument("chosen", nargs="+", metavar="PART")
    options = parser.parse_args()
    chosen = options.chosen
    if chosen == [REMAINING]:
        chosen = [part for part in options.all if latest(part).outcome is not Outcome.PASSED]
    if unknown := [part for part in chosen if part not in options.all]:
        parser.error(f"unknown part {unknown[0]!r}; choose from: {' '.join(options.all)}")

    FOLDER.mkdir(parents=True, exist_ok=True)
    try:
        for part in chosen:
            print(f"=== make test-all PART={part} SEED={options.seed}", flush=True)
            _run(options.make, part, options.seed)
            _write_summary(options.all)
    except KeyboardInterrupt:
        return 130
    finally:
        print(f"\n{_write_summary(options.all)}", end="")
    return 0 if all(latest(part).outcome is Outcome.PASSED for part in chosen) else 1


if __name__ == "__main__":
    sys.exit(main())
