"""A history: steps chosen by a seed or given as a line, each under load and then checked."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from random import Random

from tests.system.database_histories.checks import check, check_contents, note_action, settle
from tests.system.database_histories.model import Expect, Model, Route, Violation
from tests.system.database_histories.site import Effects, Site
from tests.system.database_histories.steps import STEPS, repair

LEAD_SECONDS = 0.3
"""Clients run this long before each action, so that it meets calls in flight."""

Script = Callable[[Model], Iterable[str]]
"""Yields steps, and may look at the model between them."""


def given(line: str) -> tuple[Route, Script]:
    """Parse a line as failures print it: `hosts: start a b, standby sync, promote crash cold`."""
    route, _, steps = line.partition(":")
    return Route(route), lambda _model: [step.strip() for step in steps.split(",")]


def seeded(seed: int, count: int, among: Iterable[str] = STEPS) -> tuple[Route, Script]:
    """`count` random steps, and then those that repair the cluster. Unused steps are preferred."""

    def script(model: Model) -> Iterator[str]:
        chance, taken = Random(seed), Counter[str]()
        yield "start a b"
        for _ in range(count):
            choices = {name: found for name in among if (found := list(STEPS[name].choices(model)))}
            if not choices:
                break
            weights = [STEPS[name].weight(model) / (1 + taken[name]) for name in choices]
            [name] = chance.choices(list(choices), weights)
            taken[name] += 1
            yield f"{name} {chance.choice(choices[name])}".strip()
        while step := repair(model):
            yield step

    return list(Route)[seed % len(Route)], script


def play(route: Route, script: Script, directory: Path, program: Sequence[str] = ()) -> None:
    """Run a history. Any failure gets a note with the command that replays it."""
    taken: list[str] = []
    began = time.monotonic()
    with ExitStack() as stack:
        site = Site(route, directory, program, stack)
        try:
            for step in script(site.model):
                taken.append(step)
                print(f"{time.monotonic() - began:5.1f} s  {step}", flush=True)
                _take(site, *step.split())
        except BaseException as failure:
            line = f"{route}: {', '.join(taken)}"
            failure.add_note(f"HISTORY='{line}' pytest tests/system/database_histories -k short")
            raise
    print(f"{time.monotonic() - began:5.1f} s  {len(site.acknowledged)} writes acknowledged")


def _take(site: Site, name: str, *arguments: str) -> None:
    model = site.model
    model.step += 1
    was_healthy = model.healthy
    site.effects = Effects(
        refusing=frozenset(one for one in model.wanted if model.expect(one) is Expect.REFUSES),
        astray=frozenset(one for one, known in model.front_ends.items() if known.astray),
    )
    for front_end in site.front_ends.values():
        front_end.start_clients()
    time.sleep(LEAD_SECONDS)
    STEPS[name].act(site, *arguments)
    site.effects.harmless &= was_healthy
    note_action(site)
    late = None
    try:
        settle(site)
    except Violation as violation:
        late = violation  # what `check` finds is graver, and often the cause
    for front_end in site.front_ends.values():
        front_end.pause_clients()
    for front_end in site.front_ends.values():
        front_end.join_clients()
    check(site)
    if late:
        raise late
    check_contents(site)
