"""A connection to PostgreSQL, on which each statement is a transaction and has a time limit.

The connection keeps no state on the server between two statements, so it works through a pooler. It
calls libpq directly, because psycopg's cursors wait without a limit and make an append a third more
expensive. One thread at a time.
"""

import math
import os
import select
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from ipaddress import ip_address
from typing import Final, cast

import psycopg
from psycopg import pq
from psycopg.conninfo import make_conninfo

from pglog.connection_string import with_defaults
from pglog.guard import OTHER_DATABASE, STILL_RUNNING, UNKNOWN_SETTING, Guard
from pglog.identity import Stamp
from pglog.libpq_files import check_files

type Value = int | str | bytes | None
type Row = tuple[Value, ...]

_TEXT: Final = 0
_BINARY: Final = 1
_INTEGERS: Final = (20, 21, 23)
_BOOLEAN: Final = 16
_BYTES: Final = 17

UNKNOWN_FATE: Final = ("08", "57P", "40003")
"""SQLSTATE classes after which the connection is lost or the statement's outcome unknown."""

READ_ONLY: Final = "25006"
NO_RIGHT: Final = "42501"

CANCELLED_WAIT: Final = "SyncRepWaitForLSN"
"""The server function that warns of a commit that may not be replicated.

Other warnings, such as that of an overdue vacuum, do not affect the commit.
"""

DUPLICATE_PLAN: Final = "42P05"
UNUSABLE_PLAN: Final = ("26000", "0A000")
"""The server has no plan of this name, or the tables have changed since it was prepared."""

CONFLICTS: Final = ("40001", "40P01")
CONFLICT_TRIES: Final = 5
"""A role's default isolation level may be stricter than ours, and fail statements at random."""

HANG_SECONDS: Final = 1.0

IDLE_SECONDS: Final = 0.005
"""A connection that was used this recently is not checked for having been closed."""

BYTES_PER_SECOND_MIN: Final = 1_000_000
"""The minimum link speed assumed for a large batch, so that the others never wait forever."""

MISSES_MAX: Final = 3
"""Stop preparing statements after this many missing plans: behind a pooler they cost more."""


class DatabaseError(Exception):
    """A statement or connection failed; the text is one clause, such as "it is read-only"."""


class ConnectionLost(DatabaseError):
    """The connection is lost, and the statement's outcome is unknown."""


class StatementRefused(DatabaseError):
    """The server answered with an error: the statement had no effect, and the connection works."""

    def __init__(self, state: str, text: str) -> None:
        super().__init__(text)
        self.state = state


class PostgresSession:
    """A connection, opened by the constructor. Raises `ConnectionLost`.

    `parameters` is the result of `pglog.connection_string.parse`, and `address` picks one of its
    hosts. `schema` replaces {s} in statements. `warning` is the last statement's warning: its
    commit may not be replicated. `seconds` is the default time limit of a statement, without the
    time that long values take. `busy_since` is the start of the statement under way, 0 if there is
    none; any thread may read it.
    """

    def __init__(
        self,
        parameters: dict[str, str],
        schema: str,
        connect_seconds: float,
        address: Mapping[str, str] | None = None,
    ) -> None:
        self.schema = schema
        self.stamp = Stamp()
        self._guard: Guard | None = None
        self._texts: dict[str, tuple[bytes, tuple[Value, ...]]] = {}
        self._used_at = time.monotonic()
        self._plans: dict[str, bytes] = {}
        self._misses = 0
        self.warning = ""
        self.busy_since = 0.0
        self._late_at = math.inf
        """The deadline at which another thread must abort the running statement."""
        self.seconds = 5.0
        limit = max(2, round(connect_seconds))  # libpq's minimum
        try:
            check_files(parameters, limit)
            # The defaults for TLS depend on the name, not on the address that it resolves to.
            conninfo = make_conninfo(with_defaults(parameters), **(address or {}))
            self._connection = psycopg.connect(conninfo, autocommit=True, connect_timeout=limit)
        except (psycopg.Error, OSError) as error:
            clause = _clause(str(error))
            if "verify failed" in clause:
                clause += " (for a private CA, add sslrootcert=FILE to the URL)"
            raise ConnectionLost(clause) from None
        self._pgconn = self._connection.pgconn
        self._pgconn.nonblocking = 1
        self.name = f"{self._connection.info.host}:{self._connection.info.port}"
        try:
            self._socket = socket.socket(fileno=os.dup(self._pgconn.socket))
        except OSError as error:
            self._connection.close()
            raise ConnectionLost(str(error)) from None
        self._connection.add_notice_handler(self._noted)

    @property
    def local_host(self) -> str:
        """This machine's address towards the server; empty if the server runs on this machine."""
        if self._socket.family not in (socket.AF_INET, socket.AF_INET6):
            return ""
        host = str(self._socket.getsockname()[0])
        return "" if ip_address(host.partition("%")[0]).is_loopback else host

    def bind(self, guard: Guard, stamp: Stamp) -> None:
        """Set the log that statements with a guard (`pglog.guard`) expect."""
        self._guard, self.stamp = guard, stamp

    def was_closed(self) -> bool:
        """Has the connection ended since the last statement? No outcome is unknown then."""
        if time.monotonic() - self._used_at < IDLE_SECONDS:
            return False
        if self._connection.closed:
            return True
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return bool(poll.poll(0))

    def hangs(self) -> bool:
        """Has a statement run for longer than `HANG_SECONDS`? Any thread."""
        began = self.busy_since
        return began > 0 and time.monotonic() - began > HANG_SECONDS

    def interrupt(self) -> None:
        """Break the connection. Any thread."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the connection; a statement that runs on the server keeps running."""
        self._connection.close()
        self._socket.close()

    def run(self, statement: str, *values: Value, seconds: float = 0.0) -> list[Row]:
        """Run one statement with `values` for $1 and so on; returns its rows.

        Raises `StatementRefused`, and `ConnectionLost`, also after `seconds`. A statement is never
        cancelled, because a cancelled commit may exist on the server and not on its replicas.
        """
        text, added = self._text(statement, len(values))
        values += added
        send = partial(
            self._pgconn.send_query_params, text, _encoded(values), None, _formats(values), _BINARY
        )
        for _ in range(CONFLICT_TRIES - 1):
            try:
                return self._finish(send, seconds or self._limit(values))
            except StatementRefused as refusal:
                if refusal.state not in CONFLICTS:
                    raise
        return self._finish(send, seconds or self._limit(values))

    def run_planned(self, statement: str, *values: Value) -> list[Row]:
        """Like `run`, for frequent statements: the server keeps their plans.

        A plan's name is derived from its text. Behind a pooler the next server connection may lack
        the plan. The statement had no effect then, and runs again without a plan.

        The thread waits inside libpq, since each return to Python would wait for the interpreter
        lock, which the event loop uses. So another thread must call `end_late` regularly.
        """
        text, added = self._text(statement, len(values))
        name = self._plans.get(statement)
        if name is None and self._misses < MISSES_MAX:
            name = plan_name(text)
            self._prepare(name, text)
            self._plans[statement] = name
        if name is not None:
            try:
                return self._run_plan(name, values + added)
            except StatementRefused as refusal:
                if refusal.state in UNUSABLE_PLAN:
                    del self._plans[statement]
                    self._misses += 1
                elif refusal.state not in CONFLICTS:
                    raise
        return self.run(statement, *values)

    def end_late(self) -> None:
        """Close the connection if a `run_planned` statement has timed out. Any thread.

        Other statements enforce their own timeouts.
        """
        if time.monotonic() > self._late_at:
            self.interrupt()

    def run_script(self, statements: str, seconds: float = 30.0) -> None:
        """Run several statements without values as one transaction."""
        text, _ = self._text(statements, 0)
        self._finish(lambda: self._pgconn.send_query(text), seconds)

    def _limit(self, values: Sequence[Value]) -> float:
        size = sum(len(value) for value in values if isinstance(value, bytes))
        return self.seconds + size / BYTES_PER_SECOND_MIN

    def _text(self, statement: str, count: int) -> tuple[bytes, tuple[Value, ...]]:
        """Return the text of a statement with `count` values, and the values of its guard."""
        found = self._texts.get(statement)
        if found is None:
            text, added = self._guard.expand(statement, count) if self._guard else (statement, ())
            found = self._texts[statement] = text.replace("{s}", self.schema).encode(), added
        return found

    def _prepare(self, name: bytes, text: bytes) -> None:
        try:
            self._finish(lambda: self._pgconn.send_prepare(name, text), self.seconds)
        except StatementRefused as refusal:
            if refusal.state != DUPLICATE_PLAN:
                raise

    def _run_plan(self, name: bytes, values: Sequence[Value]) -> list[Row]:
        pgconn = self._pgconn
        self.warning = ""
        self.busy_since = began = time.monotonic()
        self._late_at = began + self._limit(values)
        try:
            pgconn.nonblocking = 0
            encoded = cast("list[bytes]", _encoded(values))  # None is NULL, which psycopg omits
            result = pgconn.exec_prepared(name, encoded, _formats(values), _BINARY)
            pgconn.nonblocking = 1
        except psycopg.Error as error:
            self.close()
            raise ConnectionLost(_clause(str(error))) from None
        finally:
            self.busy_since, self._late_at, self._used_at = 0.0, math.inf, time.monotonic()
        if result.status == pq.ExecStatus.FATAL_ERROR:
            self._raise(result)
        return _rows(result)

    def _finish(self, send: Callable[[], None], seconds: float) -> list[Row]:
        """Send a statement and wait for its end."""
        self.warning = ""
        self.busy_since = began = time.monotonic()
        pgconn, deadline = self._pgconn, began + seconds
        result: pq.abc.PGresult | None = None
        refusal: pq.abc.PGresult | None = None
        try:
            send()
            while pgconn.flush():
                if self._wait(select.POLLIN | select.POLLOUT, deadline) & select.POLLIN:
                    pgconn.consume_input()
            while True:
                while pgconn.is_busy():
                    self._wait(select.POLLIN, deadline)
                    pgconn.consume_input()
                found = pgconn.get_result()
                if found is None:
                    break
                if found.status == pq.ExecStatus.FATAL_ERROR:
                    refusal = found
                else:
                    result = found
        except psycopg.Error as error:
            self.close()
            raise ConnectionLost(_clause(str(error))) from None
        finally:
            self.busy_since, self._used_at = 0.0, time.monotonic()
        if refusal is not None:
            self._raise(refusal)
        return [] if result is None else _rows(result)

    def _wait(self, events: int, deadline: float) -> int:
        """Sleep until the socket is ready. Raises `ConnectionLost` at the deadline."""
        poll = select.poll()
        poll.register(self._pgconn.socket, events)
        left = deadline - time.monotonic()
        ready = poll.poll(left * 1_000) if left > 0 else []
        if not ready:
            self.close()
            raise ConnectionLost("the server is not responding")
        return ready[0][1]

    def _raise(self, refusal: pq.abc.PGresult) -> None:
        state = (refusal.error_field(pq.DiagnosticField.SQLSTATE) or b"").decode()
        message = refusal.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or b""
        text = message.decode(errors="replace")
        if state == UNKNOWN_SETTING and OTHER_DATABASE in text:
            self.close()
            raise ConnectionLost("the connection now reaches a different server or log")
        if state == UNKNOWN_SETTING and STILL_RUNNING in text:
            text = "an earlier commit is still waiting for the disk or for a synchronous standby"
        severity = refusal.error_field(pq.DiagnosticField.SEVERITY_NONLOCALIZED)
        gone = self._pgconn.status != pq.ConnStatus.OK or severity != b"ERROR"
        if gone or state.startswith(UNKNOWN_FATE):
            self.close()
            raise ConnectionLost(_clause(text or refusal.error_message.decode(errors="replace")))
        raise StatementRefused(state, _clause(text))

    def _noted(self, notice: psycopg.errors.Diagnostic) -> None:
        source = notice.source_function
        if notice.severity_nonlocalized == "WARNING" and source in (None, CANCELLED_WAIT):
            self.warning = notice.message_primary or "unknown warning"


def is_read_only(error: DatabaseError) -> bool:
    """Does the server refuse writes, as a former primary does after a switchover?"""
    return isinstance(error, StatementRefused) and error.state == READ_ONLY


def plan_name(text: bytes) -> bytes:
    """Return the name of a statement's plan on the server."""
    return b"kvshim_" + sha256(text).hexdigest()[:24].encode()


def _encoded(values: Sequence[Value]) -> list[bytes | None]:
    return [v if v is None or isinstance(v, bytes) else str(v).encode() for v in values]


def _formats(values: Sequence[Value]) -> list[int]:
    return [_BINARY if isinstance(value, bytes) else _TEXT for value in values]


def _rows(result: pq.abc.PGresult) -> list[Row]:
    types = [result.ftype(column) for column in range(result.nfields)]
    return [
        tuple(_decoded(result.get_value(row, column), oid) for column, oid in enumerate(types))
        for row in range(result.ntuples)
    ]


def _decoded(value: bytes | None, oid: int) -> Value:
    if value is None or oid == _BYTES:
        return value
    if oid in _INTEGERS or oid == _BOOLEAN:
        return int.from_bytes(value, "big", signed=oid != _BOOLEAN)
    return value.decode()


def _clause(text: str) -> str:
    """Return the most useful part of libpq's error; its last line may only repeat the host."""
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return (
        lines[0].removeprefix("ERROR: ").removeprefix("FATAL: ").strip()
        if lines
        else "unknown error"
    )
