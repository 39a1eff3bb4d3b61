"""What `kvshim setup` and a join do in each state of the machine. Pure."""

from enum import Enum, auto
from typing import Final, NamedTuple

from kvshim.machine.facts.state import HostState


class SetupAction(Enum):
    """`refusals` has the way on from each refusal."""

    FOUND = auto()
    """Start a new cluster. If the destination has backups, that needs --new-cluster."""
    FOUND_IF_TOLD = auto()
    """Refuse without --new-cluster."""
    COMPLETE = auto()
    """Install the service for the data, with addresses and TLS for its clients."""
    CHANGE = auto()
    """Fetch what this member has missed, and then change what is given."""
    MOVE = auto()
    """Move a single server's cluster in, if the user agrees. Refuse any other."""
    JOIN = auto()
    JOIN_IF_OWN_DATA = auto()
    """Refuse a clone and another cluster's data, or else continue an earlier join."""
    REFUSE_OTHER_STORE = auto()
    """Neither this nor the next refuses the join of a MicroK8s that runs alone."""
    REFUSE_BYPASSED = auto()
    """A join first refuses data that is not this member's."""


class Actions(NamedTuple):
    setup: SetupAction
    join: SetupAction


ACTIONS: Final = {
    HostState.FRESH: Actions(SetupAction.FOUND, SetupAction.JOIN),
    HostState.DATA_LOST: Actions(SetupAction.FOUND_IF_TOLD, SetupAction.JOIN),
    HostState.OTHER_STORE: Actions(SetupAction.MOVE, SetupAction.REFUSE_OTHER_STORE),
    HostState.UNSERVED: Actions(SetupAction.COMPLETE, SetupAction.JOIN_IF_OWN_DATA),
    HostState.NODE: Actions(SetupAction.CHANGE, SetupAction.JOIN_IF_OWN_DATA),
    HostState.BYPASSED: Actions(SetupAction.REFUSE_BYPASSED, SetupAction.REFUSE_BYPASSED),
}
