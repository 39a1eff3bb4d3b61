"""The availability of the database that holds the log. Event loop.

A Raft member has no such database, so its `Outage` never changes.
"""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.cluster.operator.database_causes import (
    caches_set_aside,
    database_unavailable,
    history_lost,
    log_grows,
)

LOSS_SHOWN_SECONDS: Final = 3600.0
"""A loss that has left nothing to recover is shown this long."""


class Outage:
    """The state of the database: `reason` says why it cannot be used, and is empty while it can."""

    def __init__(self, set_aside: Callable[[], Sequence[Path]] = tuple) -> None:
        """`set_aside` lists the caches that were set aside."""
        self._set_aside = set_aside
        self.limitations: Sequence[Cause] = ()
        """Problems of the database that do not prevent its use."""
        self.reason = ""
        self.growth_reason = ""
        """Why the log in the database cannot be truncated; empty if it can."""
        self._lost, self._lost_until = "", 0.0
        self._listeners: list[Callable[[], None]] = []

    def on_change(self, callback: Callable[[], None]) -> None:
        """Register a callback for the beginning and the end of each outage."""
        self._listeners.append(callback)

    def observe(self, reason: str) -> None:
        """Set the reason."""
        before, self.reason = self.reason, reason
        if bool(before) != bool(reason):
            for callback in self._listeners:
                callback()

    def lost_history(self, sentence: str) -> None:
        """Record that the database may lack acknowledged entries; `sentence` says why."""
        self._lost, self._lost_until = sentence, time.monotonic() + LOSS_SHOWN_SECONDS

    def causes(self) -> Sequence[Cause]:
        """The causes for `kvshim status`."""
        found = [database_unavailable(self.reason)] if self.reason else []
        if self.growth_reason:
            found.append(log_grows(self.growth_reason))
        set_aside: Sequence[Path] = ()
        with suppress(OSError):
            set_aside = self._set_aside()
        if self._lost and (set_aside or time.monotonic() < self._lost_until):
            found.append(history_lost(self._lost))
        if set_aside:
            self._lost_until = 0.0  # deleting them settles the loss
            found.append(caches_set_aside(set_aside))
        return [*found, *self.limitations]
