"""A sequence of steps on one cluster, chosen at random or replayed from a printed line.

Each step is a word and a machine, such as `kill b`. A line of steps, separated by commas, can be
replayed. A seed's choices depend only on the model. Called from the test's thread.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import TypeAlias

from tests.support.process import ServerError
from tests.system.operators.checks import check
from tests.system.operators.machines import Fault, Site
from tests.system.operators.model import Cluster, Disk, Founding, Machine
from tests.system.operators.steps import STEPS, Step

MENDING_STEPS_MAX = 12

Choose: TypeAlias = Callable[[Cluster], tuple[Step, Machine] | None]
"""Chooses the next step; None at the end."""


@dataclass(slots=True)
class Story:
    """The steps taken on a cluster, and the failure, if any."""

    founding: Founding
    steps: list[str] = field(default_factory=list)
    failure: AssertionError | None = None

    @property
    def line(self) -> str:
        return ", ".join(self.steps)

    @property
    def kind(self) -> str:
        """One word for the failure, to compare stories."""
        return self.failure.kind if isinstance(self.failure, Fault) else repr(type(self.failure))


def play(
    founding: Founding,
    directory: Path,
    choose: Choose,
    program: Sequence[str] = (),
    report: Callable[[str], None] = print,
) -> Story:
    """Form a cluster, then take steps until the end or the first failure."""
    story = Story(founding)
    with Site(founding, directory, program) as site:
        try:
            site.form()
            check(site)
            while (chosen := choose(site.cluster)) is not None:
                step, machine = chosen
                story.steps.append(f"{step.name} {machine.name}")
                began = time.monotonic()
                site.require_no_writes_without_majority()
                step.do(site, machine)
                site.watch_majority()
                check(site)
                report(f"{time.monotonic() - began:5.1f} s  {story.steps[-1]}")
        except (AssertionError, ServerError) as failure:
            story.failure = failure
            report(f"after {story.line or 'forming'}: {failure}")
    return story


class RandomSteps:
    """Chooses `count` steps by a seed and prefers new ones. Then it mends all trouble."""

    def __init__(self, seed: int, count: int, names: Sequence[str] = tuple(STEPS)) -> None:
        self._names = names
        self._random = Random(seed)
        self._left = count
        self._mending = MENDING_STEPS_MAX
        self._taken: Counter[str] = Counter()

    def __call__(self, cluster: Cluster) -> tuple[Step, Machine] | None:
        possible = [
            (STEPS[name], machine)
            for name in self._names
            for machine in cluster
            if STEPS[name].may(cluster, machine)
        ]
        if self._left:
            self._left -= 1
        elif cluster.in_trouble and self._mending:
            self._mending -= 1
            possible = [each for each in possible if _restores_member(*each)]
        else:
            return None
        return self._choose(possible, cluster) if possible else None

    def _choose(
        self, possible: Sequence[tuple[Step, Machine]], cluster: Cluster
    ) -> tuple[Step, Machine]:
        urgency = 2 if cluster.in_trouble else 1
        weights = [
            step.weight * (urgency if step.mends else 1) / (1 + self._taken[step.name]) ** 2
            for step, _ in possible
        ]
        step, machine = self._random.choices(possible, weights)[0]
        self._taken[step.name] += 1
        return step, machine


def _restores_member(step: Step, machine: Machine) -> bool:
    """Does the step bring back a member? A refused start would be refused again."""
    broken = machine.member_id != 0 and not machine.serves
    return step.mends and broken and (machine.disk is Disk.WHOLE or step.name != "start")


class Replay:
    """The steps of a line. Steps that no longer make sense are left out."""

    def __init__(self, steps: Sequence[str]) -> None:
        self._steps = list(steps)

    @classmethod
    def of(cls, line: str) -> Replay:
        return cls([step.strip() for step in line.split(",") if step.strip()])

    def __call__(self, cluster: Cluster) -> tuple[Step, Machine] | None:
        while self._steps:
            name, _, where = self._steps.pop(0).partition(" ")
            step, machine = STEPS[name], cluster.machines[where]
            if step.may(cluster, machine):
                return step, machine
        return None
