"""Returns free pages of kv.db to the disk on request, in slices between the writer's batches.

`upkeep.free_pages` decides when. Any thread may ask; the apply thread does the work.
"""

from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import Final

from kvshim.store.backend.backend import Backend
from kvshim.store.backend.disk_reserve import disk_usage

SLICE_PAGES: Final = 64


class Vacuum:
    """The requests of one store, which outlast a replacement of its database."""

    def __init__(self, on_request: Callable[[], None]) -> None:
        self._on_request = on_request
        self._requests: deque[tuple[int, Future[None]]] = deque()

    def request(self, kept_bytes: int) -> Future[None]:
        """Shrink the file until at most `kept_bytes` are free in it, or it cannot shrink.

        Cancelling the result does not end the work: a client's deadline may be too short for it.
        """
        done: Future[None] = Future()
        self._requests.append((kept_bytes, done))
        self._on_request()
        return done

    def run_slice(self, backend: Backend) -> bool:
        """Move some pages out of the end of the file. True if there may be more to do."""
        if not self._requests:
            return False
        kept_bytes, done = self._requests[0]
        backend.commit_pending()  # until then, sizes are estimates
        free_bytes = backend.sizes().free_bytes
        if make_wal_space(backend) and free_bytes > kept_bytes:
            with backend.upkeep() as session:
                session.run(f"PRAGMA incremental_vacuum({SLICE_PAGES})")
        is_done = backend.sizes().free_bytes >= free_bytes
        # Only a checkpoint shortens the file. Batches wait for one only where that is urgent.
        if is_done and kept_bytes == 0:
            backend.checkpointer.run_once()
        elif is_done:
            backend.checkpointer.wake()
        if is_done:
            self._requests.popleft()
            if done.set_running_or_notify_cancel():
                done.set_result(None)
        return True


def make_wal_space(backend: Backend) -> bool:
    """Empty the WAL if it could fill the disk. False if a long read prevents that."""
    try:
        if disk_usage(backend.path.parent).free >= 2 * backend.options.wal_bytes_max:
            return True
    except OSError:  # the next write fails with a better message
        return True
    backend.checkpointer.run_once()
    return backend.checkpointer.blocked_bytes < backend.options.checkpoint_bytes
