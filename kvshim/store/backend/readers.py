"""Read-only connections: a bounded pool, and a few for short reads."""

import threading
import time
from collections.abc import Callable
from typing import Final

from kvshim.base.errors import StoreNotOpened
from kvshim.store.backend.session import Session

_SHARING_SECONDS: Final = 0.005
"""The pause of a reader that can neither open a connection nor find an idle one."""


class ReaderPool:
    """Lends each connection to one thread at a time. Any thread."""

    def __init__(self, open_session: Callable[[], Session], connections_max: int) -> None:
        self._open = open_session
        self._available = threading.BoundedSemaphore(connections_max)
        self._lock = threading.Lock()
        self._idle: list[Session] = []
        self._opened = 0
        self._closed = False

    def keep_one(self) -> None:
        """Open a connection now, which readers share while no other can be opened."""
        self.release(self.acquire())

    def acquire(self) -> Session:
        """A connection. Waits while all are in use."""
        self._available.acquire()
        try:
            while (session := self._idle_or_new()) is None:
                time.sleep(_SHARING_SECONDS)
            return session
        except BaseException:
            self._available.release()
            raise

    def _idle_or_new(self) -> Session | None:
        """None if no connection can be opened, but another thread will return one."""
        with self._lock:
            if self._idle:
                return self._idle.pop()
        try:
            session = self._open()
        except StoreNotOpened:
            if self._closed or not self._opened:
                raise
            return None
        with self._lock:
            self._opened += 1
        return session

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
        with self._lock:
            self._opened -= 1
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

    def fill(self, count: int) -> None:
        """Open connections until `count` are idle. No other thread may read meanwhile."""
        while len(self._idle) < count:
            self._idle.append(self._open())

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
