"""The writing connection, which can repeat what it has written in the open transaction.

`backend.writer` undoes a failed batch by a rollback, and repeats the batches before it. A savepoint
would do the same, but copies each page that a batch changes.
"""

from collections.abc import Iterable

import apsw

from kvshim.store.backend.session import Row, Session


class RedoSession(Session):
    """Statements that write go through `run` and `many`."""

    __slots__ = ("bytes_added", "bytes_max", "statements")

    def __init__(self, db: apsw.Connection, bytes_max: int) -> None:
        super().__init__(db)
        self.statements: list[tuple[str, Row]] | None = None
        """While it is a list, each statement that ran is added."""
        self.bytes_added = 0
        """About how much the transaction has added to the data."""
        self.bytes_max = bytes_max

    def count_bytes(self, size: int) -> None:
        """Count added data. Beyond `bytes_max` no more statements are kept, with their values."""
        self.bytes_added += size
        if self.bytes_added > self.bytes_max:
            self.end_sharing()

    def end_sharing(self) -> None:
        """Make the batch under way commit at its end."""
        self.statements = None

    def run(self, sql: str, parameters: Row = ()) -> None:
        super().run(sql, parameters)
        if self.statements is not None:
            self.statements.append((sql, parameters))

    def many(self, sql: str, rows: Iterable[Row]) -> None:
        if self.statements is None:
            super().many(sql, rows)
            return
        for row in rows:
            self.run(sql, row)
