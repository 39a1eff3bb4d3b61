"""Read-only connections, opened on first use: a bounded pool, and a few for short reads."""

from __future__ import annotations

import threading
from collections.abc import Callable

from kvshim.backend.session import Session


class ReaderPool:
    """Lends each connection to one thread at a time. Any thread."""

    def __init__(self, open_session: Callable[[], Session], connections_max: int) -> None:
        self._open = open_session
        self._available = threading.BoundedSemaphore(connections_max)
        self._lock = threading.Lock()
        self._idle: list[Session] = []
        self._closed = False

    def acquire(self) -> Session:
        """A connection. Waits while all are in use."""
        self._available.acquire()
        try:
            with self._lock:
                if self._idle:
                    return self._idle.pop()
            return self._open()
        except BaseException:
            self._available.release()
            raise

    def release(self, session: Session) -> None:
        """Return a connection whose transaction has ended."""
        with self._lock:
            if self._closed:
                session.close()
            else:
                self._idle.append(session)
        self._available.release()

    def discard(self, session: Session) -> None:
        """Close a connection whose state is unknown."""
        session.close()
        self._available.release()

    def release_pages(self) -> None:
        """Shrink the page caches of the idle connections."""
        with self._lock:
            for session in self._idle:
                session.release_pages()

    def close(self) -> None:
        """Close the idle connections; those in use close on release."""
        with self._lock:
            self._closed = True
            for session in self._idle:
                session.close()
            self._idle.clear()


class ShortReaders:
    """Connections for reads of microseconds: one, unless such reads are nested.

    A caller neither waits nor takes a lock: either would cost as much as the read.
    """

    def __init__(self, open_session: Callable[[], Session]) -> None:
        self._open = open_session
        self._idle: list[Session] = []
        self._closed = False

    def acquire(self) -> Session:
        """A connection."""
        try:
            return self._idle.pop()
        except IndexError:
            return self._open()

    def release(self, session: Session) -> None:
        """Return a connection whose transaction has ended."""
        self._idle.append(session)
        if self._closed:
            self.close()

    def release_pages(self) -> None:
        """Shrink the page caches of the idle connections."""
        sessions = [self.acquire() for _ in range(len(self._idle))]
        for session in reversed(sessions):
            session.release_pages()
            self.release(session)

    def close(self) -> None:
        """Close the idle connections; those in use close on release."""
        self._closed = True
        while self._idle:
            self._idle.pop().close()
