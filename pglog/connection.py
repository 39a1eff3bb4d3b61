"""One thread's connection to the log, which is opened when it is needed."""

from pglog.database import Database
from pglog.session import PostgresSession


class ThreadConnection:
    """`thread` and `seconds` are as for `Database.open_session`. Any thread may read `session`."""

    def __init__(self, database: Database, thread: str, seconds: float) -> None:
        self._database = database
        self._thread = thread
        self._seconds = seconds
        self.session: PostgresSession | None = None

    def get(self) -> PostgresSession:
        """Return the session; a new one if the last was closed while it was idle.

        Raises `pglog.session.DatabaseError`.
        """
        if self.session is not None and self.session.was_closed():
            self.close()
        if self.session is None:
            self.session = self._database.open_session(self._seconds, self._thread)
        return self.session

    def close(self) -> None:
        """Close the session, if there is one."""
        if self.session is not None:
            self.session.close()
            self.session = None

    def hangs(self) -> bool:
        """See `PostgresSession.hangs`. Any thread."""
        return (session := self.session) is not None and session.hangs()

    def end_late(self) -> None:
        """See `PostgresSession.end_late`. Any thread."""
        if (session := self.session) is not None:
            session.end_late()
