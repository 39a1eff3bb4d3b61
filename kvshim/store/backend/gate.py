"""Coordinates the users of kv.db: the writer, readers, and a checkpoint that needs both to pause.

A checkpoint that resets the WAL needs a moment without a writer and without a reader in the WAL.
While one asks for that moment, new transactions wait here and those under way end. The gate does
not wait for a reader that exceeds the limit: SQLite answers BUSY, and the checkpoint retries later.
Any thread.
"""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum


class GateState(Enum):
    """Which transactions may begin. `Gate.paused` goes through the states in order, in a cycle."""

    OPEN = "open"
    DRAINING = "draining"
    """A checkpoint waits for the writer. New writes wait; reads continue."""
    CLOSED = "closed"
    """The checkpoint waits for readers, and then runs. New reads wait too."""


class Gate:
    """Counts transactions, and closes for a checkpoint."""

    def __init__(self) -> None:
        # A condition's methods are interpreted, so they are called only if a thread has to wait.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._waiting = 0
        self._state: GateState = GateState.OPEN
        self._writing = False
        """The write claim: one thread uses the writing connection. Possible in every state."""
        self._reads: dict[int, float] = {}
        self._next_read = 0
        self._copies: dict[int, float] = {}

    @property
    def blocks_writes(self) -> bool:
        """True while a checkpoint keeps the writer's next transaction waiting."""
        return self._state is not GateState.OPEN

    @property
    def blocks_reads(self) -> bool:
        """True while a checkpoint keeps new read transactions waiting."""
        return self._state is GateState.CLOSED

    @property
    def is_writer_free(self) -> bool:
        """True if the writer could be claimed without waiting."""
        return not (self.blocks_writes or self._writing)

    def enter_write(self) -> None:
        """Wait until the writer may begin a transaction."""
        with self._lock:
            while self.blocks_writes or self._writing:
                self._wait()
            self._writing = True

    def try_enter_write(self) -> bool:
        """Claim the writer if that takes no waiting; True if claimed."""
        with self._lock:
            if self.blocks_writes or self._writing:
                return False
            self._writing = True
            return True

    def enter_pending_commit(self, is_open: Callable[[], bool]) -> bool:
        """Claim the writer if a transaction is open that no batch uses; True if claimed.

        Waits for a batch only while that batch uses the open transaction: a batch that has
        committed it first may take seconds. Does not wait for a checkpoint, since the checkpoint
        waits for this commit.
        """
        with self._lock:
            while self._writing and is_open():
                self._wait()
            claimed = not self._writing and is_open()
            self._writing = self._writing or claimed
            return claimed

    def committed(self) -> None:
        """The batch under way has committed the transaction that others left open."""
        with self._lock:
            self._notify()

    def leave_write(self) -> None:
        """The writer's transaction has ended."""
        with self._lock:
            self._writing = False
            self._notify()

    def enter_read(self) -> int:
        """Wait until a read transaction may begin; returns its ticket."""
        with self._lock:
            while self.blocks_reads:
                self._wait()
            self._next_read += 1
            self._reads[self._next_read] = time.monotonic()
            return self._next_read

    def leave_read(self, ticket: int) -> None:
        """The read transaction has ended."""
        with self._lock:
            del self._reads[ticket]
            if self.blocks_reads:
                self._notify()

    def enter_copy(self) -> int:
        """Wait until a read transaction of more than a second may begin; returns its ticket.

        While it lasts, nobody waits for it, and no checkpoint asks for a moment without readers.
        """
        with self._lock:
            while self.blocks_reads:
                self._wait()
            self._next_read += 1
            self._copies[self._next_read] = time.monotonic()
            return self._next_read

    def leave_copy(self, ticket: int) -> None:
        """The long read has ended."""
        with self._lock:
            del self._copies[ticket]

    @property
    def copying(self) -> bool:
        """True while this process copies the store in a long read."""
        return bool(self._copies)

    def oldest_read_seconds(self) -> float:
        """Age of our oldest read transaction; 0 without one."""
        with self._lock:
            began = min([*self._reads.values(), *self._copies.values()], default=None)
            return 0.0 if began is None else time.monotonic() - began

    def reads(self) -> int:
        """Number of our read transactions under way."""
        with self._lock:
            return len(self._reads)

    @contextmanager
    def paused(self, readers_seconds: float) -> Iterator[bool]:
        """Keep new transactions waiting. Yields True if all earlier ones have ended.

        Waits for the writer for as long as its transaction takes, and for readers up to
        `readers_seconds`. One caller at a time.
        """
        with self._lock:
            self._state = GateState.DRAINING
            while self._writing:
                self._wait()
            self._state = GateState.CLOSED
            deadline = time.monotonic() + readers_seconds
            while self._reads and (left := deadline - time.monotonic()) > 0:
                self._wait(left)
            alone = not (self._reads or self._copies)
        try:
            yield alone
        finally:
            with self._lock:
                self._state = GateState.OPEN
                self._notify()

    def _wait(self, seconds: float | None = None) -> None:
        self._waiting += 1
        try:
            self._changed.wait(seconds)
        finally:
            self._waiting -= 1

    def _notify(self) -> None:
        if self._waiting:
            self._changed.notify_all()
