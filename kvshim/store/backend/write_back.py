"""Sends a checkpoint's pages to the disk a few at a time, before SQLite syncs them.

A sync queues all of them at once, and the log's next sync waits for the last one. This makes
nothing durable, and replaces no sync. For the thread that runs the checkpoint.
"""

import errno
import time
from contextlib import suppress
from typing import Final

import apsw

from kvshim.base.errors import StorageError
from kvshim.base.write_out import CAN_WRITE_OUT, write_out
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.session import storage_error
from kvshim.store.backend.sqlite_file import ObservedCheckpoints, descriptor_of

STEP_SECONDS: Final = 0.05
"""A step that takes less is followed by one of twice the size, any other by one of half."""

STEP_RUNS_MIN: Final = 16
STEP_RUNS_MAX: Final = 128

RUN_BYTES_MAX: Final = 128 << 10
"""Adjacent pages up to this size count as one request to the disk."""


class PacedCheckpoints:
    """Runs the passive checkpoints of `db`; without pacing where the system has no means for it."""

    def __init__(
        self, db: apsw.Connection, writer: apsw.Connection, options: BackendOptions
    ) -> None:
        self._db = db
        self._page_size: int = writer.pragma("page_size")
        # Linux reports a failed write once to each descriptor, and the sync of `db` must see it.
        self._descriptor = descriptor_of(writer)
        self._observed: ObservedCheckpoints | None = None
        if options.is_durable and self._descriptor is not None and CAN_WRITE_OUT:
            with suppress(Exception):  # whatever prevents it, plain checkpoints are correct too
                self._observed = ObservedCheckpoints(db, self._write_back)

    def run(self) -> tuple[int, int]:
        """The frames in the WAL, and those copied. Raises `apsw.Error` and `StorageError`."""
        observed = self._observed
        if observed is None:
            return self._db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_PASSIVE)
        return observed.run()

    def stop_pacing(self) -> None:
        """Leave all further pages to the sync, because the store closes. Any thread."""
        self._observed = None

    def _write_back(self, pages: list[int]) -> None:
        starts = run_starts(pages, self._page_size)
        done, step = 0, STEP_RUNS_MIN
        while done + step < len(starts) and self._observed is not None:  # the sync is the last step
            began = time.monotonic()
            self._write_range(starts[done], starts[done + step])
            done += step
            is_fast = time.monotonic() - began < STEP_SECONDS
            step = min(2 * step, STEP_RUNS_MAX) if is_fast else max(step // 2, STEP_RUNS_MIN)

    def _write_range(self, start: int, end: int) -> None:
        assert self._descriptor is not None
        try:
            write_out(self._descriptor, start, end - start)
        except OSError as error:
            if error.errno == errno.ENOSPC:
                raise storage_error(apsw.FullError()) from error
            if error.errno == errno.EIO:  # others, such as a sandbox's refusal, are the sync's
                raise StorageError(f"the store cannot be used: {error.strerror}") from error


def run_starts(pages: list[int], page_size: int) -> list[int]:
    """The offset in the file of each run of adjacent pages. `pages` count from 1, in order."""
    starts: list[int] = []
    end = -1
    for page in pages:
        offset = (page - 1) * page_size
        if offset != end or offset - starts[-1] >= RUN_BYTES_MAX:
            starts.append(offset)
        end = offset + page_size
    return starts
