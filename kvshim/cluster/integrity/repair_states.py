"""The states of a store's repair, their transitions, and what `--self-repair` allows.

    from               event                                       to
    INTACT             a read, apply or a check finds damage       FOUND
    FOUND, POSTPONED   an attempt fails during the start           POSTPONED
    any but INTACT     an attempt fails while the node serves      NO_COPY, BLOCKED or SHARED
    any                the store is replaced, or passes a check    INTACT

A restart forgets the state, so it checks the store again (`first_check`). The repair's record
(`backend.repairs`) begins before the store is replaced, and ends in INTACT, after the leader has
compared the stores. A store that is only outvoted gets a record too, and stays INTACT throughout.

Any thread may find damage, and read the state; the event loop makes all other transitions.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import Final

from kvshim.cluster.membership.context import MemberContext
from kvshim.store.backend.backend import Backend


class RepairState(Enum):
    """What is known about the store in use."""

    INTACT = auto()
    """No damage is known."""
    FOUND = auto()
    """It is damaged, and no attempt to replace it has ended."""
    POSTPONED = auto()
    """An attempt has failed during the start. The running node tries again before it advises."""
    NO_COPY = auto()
    """Every source has failed. Without any, the own rows did not suffice."""
    BLOCKED = auto()
    """Automatic repairs are turned off, or have reached their limit."""
    SHARED = auto()
    """Every source has failed, and another member's store is damaged too."""


UNREPAIRED: Final = frozenset({RepairState.NO_COPY, RepairState.BLOCKED, RepairState.SHARED})
"""The states in which the operator gets a reason and advice."""

TRANSITIONS: Final = {
    RepairState.FOUND: UNREPAIRED | {RepairState.POSTPONED},
    RepairState.POSTPONED: UNREPAIRED | {RepairState.POSTPONED},
    **dict.fromkeys(UNREPAIRED, UNREPAIRED),
}


class Containment(Enum):
    """How a member limits the harm of damage that it cannot repair."""

    DUE = auto()
    """The next failed attempt decides."""
    WITHDRAWN = auto()
    """The other voters suffice, so it serves no clients, sends no backups, and does not lead."""
    SERVING = auto()
    """It serves what it can read. CORRUPT is raised only once, so the operator can disarm it."""


@dataclass(slots=True)
class KnownDamage:
    """A finding, which holds for as long as the store uses this database."""

    backend: Backend
    finding: str
    containment: Containment
    state: RepairState = RepairState.FOUND

    @property
    def is_contained(self) -> bool:
        return self.containment is not Containment.DUE

    def become(self, state: RepairState) -> None:
        assert state in TRANSITIONS[self.state], (self.state, state)
        self.state = state


class RepairScope(Enum):
    """What a member may do by itself."""

    NOTHING = auto()
    FROM_LEADER = auto()
    """Replace a damaged store with the leader's."""
    EVERYTHING = auto()
    """Also use the other sources, look into its own alarm, and replace a store that differs."""

    @classmethod
    def of(cls, context: MemberContext) -> RepairScope:
        if context.config.self_repair:
            return cls.EVERYTHING
        return cls.NOTHING if context.registry.is_sole_voter else cls.FROM_LEADER
