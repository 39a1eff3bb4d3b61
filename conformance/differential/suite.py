"""The whole suite: several processes, each with a pair of servers, share the sequences of some
seeds.

See `python -m conformance.differential --help`. A sequence with a difference runs again on new
servers, is made as short as possible, and is written to `found/`, where it becomes a test.
"""

import hashlib
import multiprocessing
import sys
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from conformance.differential import steps
from conformance.differential.compare import Difference
from conformance.differential.generate import sequence
from conformance.differential.pair import Pair, Result
from conformance.differential.shrink import shrink
from tests.support.datastore import Kind

FOUND = Path(__file__).parent / "found"
WORKERS = 3
TRIES_MAX = 80
SHORTEN_SECONDS_MAX = 180
"""Limits for shortening one sequence."""
SHRUNK_MAX = 2
"""Number of sequences that one process shortens. It only reports further differences."""
DIFFERENCES_MAX = 20
"""Number of differences after which a process gives up."""


@dataclass(frozen=True, slots=True)
class Found:
    """A sequence with different answers."""

    seed: str
    difference: str
    signature: str
    shortest: steps.Sequence


@dataclass(slots=True)
class Report:
    """The results of one process."""

    requests: int
    sequences: int
    found: list[Found]


@dataclass(frozen=True, slots=True)
class Share:
    """The sequences `first`, `first + stride`, ... of each seed, up to a number of requests."""

    trial: Kind
    seeds: tuple[str, ...]
    first: int
    stride: int
    requests: int
    tries_max: int = TRIES_MAX


def run(trial: Kind, seeds: Sequence[str], requests: int, workers: int = WORKERS) -> Report:
    """Run this many requests of each seed on etcd and on the server under test."""
    shares = [
        Share(trial, tuple(seeds), number, workers, requests // workers)
        for number in range(workers)
    ]
    with multiprocessing.get_context("spawn").Pool(workers) as pool:
        reports = pool.map(run_share, shares, chunksize=1)
    return Report(
        sum(report.requests for report in reports),
        sum(report.sequences for report in reports),
        [found for report in reports for found in report.found],
    )


def run_share(share: Share) -> Report:
    """The work of one process."""
    report = Report(0, 0, [])
    with Pair(share.trial, batch_interval="5m" if share.first % 2 else "1s") as pair:
        for seed in share.seeds:
            _run_seed(pair, share, seed, report)
    return report


def _run_seed(pair: Pair, share: Share, seed: str, report: Report) -> None:
    number, left = share.first, share.requests
    while left > 0 and len(report.found) < DIFFERENCES_MAX:
        name = f"{seed}/{number}"
        made = sequence(name)
        result = _run_once(pair, made)
        left -= result.requests
        report.requests += result.requests
        report.sequences += 1
        number += share.stride
        if result.difference is not None:
            known = {found.signature for found in report.found}
            found = Found(name, str(result.difference), result.difference.signature, [])
            print(f"{found.seed}: {found.difference}", file=sys.stderr, flush=True)
            pair.restart()
            if found.signature not in known and len(known) < SHRUNK_MAX:
                found = _shorten(pair, found, made, share.tries_max)
            report.found.append(found)


def _shorten(pair: Pair, found: Found, made: steps.Sequence, tries_max: int) -> Found:
    """The shortest sequence with a difference on new servers; none if it depends on earlier
    sequences or on time. The pair is new afterwards."""
    last, deadline = found, time.monotonic() + SHORTEN_SECONDS_MAX

    def fails(candidate: steps.Sequence) -> bool:
        nonlocal last
        if time.monotonic() > deadline:
            return False
        difference = _run_once(pair, candidate).difference
        if difference is None:
            return False
        last = replace(last, difference=str(difference), shortest=candidate)
        pair.restart()
        return True

    if fails(made):
        shrink(made, fails, tries_max)
    return last


def _run_once(pair: Pair, made: steps.Sequence) -> Result:
    """Run a sequence. A server that no longer answers properly counts as different."""
    try:
        return pair.run(made)
    except Exception as failure:
        return Result(Difference("run", "", f"fails: {failure!r}"), len(made))


def write(found: Iterable[Found]) -> list[Path]:
    """Store the shortest sequences as tests. Returns the written files."""
    written = []
    for each in found:
        if not each.shortest:
            continue
        text = steps.dump(each.shortest, f"seed {each.seed}: {each.difference}")
        name = hashlib.sha256(steps.dump(each.shortest, "").encode()).hexdigest()[:12]
        path = FOUND / f"{name}.json"
        path.write_text(text)
        written.append(path)
    return written
