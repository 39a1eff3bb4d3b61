"""Whether a front end leads and writes: the states of `PostgresEngine`, and their transitions.

Only the thread "pglog" changes the role. Any thread may read `state`.
"""

from enum import Enum, auto
from typing import Final

from pglog.leader_record import LeaderRecord


class RoleState(Enum):
    """The front end leads in every state but FOLLOWING, and accepts commands only in WRITING."""

    FOLLOWING = auto()
    """Also before the start, during a takeover, and after the end."""
    WRITING = auto()
    SUSPENDED = auto()
    """The database has failed, or a transfer has ended and its result is not yet known."""
    REFUSED = auto()
    """The database has refused a write. Only an append shows that it accepts them again."""
    HANDING_OVER = auto()
    """Another front end is asked to take over, so nothing is written."""


class RoleEvent(Enum):
    """What may happen to a leader between `EngineRole.lead` and `EngineRole.step_down`."""

    DATABASE_FAILED = auto()
    READY_TO_WRITE = auto()
    WRITE_REFUSED = auto()
    WRITE_COMMITTED = auto()
    HAND_OVER_BEGAN = auto()
    HAND_OVER_ENDED = auto()


TRANSITIONS: Final = {
    (RoleState.WRITING, RoleEvent.DATABASE_FAILED): RoleState.SUSPENDED,
    (RoleState.WRITING, RoleEvent.WRITE_REFUSED): RoleState.REFUSED,
    (RoleState.WRITING, RoleEvent.HAND_OVER_BEGAN): RoleState.HANDING_OVER,
    (RoleState.SUSPENDED, RoleEvent.READY_TO_WRITE): RoleState.WRITING,
    (RoleState.SUSPENDED, RoleEvent.HAND_OVER_BEGAN): RoleState.HANDING_OVER,
    (RoleState.REFUSED, RoleEvent.WRITE_COMMITTED): RoleState.WRITING,
    (RoleState.REFUSED, RoleEvent.HAND_OVER_BEGAN): RoleState.HANDING_OVER,
    (RoleState.HANDING_OVER, RoleEvent.HAND_OVER_ENDED): RoleState.SUSPENDED,
}
"""Any other event leaves the state as it is."""


class EngineRole:
    """The state, and the leader record for as long as this front end leads."""

    def __init__(self) -> None:
        self.state = RoleState.FOLLOWING
        self.record: LeaderRecord | None = None

    @property
    def leads(self) -> bool:
        """Does this front end lead, as far as it knows? The database fences a former leader."""
        return self.state is not RoleState.FOLLOWING

    def lead(self, record: LeaderRecord) -> None:
        """A takeover has succeeded."""
        self.record, self.state = record, RoleState.WRITING

    def step_down(self) -> None:
        """Follow, from any state."""
        self.record, self.state = None, RoleState.FOLLOWING

    def note(self, event: RoleEvent) -> None:
        """Make the transition for this event, if there is one."""
        self.state = TRANSITIONS.get((self.state, event), self.state)
