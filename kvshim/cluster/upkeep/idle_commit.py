"""Commits the transaction that short batches leave open in the store, once it is a second old.

The node's clients do not need this, because their reads see the open transaction. Other programs
that open kv.db see only committed data.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.mvcc.store import Store

COMMIT_DELAY_SECONDS: Final = 1.0

_EARLY_SECONDS_MAX: Final = 0.1
"""Committing this much too early is cheaper than waking again."""


class IdleCommit:
    """Owns at most one timer, and none while nothing is written. Event loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, store: Store) -> None:
        self._loop = loop
        self._store = store
        self._timer: asyncio.TimerHandle | None = None

    def observe(self) -> None:
        """Called after each applied batch."""
        if self._timer is None and self._store.has_pending:
            self._timer = self._loop.call_later(self._seconds_left(), self._on_timer)

    def _seconds_left(self) -> float:
        return self._store.backend.pending_since + COMMIT_DELAY_SECONDS - time.monotonic()

    def _on_timer(self) -> None:
        self._timer = None
        if self._seconds_left() > _EARLY_SECONDS_MAX:  # A read has committed; this one is newer.
            self.observe()
        else:
            self._commit()

    def _commit(self) -> None:
        with suppress(StorageError):  # the store has reported it, and the node stops
            self._store.commit_pending()
