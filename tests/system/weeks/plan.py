"""A week as one line, and the week that a seed chooses. Pure.

`three/flags 7 share-hung+2 kill:leader compaction` is a shape, a seed for the steps' own choices,
and the steps. `+2` means that a step lasts through the next two.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from random import Random

from tests.system.weeks.machine import NAMES
from tests.system.weeks.steps import PARTS, STEPS

SIZES = {"one": 1, "standby": 2, "pair": 2, "three": 3, "five": 5}
_SHAPES = (*SIZES, "standby", "pair", "three", "three", "three")
BY_FLAGS, MIXED = "flags", "mixed"
"""Variants of a shape. In a mixed one, the last member runs the previous release."""

NO_BACKUPS = "no-backups"
"""A variant that no seed chooses, since many steps need backups."""

LEADER, FOLLOWER = "leader", "follower"
_TURN = re.compile(rf"([a-z-]+)(?::({LEADER}|{FOLLOWER}|[{NAMES}]))?(?:\+(\d+))?")


@dataclass(frozen=True, slots=True)
class Turn:
    step: str
    target: str = ""
    span: int = 0

    def __str__(self) -> str:
        target = f":{self.target}" if self.target else ""
        return self.step + target + (f"+{self.span}" if self.span else "")

    @classmethod
    def parse(cls, word: str) -> Turn:
        match = _TURN.fullmatch(word)
        if not match or match[1] not in STEPS:
            raise ValueError(
                f"{word} is not STEP[:MACHINE][+SPAN]; the steps are {', '.join(STEPS)}"
            )
        return cls(match[1], match[2] or "", int(match[3] or 0))


@dataclass(frozen=True, slots=True)
class Week:
    shape: str
    variants: tuple[str, ...]
    seed: int
    turns: tuple[Turn, ...]

    def __str__(self) -> str:
        return " ".join(map(str, ("/".join((self.shape, *self.variants)), self.seed, *self.turns)))

    @classmethod
    def parse(cls, line: str) -> Week:
        variant = f"/{BY_FLAGS}|/{MIXED}|/{NO_BACKUPS}"
        match = re.fullmatch(rf"({'|'.join(SIZES)})((?:{variant})*) (\d+)( .*|)", line)
        if not match:
            raise ValueError(f"a week begins with a shape ({', '.join(SIZES)}) and a seed")
        turns = tuple(map(Turn.parse, match[4].split()))
        return cls(match[1], tuple(match[2].split("/")[1:]), int(match[3]), turns)

    def without(self, left_out: range) -> Week:
        """The other steps overlap as before."""
        turns = (
            replace(turn, span=turn.span - sum(at < gone <= at + turn.span for gone in left_out))
            for at, turn in enumerate(self.turns)
            if at not in left_out
        )
        return replace(self, turns=tuple(turns))


def choose(seed: int, names: Collection[str] = tuple(STEPS), shapes: Sequence[str] = ()) -> Week:
    """A few of these kinds of step, from different parts, so that each meets the others."""
    chance = Random(seed)
    size_min = min(STEPS[name].members_min for name in names)
    usable_shapes = [shape for shape in shapes or _SHAPES if SIZES[shape] >= size_min]
    if not usable_shapes:
        raise ValueError(f"these steps need a shape with {size_min} members")
    shape = chance.choice(usable_shapes)
    size, variants = SIZES[shape], []
    if shape != "standby" and chance.random() < 0.35:
        variants.append(BY_FLAGS)
    if size > 1 and chance.random() < 0.12:
        variants.append(MIXED)
    usable = {name for name in names if STEPS[name].members_min <= size}
    parts = [steps for part in PARTS if (steps := [step for step in part if step.name in usable])]
    parts = chance.sample(parts, min(4, len(parts)))
    parts += chance.choices(parts, k=5 - len(parts))
    steps = [chance.choices(part, [step.weight for step in part])[0] for part in parts]
    steps += chance.sample(steps, 2)
    chance.shuffle(steps)
    turns = []
    for step in steps:
        target = chance.choice((LEADER, chance.choice(NAMES[:size]))) if step.hits is None else ""
        # A fault of the share alone stops nothing, so it may as well meet more steps.
        spans = (0, 1, 1, 2, 3) if step.hits is None else (2, 3, 5)
        turns.append(Turn(step.name, target, chance.choice(spans) if step.lasts else 0))
    return Week(shape, tuple(variants), seed, tuple(turns))
