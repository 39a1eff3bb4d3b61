"""Commits the transaction that short batches leave open in the store, after the commit interval.

The node's clients do not need this, because their reads see the open transaction. Other programs
that open kv.db see only committed data.

An idle Kubernetes writes only Leases, and a COMMIT writes five pages for each. The log has them,
so they wait for the next other write, the next checkpoint, or a command that asks for a commit.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.base.kubernetes_folders import LEASE_FOLDERS
from kvshim.base.types import KeyRange
from kvshim.store.backend.options import COMMIT_SECONDS
from kvshim.store.mvcc.events import Event
from kvshim.store.mvcc.store import Store

SAVE_COMMIT_SECONDS: Final = 30.0
"""While a transaction stays open, the log saves its commit index this often. After a crash, a
member defends only writes that it knows to be committed against another history.
"""

_EARLY_SECONDS_MAX: Final = 0.1
"""Committing this much too early is cheaper than waking again."""


class IdleCommit:
    """Owns at most one timer, and none while nothing is written. Event loop.

    A front end's cache may be the last copy of the data, so there Leases do not wait.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        store: Store,
        save_commit: Callable[[], None],
        *,
        is_cache: bool = False,
    ) -> None:
        self._is_cache = is_cache
        self._loop = loop
        self._store = store
        self._save_commit = save_commit
        self._saved_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def observe(self, events: Sequence[Event], in_history: Sequence[KeyRange]) -> None:
        """Called after each applied batch, with the changes that its outcome names."""
        if self._timer is not None:
            return
        if self._is_cache or in_history or _has_more_than_leases(events):
            self._set_timer()
        else:
            self._save_commit_if_due()

    def _set_timer(self) -> None:
        if self._store.has_pending:
            # A long interval ends early when the disk fills up.
            delay = min(self._seconds_left(), COMMIT_SECONDS)
            self._timer = self._loop.call_later(delay, self._on_timer)

    def _seconds_left(self) -> float:
        backend = self._store.backend
        return backend.pending_since + backend.commit_delay_seconds - time.monotonic()

    def _on_timer(self) -> None:
        self._timer = None
        if self._seconds_left() > _EARLY_SECONDS_MAX:
            self._save_commit_if_due()
            self._set_timer()
        elif self._store.backend.has_long_commit:
            self._store.backend.checkpointer.commit_soon()
        else:
            self._commit()

    def _save_commit_if_due(self) -> None:
        now, since = time.monotonic(), max(self._saved_at, self._store.backend.pending_since)
        if self._store.has_pending and now - since >= SAVE_COMMIT_SECONDS:
            self._saved_at = now
            self._save_commit()

    def _commit(self) -> None:
        with suppress(StorageError):  # the store has reported it, and the node stops
            self._store.commit_pending()


def _has_more_than_leases(events: Sequence[Event]) -> bool:
    return any(not event.key.startswith(LEASE_FOLDERS) for event in events)
