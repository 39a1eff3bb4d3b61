"""A week as one line, and the week that a seed chooses. Pure.

`three/flags 7 share-hung+2 kill:leader compaction` is a set-up, a seed for the steps' own choices,
and the steps. `+2` means that a step lasts through the next two.
"""

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from functools import cache
from random import Random

from tests.system.weeks.machine import NAMES
from tests.system.weeks.setups import SIZES, Variant, weighted, why_impossible
from tests.system.weeks.steps import PARTS, STEPS
from tests.system.weeks.steps.step import Step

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
    variants: tuple[Variant, ...]
    seed: int
    turns: tuple[Turn, ...]

    def __str__(self) -> str:
        return " ".join(map(str, ("/".join((self.shape, *self.variants)), self.seed, *self.turns)))

    @classmethod
    def parse(cls, line: str) -> Week:
        match = re.fullmatch(rf"({'|'.join(SIZES)})(/\S*|) (\d+)( .*|)", " ".join(line.split()))
        if not match:
            raise ValueError(f"a week begins with a shape ({', '.join(SIZES)}) and a seed")
        turns = tuple(map(Turn.parse, match[4].split()))
        week = cls(match[1], tuple(map(_variant, match[2].split("/")[1:])), int(match[3]), turns)
        if reason := week.why_impossible():
            raise ValueError(reason)
        return week

    def why_impossible(self) -> str:
        misfits = (STEPS[turn.step].why_senseless(self.variants) for turn in self.turns)
        return why_impossible(self.shape, self.variants) or next(filter(None, misfits), "")

    def without(self, left_out: range) -> Week:
        """The other steps overlap as before."""
        turns = (
            replace(turn, span=turn.span - sum(at < gone <= at + turn.span for gone in left_out))
            for at, turn in enumerate(self.turns)
            if at not in left_out
        )
        return replace(self, turns=tuple(turns))

    def without_variants(self, left_out: Collection[Variant]) -> Week:
        """Keeps those that its steps need."""
        needed = {variant for turn in self.turns for variant in STEPS[turn.step].only_with}
        kept = (each for each in self.variants if each in needed or each not in left_out)
        return replace(self, variants=tuple(kept))


def _variant(word: str) -> Variant:
    if word not in tuple(Variant):
        raise ValueError(f"'{word}' is not one of the variants {', '.join(Variant)}")
    return Variant(word)


@cache
def _setups(
    names: tuple[str, ...], shapes: tuple[str, ...], wanted: tuple[str, ...]
) -> tuple[list[tuple[str, tuple[Variant, ...]]], list[float]]:
    """The shapes with variants that may be chosen, and their shares."""
    required = {_variant(word) for word in wanted if not word.startswith("-")}
    excluded = {_variant(word[1:]) for word in wanted if word.startswith("-")}
    reasons = [why_impossible(shape, sorted(required)) for shape in shapes or SIZES]
    if all(reasons):
        raise ValueError(reasons[0])
    shares = {
        (shape, variants): share
        for shape in shapes or SIZES
        for variants, share in weighted(shape).items()
        if required.issubset(variants) and excluded.isdisjoint(variants)
        if any(STEPS[name].fits(SIZES[shape], variants) for name in names)
    }
    if not shares:
        raise ValueError("no set-up fits these steps, shapes and variants: allow more of them")
    return list(shares), list(shares.values())


@cache
def _parts(names: tuple[str, ...], size: int, variants: tuple[Variant, ...]) -> list[list[Step]]:
    usable = {name for name in names if STEPS[name].fits(size, variants)}
    return [steps for part in PARTS if (steps := [step for step in part if step.name in usable])]


def _weight(part: Sequence[Step]) -> float:
    """Parts are equal, unless the set-up leaves one so few steps that they would fill its weeks."""
    return min(4, sum(step.weight for step in part))


def choose(
    seed: int,
    names: Collection[str] = tuple(STEPS),
    shapes: Sequence[str] = (),
    wanted: Sequence[str] = (),
) -> Week:
    """A few of these kinds of step, from different parts, so that each meets the others.

    `wanted` has the variants that the week must have, and after a `-` those that it must not.
    """
    chance = Random(seed)
    [(shape, variants)] = chance.choices(*_setups(tuple(names), tuple(shapes), tuple(wanted)))
    size = SIZES[shape]
    parts = _parts(tuple(names), size, variants)
    parts = sorted(parts, key=lambda part: chance.expovariate(_weight(part)))[:4]
    parts += chance.choices(parts, list(map(_weight, parts)), k=5 - len(parts))
    steps = [chance.choices(part, [step.weight for step in part])[0] for part in parts]
    steps += chance.sample(steps, 2)
    chance.shuffle(steps)
    turns = []
    for step in steps:
        target = chance.choice((LEADER, chance.choice(NAMES[:size]))) if step.hits is None else ""
        # A fault of the share alone stops nothing, so it may as well meet more steps.
        spans = (0, 1, 1, 2, 3) if step.hits is None else (2, 3, 5)
        turns.append(Turn(step.name, target, chance.choice(spans) if step.lasts else 0))
    return Week(shape, variants, seed, tuple(turns))
