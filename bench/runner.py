"""Runs the measurements, alternating between freshly started servers, and collects the results.

Only one server runs at a time, unless a measurement is `SideBySide`. Blocking; owns each trial's
directory, which is kept on failure.
"""

import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path

import grpc

from bench import usage
from bench.figures import Record
from bench.load import ROOT, LoadError
from bench.scale import Scale
from bench.trial import (
    BEFORE,
    PURE,
    PURE_PROGRAM,
    TUNED,
    Contender,
    Measurement,
    Outcome,
    SideBySide,
    Trial,
)
from conformance.kubernetes.client import ApiError
from tests.support.datastore import Kind
from tests.support.process import ServerError

FAILURES = (
    LoadError,
    ApiError,
    ServerError,
    AssertionError,
    OSError,
    subprocess.SubprocessError,
    grpc.RpcError,
)


@dataclass(frozen=True, slots=True)
class Plan:
    """Which measurements to run, on which servers, how often and at what scale."""

    measurements: Sequence[Measurement]
    servers: Sequence[Kind]
    rounds: Callable[[Measurement], int]
    scale: Scale
    flags: Mapping[Kind, Sequence[str]] = field(default_factory=dict)
    before: Path | None = None
    """An earlier kvshim, which takes part wherever the servers run side by side."""


@dataclass(frozen=True, slots=True)
class Results:
    """The record of each trial, in order, and the reasons why any were abandoned."""

    records: list[Record]
    failures: dict[str, str]


def measure(plan: Plan, report: Callable[[str], None]) -> Results:
    """Run the plan. A measurement that fails on a server is reported and abandoned there only."""
    results = Results([], {})
    for measurement, number in schedule(plan):
        for kinds in turns(measurement, number, plan):
            what = f"{measurement.name} on {', '.join(kinds)}"
            if what in results.failures:
                continue
            try:
                results.records.extend(_once(measurement, kinds, number, plan, report))
            except FAILURES as failure:
                # Results may be committed, so keep the error to one sentence without local paths.
                results.failures[what] = str(failure).splitlines()[0].replace(f"{ROOT}/", "")
                report(f"{what} failed: {failure}")
    return results


def schedule(plan: Plan) -> list[tuple[Measurement, int]]:
    """All measurements and the numbers of their rounds, in order.

    The rounds of a measurement are spread over the whole run, since a shared machine may be slow
    for minutes.
    """
    placed: list[tuple[float, Measurement, int]] = []
    for measurement in plan.measurements:
        rounds = plan.rounds(measurement)
        placed += [
            ((number - 0.5) / rounds, measurement, number) for number in range(1, rounds + 1)
        ]
    placed.sort(key=itemgetter(0))
    return [(measurement, number) for _, measurement, number in placed]


def turns(measurement: Measurement, number: int, plan: Plan) -> list[list[Kind]]:
    """Return the servers of each trial in a round, in order.

    Every second round is reversed, so that a machine that slows down over time affects both
    equally.
    """
    servers = measurement.takes(plan.servers)
    if isinstance(measurement.run, SideBySide):
        return [servers]
    return [[kind] for kind in (servers if number % 2 else servers[::-1])]


def _once(
    measurement: Measurement,
    kinds: Sequence[Kind],
    number: int,
    plan: Plan,
    report: Callable[[str], None],
) -> list[Record]:
    # Use build/, because the system's temporary directory may be in memory. An fsync is free there,
    # which would remove half of what we measure.
    (ROOT / "build").mkdir(exist_ok=True)
    prefix = f"bench-{measurement.name}-{'-'.join(kinds)}-"
    directory = Path(tempfile.mkdtemp(prefix=prefix, dir=ROOT / "build"))
    busy, own = usage.machine_busy_seconds(), usage.own_seconds()
    began = time.monotonic()
    outcomes = _run(measurement, kinds, plan, directory)
    took = time.monotonic() - began
    others = usage.machine_busy_seconds() - busy - (usage.own_seconds() - own)
    shutil.rmtree(directory)
    for server, outcome in outcomes.items():
        report(f"{measurement.name}, round {number}, {server}: {took:.0f} s, {_brief(outcome)}")
    return [
        {
            "measurement": measurement.name,
            "server": server,
            "round": number,
            "seconds": took,
            "other_cpu_share": max(0.0, others / took),
            "figures": outcome.figures,
            "details": outcome.details,
        }
        for server, outcome in outcomes.items()
    ]


def _run(
    measurement: Measurement, kinds: Sequence[Kind], plan: Plan, directory: Path
) -> dict[str, Outcome]:
    run = measurement.run
    if not isinstance(run, SideBySide):
        (kind,) = kinds
        return {kind.value: run(Trial(kind, plan.scale, directory, plan.flags.get(kind, ())))}
    contenders = [
        Contender(kind.value, kind, kind.binary, plan.flags.get(kind, ())) for kind in kinds
    ]
    flags = plan.flags.get(Kind.KVSHIM, ())
    if plan.before:
        contenders.append(Contender(BEFORE, Kind.KVSHIM, plan.before, flags))
    if run.with_pure:
        contenders.append(Contender(PURE, Kind.KVSHIM, PURE_PROGRAM, flags))
    if run.with_tuned:
        for name, (kind, interval) in TUNED.items():
            tuned = [*plan.flags.get(kind, ()), f"--backend-batch-interval={interval}"]
            contenders.append(Contender(name, kind, kind.binary, tuned))
    outcomes = run.run(plan.scale, contenders, directory)
    return {each.name: outcome for each, outcome in zip(contenders, outcomes, strict=True)}


def _brief(outcome: Outcome) -> str:
    return ", ".join(f"{name} {value:.4g}" for name, value in outcome.figures.items())
