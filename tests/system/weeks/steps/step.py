"""A step is a generator: it does its harm, yields while that lasts, and then lifts it.

One that returns before it yields made no sense at its turn, and is left out.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace

from tests.system.weeks.machine import Machine
from tests.system.weeks.model import Effect
from tests.system.weeks.setups import Variant, with_implied
from tests.system.weeks.site import Site

Action = Callable[[Site, Machine], Iterator[None]]

PROCESS, DISK, LINK, CLOCK = "process of {}", "disk of {}", "link of {}", "clock of {}"
DESTINATION = "destination"
EXITS = "exits"
"""Held while the share hangs, since a process with an open file there cannot exit."""

FILES = (PROCESS, DISK, EXITS)
"""What it takes to stop a node and change its files."""


@dataclass(frozen=True, slots=True)
class Step:
    action: Action
    effect: Effect
    holds: tuple[str, ...] = ()
    """Parts that no other step may use while this one lasts."""
    needs: tuple[str, ...] = ()
    """Parts that it uses only at its beginning and its end. Later holders end first."""
    hits: str | None = None
    """EVERYONE or NOBODY, unless it hits one machine."""
    seconds: float = 2.0
    """The least that it lasts."""
    lasts: bool = True
    """Can later steps begin before it ends?"""
    alarms: bool = False
    """Must a message be sent if it lasts?"""
    beside: tuple[str, ...] | None = None
    """If given, it ends before any step but these, and all others end before it begins."""
    members_min: int = 1
    needs_company: bool = False
    """Does it need either a second member or backups?"""
    only_with: tuple[Variant, ...] = ()
    """It makes sense only in a set-up with all of these,"""
    not_with: tuple[Variant, ...] = ()
    """and with none of these."""
    flags: tuple[str, ...] = ()
    """For all nodes of a week with this step."""
    weight: float = 1.0

    @property
    def name(self) -> str:
        return self.action.__name__.replace("_", "-")

    def ends(self, earlier: Step) -> bool:
        is_unwelcome = earlier.beside is not None and self.name not in earlier.beside
        return self.beside is not None or is_unwelcome

    def why_senseless(self, variants: Collection[Variant]) -> str:
        if missing := [variant for variant in self.only_with if variant not in variants]:
            return f"{self.name} needs /{missing[0]} after the shape"
        if wrong := [variant for variant in variants if with_implied([variant]) & {*self.not_with}]:
            return f"{self.name} makes no sense with /{wrong[0]}"
        return ""

    def fits(self, size: int, variants: Collection[Variant]) -> bool:
        if Variant.POSTGRES in variants and (LINK in self.holds or self.effect is Effect.ISOLATES):
            size += 1  # even one front end has a link, to its database
        if self.needs_company and size == 1 and Variant.NO_BACKUPS in variants:
            return False
        return self.members_min <= size and not self.why_senseless(variants)


def only_raft(step: Step) -> Step:
    """For a step about votes or the log's files, which front ends do not have."""
    return replace(step, not_with=(*step.not_with, Variant.POSTGRES))


def not_auto(step: Step) -> Step:
    return replace(step, not_with=(*step.not_with, Variant.AUTO))


def step(effect: Effect, *holds: str, **options) -> Callable[[Action], Step]:
    return lambda action: Step(action, effect, holds, **options)
