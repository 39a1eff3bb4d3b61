"""The thread "pglog-read": reads the log's last index from PostgreSQL, for linearizable reads.

The thread has its own connection, opened with the first request, so that other statements do not
wait for a commit's disk write. It does not need the writer, so reads continue while a dead writer
is replaced.
"""

import threading
import time
from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Final

from pglog.connection import ThreadConnection
from pglog.database import Database
from pglog.entries import EntryPosition, read_index
from pglog.session import ConnectionLost, DatabaseError, is_read_only

type Done = Callable[[EntryPosition | None], None]


RETRY_SECONDS: Final = 0.5


class ReadConfirmer:
    """Answers all waiting requests with one commit, which may take `seconds`.

    `on_failure` gets the reason why the database fails, or "". After a failure the thread tries
    again by itself, for as long as `is_needed`.
    """

    def __init__(
        self,
        database: Database,
        seconds: float,
        on_failure: Callable[[str], None],
        is_needed: Callable[[], bool],
    ) -> None:
        self.connection = ThreadConnection(database, "read", seconds)
        self._seconds = seconds
        self._on_failure = on_failure
        self._is_needed = is_needed
        self._fails = False
        self._requests: SimpleQueue[Done | None] = SimpleQueue()
        self._thread: threading.Thread | None = None

    def ask(self, done: Done) -> None:
        """Call `done` on the thread with the log's last index and current epoch, or with None."""
        if self._thread is None:
            thread = threading.Thread(target=self._run, name="pglog-read", daemon=True)
            try:
                thread.start()
            except RuntimeError:  # the system has no more threads
                done(None)
                return
            self._thread = thread
        self._requests.put(done)

    def stop(self) -> None:
        """End the thread; blocks."""
        self._requests.put(None)
        if self._thread is not None:
            self._thread.join(self._seconds)

    def _run(self) -> None:
        stopping = False
        while not stopping:
            try:
                waiting = [self._requests.get(timeout=RETRY_SECONDS if self._fails else None)]
            except Empty:
                waiting = []
            while not self._requests.empty():
                waiting.append(self._requests.get())
            stopping = None in waiting
            is_needed = not stopping and (waiting or self._is_needed())
            answer, failure = self._answer() if is_needed else (None, "")
            self._fails = bool(failure)
            self._on_failure(failure)
            for done in waiting:
                if done is not None:
                    done(answer)
            if self._fails and self.connection.session is None:
                time.sleep(RETRY_SECONDS)  # or each request would open a connection
        self.connection.close()

    def _answer(self) -> tuple[EntryPosition | None, str]:
        was_connected = self.connection.session is not None
        try:
            return read_index(self.connection.get()), ""
        except DatabaseError as error:
            if isinstance(error, ConnectionLost) or is_read_only(error):
                self.connection.close()
                if was_connected:
                    return self._answer()  # the connection may have ended unnoticed long ago
            return None, str(error)
