"""Runs parts for `make test-all` and `make gate`, and records each one's latest result.

The results are committed, so that every clone knows a failure. A part keeps its seed until it has
passed with it. Logs stay in build/test-all. See docs/design/releases.md.

It needs only the standard library, and runs in the root of the checkout.
"""

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections import Counter
from dataclasses import asdict, dataclass, replace
from datetime import UTC, datetime
from enum import StrEnum
from pathlib import Path

from scripts import parts
from scripts.parts import PartsError, Tier

RESULTS = Path(".ci/results.json")
FOLDER = Path("build/test-all")
DIRTY = "-dirty"
CLEARED = ("SUBJECT", "TESTS", "PYTEST_ADDOPTS", "REAL_CLUSTER_RELEASE")
"""These variables choose tests or programs, but a result stands for a whole part on its commit."""
_TESTED_FILES = ("--", ".", f":!{RESULTS}")
_TESTS_AND_DOCS = ("tests", "conformance", "conftest.py", "bench", "docs", "*.md")


class Outcome(StrEnum):
    """How a part's latest finished run ended."""

    NOT_RUN = "not run"
    FAILED = "failed"
    PASSED = "passed"


@dataclass(frozen=True, slots=True)
class Result:
    """A part's latest finished run."""

    outcome: Outcome = Outcome.NOT_RUN
    commit: str = ""
    began: str = ""
    seed: str = ""
    strict_skips: bool = False
    seconds: int = 0
    unfinished_seed: str = ""
    """The seed of a later run that was interrupted, perhaps after a test had failed."""

    @property
    def pending_seed(self) -> str:
        """The seed that the part has yet to pass with, if any."""
        return self.seed if self.outcome is Outcome.FAILED else self.unfinished_seed

    @property
    def has_passed(self) -> bool:
        """Whether it passed, and no run was interrupted since."""
        return self.outcome is Outcome.PASSED and not self.unfinished_seed


def _git(*arguments: str) -> str:
    """Empty outside a clone, or if a commit is unknown."""
    return subprocess.getoutput(f"git {shlex.join(arguments)} 2> /dev/null")


def uncommitted() -> str:
    """The changed and untracked files besides the results, as `git status` lists them.

    Empty outside a clone. Raises `PartsError` if git fails in a clone.
    """
    if not Path(".git").exists():
        return ""
    command = ["git", "status", "--porcelain", *_TESTED_FILES]
    status = subprocess.run(command, capture_output=True, text=True, check=False)
    if status.returncode:
        raise PartsError(f"`git status` failed, so repair the clone:\n{status.stderr.rstrip()}")
    return status.stdout.rstrip()


def tested_commit() -> str:
    """The last commit that changed more than the results, with `-dirty` if files have changed."""
    commit = _git("rev-list", "-1", "HEAD", *_TESTED_FILES)
    return commit[:12] + (DIRTY if uncommitted() or not commit else "")


def recorded() -> dict[str, Result]:
    """All results by part. Raises `PartsError` if a file is damaged, as by a merge.

    `git stash` or a checkout can drop a new failure from the file, so its copy counts too.
    """
    path = RESULTS
    try:
        saved = json.loads(path.read_bytes()) if path.exists() else {}
        for path in FOLDER.glob("*.json"):
            copy = json.loads(path.read_bytes())
            entry = saved.get(path.stem, copy)
            is_outdated = entry["began"] > copy["began"] and (
                entry["seed"] == copy["seed"] or entry["outcome"] == Outcome.FAILED
            )
            if copy["outcome"] == Outcome.FAILED and not is_outdated:
                saved[path.stem] = copy
        path = RESULTS
        return {part: Result(Outcome(each.pop("outcome")), **each) for part, each in saved.items()}
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise PartsError(
            f"{path} is invalid ({error}): correct it, and keep every failure"
        ) from None


def latest(part: str) -> Result:
    """The part's result."""
    return recorded().get(part, Result())


def failed() -> list[str]:
    """The parts that have failed on any commit, and not passed with that seed since."""
    return [part for part, result in recorded().items() if result.outcome is Outcome.FAILED]


def blocking_release() -> list[str]:
    """The failed parts, and then those of the gate that lack a strict pass for this commit."""
    gate = {name: part.tier for name, part in parts.runs().items() if part.is_in_gate}
    untested = [name for name, tier in gate.items() if not _counts(latest(name), tier)]
    return list(dict.fromkeys([*failed(), *untested]))


def _counts(result: Result, tier: Tier) -> bool:
    """Whether this is a strict pass, since which nothing that the tier depends on has changed."""
    if not (result.has_passed and result.strict_skips):
        return False
    if result.commit.endswith(DIRTY) or tested_commit().endswith(DIRTY):
        return False
    ignored = [f":!{path}" for path in _TESTS_AND_DOCS if tier is Tier.CODE]
    compare = ["git", "diff", "--quiet", result.commit, "HEAD", *_TESTED_FILES, *ignored]
    return subprocess.run(compare, stderr=subprocess.DEVNULL, check=False).returncode == 0


def _passed_at(part: str) -> tuple[bool, str]:
    """Sorts a failed part first, and then those without a strict pass."""
    result = latest(part)
    return result.outcome is not Outcome.FAILED, result.began if result.strict_skips else ""


def _record(part: str, result: Result) -> None:
    results = sorted({**recorded(), part: result}.items())
    lines = ",\n".join(f'"{name}": {json.dumps(asdict(each))}' for name, each in results)
    RESULTS.parent.mkdir(exist_ok=True)
    _write_whole(RESULTS, f"{{\n{lines}\n}}\n")
    _write_whole(FOLDER / f"{part}.json", json.dumps(asdict(result)) + "\n")


def _write_whole(path: Path, text: str) -> None:
    """A kill leaves the old text or the new one."""
    draft = path.with_suffix(".tmp")
    draft.write_text(text)
    draft.replace(path)


def _why_not_cleared(failure: Result, commit: str) -> str:
    """Why a pass on this commit does not show that the failure is fixed. Empty if it does."""
    if commit.endswith(DIRTY):
        return "files have changed. Commit them, and run the part again"
    failed_commit = failure.commit.removesuffix(DIRTY)
    branches = _git("branch", "--format=%(refname:short)", "--contains", failed_commit).split()
    if branches and _git("rev-list", "-1", f"HEAD..{failed_commit}"):
        return f"it is on {', '.join(branches)}. Fix it there, or delete an abandoned branch"
    return ""


def _run(part: str, fresh_seed: str) -> None:
    before = latest(part)
    has_failed = before.outcome is Outcome.FAILED
    seed = before.pending_seed or fresh_seed
    # Otherwise the test that failed might be skipped.
    strict_skips = "1" if has_failed else os.environ.get("STRICT_SKIPS", "")
    commit = tested_commit()
    print(f"=== make test-all PART={part} SEED={seed}", flush=True)
    if has_failed:
        print("This is the seed that failed before.", flush=True)
    elif before.unfinished_seed:
        print("This is the seed of the run that was interrupted.", flush=True)
    else:
        _record(part, replace(before, unfinished_seed=seed))

    began, since = time.strftime("%Y-%m-%dT%H:%MZ", time.gmtime()), time.monotonic()
    variables = [f"SEED={seed}", f"STRICT_SKIPS={strict_skips}"]
    outcome = _make(part, [*variables, *(f"{name}=" for name in CLEARED)])
    if tested_commit() != commit:
        commit = commit.removesuffix(DIRTY) + DIRTY
    seconds = round(time.monotonic() - since)
    result = Result(outcome, commit, began, seed, bool(strict_skips), seconds)

    if outcome is Outcome.FAILED:
        shutil.copy(FOLDER / f"{part}.log", FOLDER / f"{part}.failed.log")
    elif has_failed and (reason := _why_not_cleared(before, commit)):
        print(f"This pass does not clear the failure: {reason}.")
        result = before
    _record(part, result)


def _make(part: str, variables: list[str]) -> Outcome:
    """Raises `KeyboardInterrupt` if a signal ends the run."""
    skipped = (FOLDER / f"{part}.skips").absolute()
    skipped.write_text("")
    command = ["make", "--no-print-directory", "-j", "1", f"part/{part}", *variables]
    environment = {**os.environ, "TEST_SKIPS": str(skipped), "PYTHONUNBUFFERED": "1"}
    with subprocess.Popen(["tee", "-i", FOLDER / f"{part}.log"], stdin=subprocess.PIPE) as log:
        process = subprocess.Popen(command, env=environment, stdout=log.stdin, stderr=log.stdin)
        try:
            code = process.wait()
        except KeyboardInterrupt:
            process.wait()  # the tests got it too, and stop their servers
            raise
    if code < 0:
        raise KeyboardInterrupt
    return Outcome.PASSED if code == 0 else Outcome.FAILED


def _age(began: str) -> str:
    age = datetime.now(UTC) - datetime.fromisoformat(began)
    return f"{age.days} days" if age.days > 1 else f"{age.total_seconds() / 3600:.0f} h"


def _notes(part: str, result: Result) -> str:
    skipped = FOLDER / f"{part}.skips"
    notes = []
    if result.began and not result.strict_skips:
        skips = Counter(skipped.read_text().splitlines() if skipped.exists() else [])
        notes = [*(f"{reason} ({count})" for reason, count in skips.items()), "not strict"]
    if result.unfinished_seed:
        notes.append(f"seed {result.unfinished_seed} is unfinished")
    return "; ".join(notes)


def _write_summary() -> str:
    rows = [["PART", "RESULT", "AGE", "MINUTES", "COMMIT", "SEED", "RUNS IN", "NOTES"]]
    for part, entry in parts.runs().items():
        result = latest(part)
        times = [_age(result.began), f"{result.seconds / 60:.1f}"] if result.began else ["", ""]
        tier = "gate" if entry.is_in_gate else "rotation"
        notes = _notes(part, result)
        rows.append([part, result.outcome, *times, result.commit, result.seed, tier, notes])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ["  ".join(map(str.ljust, row, widths, strict=False)).rstrip() for row in rows]
    lines += ["", f"The logs are in {FOLDER}."]
    if not _git("log", "-1", "--since=1.day", "--format=%h", "--", str(RESULTS)):
        lines.append(f"Commit {RESULTS} after today's last run, to keep the results.")
    if failures := " ".join(failed()):
        lines.append(f"Fix the failures, commit, and run: make test-all PART='{failures}'")
    if blocking := " ".join(blocking_release()):
        lines.append(f"Before a release, `make gate` must still pass: {blocking}")
    else:
        lines.append(f"The gate has passed on {tested_commit()}.")
    summary = "\n".join(lines) + "\n"
    (FOLDER / "summary.txt").write_text(summary)
    return summary


def _choose(names: list[str]) -> list[str]:
    runs = parts.runs()
    for part in failed():
        if part not in runs:
            raise PartsError(
                f"{part} has failed, and is no longer a part: rename or delete its line in"
                f" {RESULTS}, and delete {FOLDER / part}.json"
            )
    runs = {name: part for name, part in runs.items() if part.can_run}
    match names:
        case ["all"]:
            return list(runs)
        case ["gate"]:
            return blocking_release()
        case ["oldest"]:
            return [min((name for name in runs if not runs[name].is_in_gate), key=_passed_at)]
        case ["remaining"]:
            return [name for name in runs if not latest(name).has_passed]
    return parts.expand(names)


def main() -> int:
    """Run the chosen parts, and print the results of all. Returns 1 unless the chosen passed."""
    parser = argparse.ArgumentParser(prog="make test-all", usage="%(prog)s PART='NAME ...'")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--given", action="store_true", help="run the seed after a pending one")
    parser.add_argument("names", nargs="*", help="parts, or all, gate, oldest or remaining")
    options = parser.parse_args()
    chosen = _choose(options.names)
    is_gate, seed = options.names == ["gate"], str(options.seed)

    FOLDER.mkdir(parents=True, exist_ok=True)
    try:
        for part in chosen:
            if is_gate and (changes := uncommitted()):
                raise PartsError(f"the gate tests a commit, so commit or remove these:\n{changes}")
            _run(part, seed)
            if options.given and latest(part).has_passed and latest(part).seed != seed:
                _run(part, seed)
            _write_summary()
    except KeyboardInterrupt:
        return 130
    finally:
        print(f"\n{_write_summary()}", end="")
    if is_gate and blocking_release():
        return 1
    return 0 if all(latest(part).has_passed for part in chosen) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except PartsError as error:
        sys.exit(str(error))
