"""One snapshot for all short reads within one iteration of the event loop.

Beginning and ending a transaction costs as much as reading a key, and a busy loop reads many keys
in each iteration. A read shares an earlier read's snapshot only while the store has committed
nothing since, so it sees what a snapshot of its own would show. Event loop.
"""

import asyncio
from collections.abc import Callable
from time import perf_counter
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.store.mvcc.store import ShortSnapshot, Store
from kvshim.store.mvcc.view import ReadView

ITERATION_SECONDS_MAX: Final = 0.005
"""How long the reads of one iteration may take before longer ones should wait for the next."""

READ_SECONDS_MAX: Final = 0.02
"""A read of a few keys that takes longer is waiting for the disk, and belongs on a thread."""

REST_FACTOR: Final = 4
REST_SECONDS_MAX: Final = 2.0
"""After such a read, no other is tried for this many times its duration."""


class SharedSnapshot:
    """Runs reads of microseconds on the event loop."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._snapshot: ShortSnapshot | None = None
        self._view: ReadView | None = None
        self._applied_index = 0
        self._end_scheduled = False
        self._began = 0.0
        self._deadline = 0.0
        self._rests_until = 0.0

    @property
    def is_long(self) -> bool:
        """True if the reads of this iteration have delayed the loop for long enough."""
        return self._end_scheduled and perf_counter() - self._began > ITERATION_SECONDS_MAX

    def read[T](self, function: Callable[[ReadView], T]) -> T:
        """What `function` returns for the store's present state. It must not open another read."""
        view = self._view
        if view is None or self._applied_index != self._store.applied_index:
            if self._store.has_pending:
                with self._store.read_once() as view:
                    return function(view)
            view = self._begin()
        try:
            return function(view)
        except BaseException as error:
            self._end(error)
            raise

    def try_read[T](self, function: Callable[[ReadView], T]) -> T | None:
        """Like `read`, for one that is short only if its pages are cached. None if they are not."""
        if perf_counter() < self._rests_until:
            return None
        return self.read(lambda view: self._read_in_time(view, function))

    def _read_in_time[T](self, view: ReadView, function: Callable[[ReadView], T]) -> T | None:
        began = perf_counter()
        self._deadline = began + READ_SECONDS_MAX
        result = view.read_unless(self._is_late, lambda: function(view))
        now = perf_counter()
        if now > self._deadline:
            self._rests_until = now + min(REST_FACTOR * (now - began), REST_SECONDS_MAX)
        return result

    def _is_late(self) -> bool:
        return perf_counter() > self._deadline

    def _begin(self) -> ReadView:
        self._end()
        # Read first: the snapshot may hold later entries, never fewer.
        self._applied_index = self._store.applied_index
        snapshot = self._store.read_short()
        self._view = snapshot.__enter__()
        self._snapshot = snapshot
        if not self._end_scheduled:
            self._end_scheduled = True
            self._began = perf_counter()
            asyncio.get_running_loop().call_soon(self._on_iteration_end)
        return self._view

    def _on_iteration_end(self) -> None:
        self._end_scheduled = False
        # Finished reads stay valid; the next snapshot reports the error.
        try:  # noqa: SIM105 - `suppress` is interpreted, and would add 2 % to a read
            self._end()
        except StorageError:
            pass

    def _end(self, error: BaseException | None = None) -> None:
        snapshot, self._snapshot, self._view = self._snapshot, None, None
        if snapshot is not None:
            snapshot.__exit__(None if error is None else type(error), error, None)
