"""Runs a user's SELECT on a table in memory, within limits of time and memory.

The connection has no file, and never sees kv.db, so no query can reach users' password hashes. An
authorizer refuses all but reading, and so ATTACH, VACUUM INTO and PRAGMA. The limit of memory is
that of the whole process's SQLite: nothing else may use SQLite meanwhile, except `field`.
"""

import re
import sys
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final, cast

import apsw

from kvshim.base.errors import KvshimError

Cell = int | float | str | bytes | None

COLUMNS: Final = (
    "object, key, resource, namespace, name, revision, create_revision, version, lease, size"
)

_CREATE: Final = """CREATE TABLE objects (object INTEGER PRIMARY KEY, key TEXT, resource TEXT,
    namespace TEXT, name TEXT, revision INTEGER, create_revision INTEGER, version INTEGER,
    lease INTEGER, size INTEGER)"""
_INSERT: Final = "INSERT INTO objects VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"

_READING: Final = (apsw.SQLITE_SELECT, apsw.SQLITE_READ, apsw.SQLITE_RECURSIVE)
_REFUSED_FUNCTIONS: Final = ("load_extension", "fts3_tokenizer")
_ONLY_SELECT: Final = "only a single SELECT statement is allowed"
_STOP_SECONDS: Final = 1.0

_AS_JSON: Final = re.compile(
    r"""
    '[^']*' | "[^"]*" | --[^\n]* | /\*.*?\*/
    | \b (?P<call> jsonb?(?:_extract|_each|_tree|_type|_array_length|_pretty)? \s*\(\s* )?
      (?P<column> (?:\w+\.)? object\b ) (?(call) (?!\.) | (?=\s*->) )
    """,
    re.VERBOSE | re.IGNORECASE | re.DOTALL,
)
"""Where a query takes `object`, which is a number, for JSON. Skips quotes and comments."""
_WRAPPED: Final = re.compile(r"_as_json\(([\w.]+)\)")


class QueryError(KvshimError):
    """The query is invalid, or has exceeded a limit."""


@dataclass(frozen=True, slots=True)
class Limits:
    seconds: float
    memory_bytes: int
    """For sorting, joining and the result; the table itself is not counted."""


def run_query(
    text: str, objects: Iterable[tuple[Cell, ...]], field: Callable[..., Cell], limits: Limits
) -> tuple[tuple[str, ...], list[tuple[Cell, ...]]]:
    """The columns and all rows of a query. Raises `QueryError`, and what the arguments raise.

    `field` is called on another thread, while this one waits, and never after the return.
    """
    db = apsw.Connection(":memory:")
    db.pragma("temp_store", "MEMORY")
    db.execute(_CREATE)
    with db:
        db.executemany(_INSERT, objects)
    db.pragma("query_only", "ON")
    db.limit(apsw.SQLITE_LIMIT_ATTACHED, 0)
    db.authorizer = _authorize
    return _Query(db, _AS_JSON.sub(_wrap, text), field, limits).result()


def _wrap(found: re.Match[str]) -> str:
    return f"{found['call'] or ''}_as_json({found['column']})" if found["column"] else found[0]


def _authorize(action: int, _table: str | None, name: str | None, *_where: str | None) -> int:
    is_harmless = action == apsw.SQLITE_FUNCTION and name not in _REFUSED_FUNCTIONS
    return apsw.SQLITE_OK if is_harmless or action in _READING else apsw.SQLITE_DENY


class _Query:
    """Runs on its own thread: SQLite cannot be interrupted within one call of `instr` or `like`,
    which may take hours, and neither the time limit nor Ctrl-C may wait for that.
    """

    def __init__(
        self, db: apsw.Connection, text: str, field: Callable[..., Cell], limits: Limits
    ) -> None:
        self._db = db
        self._text = text
        self._field = field
        self._in_field = threading.Lock()
        self._limits = limits
        self._columns: tuple[str, ...] = ()
        self._rows: list[tuple[Cell, ...]] = []
        self._error: Exception | None = None
        self._stopping = False
        self._done = threading.Event()

    def result(self) -> tuple[tuple[str, ...], list[tuple[Cell, ...]]]:
        soft_limit = apsw.soft_heap_limit(-1)
        hard_limit = apsw.hard_heap_limit(apsw.memory_used() + self._limits.memory_bytes)
        try:
            threading.Thread(target=self._run, name="query", daemon=True).start()
            in_time = self._done.wait(self._limits.seconds)
        finally:
            self._stop()
            apsw.hard_heap_limit(hard_limit)
            apsw.soft_heap_limit(soft_limit)
        if not in_time:
            raise QueryError(
                f"the query took more than {self._limits.seconds:g} seconds: narrow it, as with"
                " WHERE resource = 'pods', or raise --timeout"
            )
        if self._error is not None:
            raise self._describe(self._error) from None
        return self._columns, self._rows

    def _stop(self) -> None:
        self._stopping = True
        with self._in_field:  # the caller is about to close what `field` reads
            pass
        if self._done.wait(_STOP_SECONDS):
            self._db.close()

    def _call_field(self, *arguments: apsw.SQLiteValue) -> Cell:
        with self._in_field:
            return None if self._stopping else self._field(*cast("tuple[Cell, ...]", arguments))

    def _as_json(self, *arguments: apsw.SQLiteValue) -> apsw.SQLiteValue:
        if not isinstance(arguments[0], int):  # the query has its own column of that name
            return arguments[0]
        text = str(self._call_field(*arguments))
        # Python accepts deeper nesting than SQLite, whose refusal would fail the query.
        is_valid = self._db.execute("SELECT json_valid(?)", (text,)).get
        return text if is_valid else None

    def _run(self) -> None:
        try:
            for count in (1, 2):
                self._db.create_scalar_function(
                    "field", self._call_field, count, deterministic=True
                )
            self._db.create_scalar_function("_as_json", self._as_json, 1, deterministic=True)
            self._db.set_progress_handler(lambda: self._stopping, 10_000)
            cursor = self._db.cursor()
            cursor.exec_trace = self._begin_statement
            size = 0
            for row in cursor.execute(self._text):
                size += sys.getsizeof(row) + sum(map(sys.getsizeof, row))
                if size > self._limits.memory_bytes:
                    raise MemoryError
                self._rows.append(row)
            if not self._columns:
                raise QueryError("the query is empty: try SELECT * FROM objects LIMIT 10")
        except Exception as error:  # `result` raises it
            self._error = error
        finally:
            self._done.set()

    def _begin_statement(self, cursor: apsw.Cursor, _text: str, _bindings: object) -> bool:
        if cursor.has_vdbe:  # a comment has none
            if self._columns or not cursor.is_readonly or not cursor.get_description():
                raise QueryError(_ONLY_SELECT)
            self._columns = tuple(_WRAPPED.sub(r"\1", name) for name, _ in cursor.get_description())
        return True

    def _describe(self, error: Exception) -> Exception:
        match error:
            case MemoryError() | apsw.NoMemError() | apsw.TooBigError():
                return QueryError(
                    f"the query needs more than {self._limits.memory_bytes >> 20} MiB of memory:"
                    " narrow it, add LIMIT, or raise --max-memory"
                )
            case apsw.AuthError():
                return QueryError(_ONLY_SELECT)
            case UnicodeDecodeError():
                return QueryError("the result has text that is not UTF-8: select hex() of it")
            case apsw.Error() | ValueError():
                reason = str(error).removeprefix(f"{type(error).__name__}: ")
                known = f"; the table is objects({COLUMNS})" if reason.startswith("no such") else ""
                return QueryError(f"invalid query: {reason}{known}")
            case _:
                return error
