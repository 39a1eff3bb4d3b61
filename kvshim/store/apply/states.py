"""Who may write the store: the states of `ApplyMachine`, and their transitions.

    PAUSED <--> WORKER <--> IDLE <--> CALLER
                  |                     |
                  +------> FAILED <-----+

The state changes only under the machine's lock. The caller of `apply` enters and leaves CALLER; the
apply thread makes all other transitions. Tests check each one (docs/dev/threads.md).
"""

from enum import Enum
from typing import Final


class ApplyState(Enum):
    """Who writes the store. Requests to stop, hold or wake are not states: they wait for WORKER."""

    WORKER = "worker"
    """The apply thread, or `run_once` in its place. Also before `start` and after `stop`."""
    IDLE = "idle"
    """Nobody: the apply thread sleeps, so a caller may take its place."""
    CALLER = "caller"
    """The caller of `apply`, for one short batch. The apply thread waits even if it is woken."""
    PAUSED = "paused"
    """Nobody, until `release`, `install` or `stop`."""
    FAILED = "failed"
    """Nobody, permanently: later entries must not be applied without the one that failed."""


TRANSITIONS: Final[dict[ApplyState, list[ApplyState]]] = {
    ApplyState.WORKER: [ApplyState.IDLE, ApplyState.PAUSED, ApplyState.FAILED],
    ApplyState.IDLE: [ApplyState.WORKER, ApplyState.CALLER],
    ApplyState.CALLER: [ApplyState.IDLE, ApplyState.FAILED],
    ApplyState.PAUSED: [ApplyState.WORKER],
    ApplyState.FAILED: [],
}
