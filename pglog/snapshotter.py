"""The thread "pglog-snapshot": writes snapshots of the writer's store to the database.

The thread has its own connection and pauses between two pieces, so that appends get through. After
a new snapshot it truncates the log at the previous one.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from pglog import snapshots
from pglog.database import Database
from pglog.engine import PostgresEngine
from pglog.entries import truncate
from pglog.session import DatabaseError, PostgresSession
from raft.interface import LogError, StateMachine
from raft.types import SnapshotCancelled

PAUSE_SECONDS: Final = 0.02


class Snapshotter:
    """Writes one snapshot at a time. Its pauses limit the load to a tenth of a core."""

    def __init__(
        self,
        database: Database,
        engine: PostgresEngine,
        machine: StateMachine,
        directory: Path,
        *,
        rest_seconds: float,
        report: Callable[[str], None],
    ) -> None:
        """`report` is called on the snapshot thread, with each error and with "" after a success.

        Database errors are reported only if they repeat, because a single one may be a failover.
        """
        self._database = database
        self._engine = engine
        self._machine = machine
        self._path = directory / "snapshot-to-log.tmp"
        self._thread: threading.Thread | None = None
        self._stopping = False
        self._log_began = 0
        self._truncated_to = 0
        self._rest_seconds = rest_seconds
        self._report = report
        self._next_at = 0.0
        self._database_failed = False

    def begin(self) -> None:
        """Start a snapshot, unless one is running or it is too soon. The log's thread."""
        if time.monotonic() < self._next_at:
            return
        if self._thread is None or not self._thread.is_alive():
            thread = threading.Thread(target=self._run, name="pglog-snapshot", daemon=True)
            with suppress(RuntimeError):  # the system has no more threads; the next call retries
                thread.start()
                self._thread = thread

    def stop(self) -> None:
        """Cancel the snapshot in progress; blocks."""
        self._stopping = True
        if self._thread is not None:
            self._thread.join()

    def _run(self) -> None:
        """Write a snapshot. After a failure the log's thread starts the next one."""
        began = time.monotonic()
        self._next_at = began + self._rest_seconds
        try:
            session = self._database.open_session(thread="snapshot")
        except DatabaseError as error:
            self._note_failure(error)
            return
        try:
            self._make(session)
        except _Stopped, SnapshotCancelled:
            pass
        except (LogError, OSError, DatabaseError) as error:
            self._note_failure(error)
        finally:
            session.close()
            self._path.unlink(missing_ok=True)
            now = time.monotonic()
            self._next_at = now + max(self._rest_seconds, 9 * (now - began))

    def _note_failure(self, error: Exception) -> None:
        is_first = isinstance(error, DatabaseError) and not self._database_failed
        self._database_failed = isinstance(error, DatabaseError)
        if self._engine.writes and not is_first:
            self._report(str(error))

    def _make(self, session: PostgresSession) -> None:
        self._path.unlink(missing_ok=True)
        snapshots.remove_old(session)  # left by interrupted snapshots
        meta = self._machine.copy(self._path)
        sent = snapshots.send(session, self._path, meta, self._rest)
        if not snapshots.complete(session, sent) or session.warning:
            return
        self._database_failed = False
        self._report("")
        snapshots.remove_old(session, sent.id)
        begins = snapshots.log_begins(session)
        self._engine.mailbox.put(partial(self._engine.snapshot_made, begins, sent.bytes))
        if begins <= self._log_began:
            self._truncated_to = 0  # the database was restored: it has rows that had been truncated
        self._log_began = begins
        while (removed := truncate(session, self._truncated_to, begins)) != begins:
            self._truncated_to = removed
            self._rest()

    def _rest(self) -> None:
        if self._stopping:
            raise _Stopped
        time.sleep(PAUSE_SECONDS)


class _Stopped(Exception):
    """The front end is stopping."""
