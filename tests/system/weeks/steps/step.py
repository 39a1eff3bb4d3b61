"""A step is a generator: it does its harm, yields while that lasts, and then lifts it.

One that returns before it yields made no sense at its turn, and is left out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from tests.system.weeks.machine import Machine
from tests.system.weeks.model import Effect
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
    members_min: int = 1
    flags: tuple[str, ...] = ()
    """For all nodes of a week with this step."""
    weight: float = 1.0

    @property
    def name(self) -> str:
        return self.action.__name__.replace("_", "-")


def step(effect: Effect, *holds: str, **options) -> Callable[[Action], Step]:
    return lambda action: Step(action, effect, holds, **options)
