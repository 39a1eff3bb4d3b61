"""Tests a sample of mutants, or the named ones. Survivors are a result, not an error."""

import argparse
import os
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

from scripts.mutants.changes import Mutant, mutants_of, sample
from scripts.mutants.trial import BaselineError, Result, SourceCopy

ROOT = Path(__file__).parents[2]
FOLDERS = (
    "raft/core",
    "kvshim/store/mvcc",
    "kvshim/store/apply",
    "kvshim/store/watch",
    "kvshim/auth",
    "kvshim/cluster/leases",
)


def main(arguments: Sequence[str], source: Path = ROOT) -> None:
    parser = argparse.ArgumentParser("python -m scripts.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", help="mutants as a run prints them")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the sample")
    parser.add_argument("--count", type=positive, default=100, help="the size of the sample")
    parser.add_argument("--jobs", type=positive, default=1, help="mutants to test at a time")
    options = parser.parse_args(arguments)
    with tempfile.TemporaryDirectory(prefix="mutants-") as scratch:
        first = SourceCopy(source, Path(scratch, "0").resolve())
        mutants = [mutant for name in options.names for mutant in named(first.root, name)]
        mutants = mutants or sample(first.root, FOLDERS, options.seed, options.count)
        try:
            report(judge_all(mutants, first, options.jobs))
        except BaselineError as error:
            sys.exit(str(error))


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def named(root: Path, name: str) -> list[Mutant]:
    path = name.partition(":")[0]
    known = os.path.dirname(path) in FOLDERS and (root / path).is_file()
    found = [mutant for mutant in mutants_of(root, path) if mutant.name == name] if known else []
    return found or sys.exit(f"unknown mutant {name}; a name changes when its line moves")


def judge_all(mutants: list[Mutant], first: SourceCopy, jobs: int) -> dict[Mutant, Result]:
    idle: SimpleQueue[SourceCopy] = SimpleQueue()
    idle.put(first)
    for job in range(1, jobs):
        idle.put(SourceCopy(first.root, first.root.with_name(str(job))))
    baselines = {}
    for folder in dict.fromkeys(mutant.folder for mutant in mutants):
        baselines[folder] = first.baseline(folder)
        print(f"{folder}: {len(baselines[folder].costs)} tests pass without a mutant", flush=True)

    def judge(mutant: Mutant) -> Result:
        copy = idle.get()
        try:
            result = copy.judge(mutant, baselines[mutant.folder])
        finally:
            idle.put(copy)
        print(f"{result.verdict.value:<9}{mutant.name} {result.test}\n", end="", flush=True)
        return result

    with ThreadPoolExecutor(jobs) as pool:
        return dict(zip(mutants, pool.map(judge, mutants), strict=True))


def report(results: dict[Mutant, Result]) -> None:
    missed = [mutant for mutant, result in results.items() if not result.verdict.caught]
    if missed:
        print("\nNot caught:")
    for mutant in sorted(missed, key=lambda mutant: (mutant.path, mutant.old.lineno)):
        print(f"{mutant.name}  {mutant.change}")
    print()
    for folder in FOLDERS:
        if caught := [r.verdict.caught for m, r in results.items() if m.folder == folder]:
            print(f"{folder}: caught {sum(caught)} of {len(caught)}")
    minutes = sum(os.times()[:4]) / 60
    print(f"caught {len(results) - len(missed)} of {len(results)} in {minutes:.1f} CPU minutes")


if __name__ == "__main__":
    main(sys.argv[1:])
