"""Moves a log into the database. The leader record identifies the move that created the log.

Blocking functions for any thread.
"""

from enum import Enum, auto
from pathlib import Path
from typing import Final, Self

from pglog import snapshots
from pglog.batch import joined
from pglog.database import Database
from pglog.session import DatabaseError, PostgresSession
from raft.interface import LogError, SnapshotMeta

ORIGIN: Final = "select epoch > 0, origin::text from {s}.log where {reads}"


class DatabaseContents(Enum):
    """The log that the database holds."""

    NOTHING = auto()
    """No log."""
    MOVED = auto()
    """The log that was moved there by the given move."""
    OTHER = auto()
    """Another log, so the move can never succeed."""


def find_log(database: Database, move: str) -> DatabaseContents:
    """Find out which log the database holds. Raises `LogError`."""
    if not database.log_id:
        return DatabaseContents.NOTHING
    try:
        session = database.open_session()
        try:
            return _find_log(session, move)
        finally:
            session.close()
    except DatabaseError as error:
        raise LogError(f"PostgreSQL cannot be used: {error}") from None


def _find_log(session: PostgresSession, move: str) -> DatabaseContents:
    rows = session.run(ORIGIN)
    if not rows or rows[0][0] == 0:
        return DatabaseContents.NOTHING
    return DatabaseContents.MOVED if rows[0][1] == move else DatabaseContents.OTHER


class InitialSnapshot:
    """A snapshot that has been uploaded to the database, but does not start the log yet."""

    def __init__(self, session: PostgresSession, sent: snapshots.StoredSnapshot) -> None:
        self._session = session
        self._sent = sent

    @classmethod
    def send(cls, database: Database, path: Path, meta: SnapshotMeta) -> Self:
        """Send the snapshot's file. Raises `LogError`."""
        try:
            session = database.open_session()
            try:
                return cls(session, snapshots.send(session, path, meta))
            except BaseException:
                session.close()
                raise
        except DatabaseError as error:
            raise LogError(f"PostgreSQL cannot be used: {error}") from None

    def begin(self, move: str) -> DatabaseContents:
        """Start the log from this snapshot, unless a log exists; return what the database holds.

        `NOTHING` means that part of the snapshot was lost. Raises `LogError`, including when the
        outcome is unknown; use `find_log` to resolve that.
        """
        session = self._session
        try:
            snapshots.start_log(session, self._sent, joined([b""]), move)
            if session.warning:
                raise LogError("PostgreSQL did not confirm that the log was initialized")
            return _find_log(session, move)
        except DatabaseError as error:
            raise LogError(f"PostgreSQL cannot be used: {error}") from None

    def close(self) -> None:
        """Close the connection. An unused snapshot is removed when a log starts in the database."""
        self._session.close()
