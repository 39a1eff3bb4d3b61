"""Connects to all addresses of the database in parallel, and identifies each server.

Any thread. Each address gets a short-lived thread, so an unresponsive one does not delay the
others.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from pglog.guard import STARTED
from pglog.identity import ServerRun, WalTimeline
from pglog.session import ConnectionLost, DatabaseError, PostgresSession, StatementRefused, Value
from raft.transport.resolver import Resolver

ANSWER_SECONDS: Final = 2.0
"""How long to wait for the other addresses if one has a usable server."""

_KNOWN: Final = """
(extract(epoch from now()) * 1000000)::bigint,
pg_is_in_recovery(), current_setting('transaction_read_only') = 'on',
exists (select from pg_class join pg_namespace on pg_namespace.oid = relnamespace
  where nspname = '{name}' and relname = 'log')
"""

# Managed services refuse some of these, so each is optional.
_OPTIONAL: Final = (
    STARTED,
    "(select system_identifier::text from pg_control_system())",
    "case when not pg_is_in_recovery() then left(pg_walfile_name(pg_current_wal_lsn()), 8) end",
    "case when pg_is_in_recovery() then greatest((pg_control_checkpoint()).timeline_id,"
    " (pg_control_recovery()).min_recovery_end_timeline) end",
)

_TEMPORARY: Final = ("40", "53", "55P03", "57")
"""SQLSTATE classes of errors that do not mean that the server hides something."""

_ADDRESS_KEYS: Final = {"host": "PGHOST", "hostaddr": "PGHOSTADDR", "port": "PGPORT"}

_RESOLVER: Final = Resolver()
"""One for the process, so that the late answer to a failed attempt to start serves the next."""

Address = Mapping[str, str]
"""libpq's `host`, `hostaddr` and `port` for one address; empty if libpq decides."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A server that has answered, with the open connection to it."""

    address: Address
    session: PostgresSession
    server: ServerRun
    is_writable: bool
    has_tables: bool
    now: int
    """The server's clock, in microseconds."""


def ask(parameters: dict[str, str], address: Address, schema: str, seconds: float) -> Answer:
    """Connect to one address and identify its server. Raises `ConnectionLost`."""
    # Without an address libpq picks the host, and must not pick a standby.
    kind = {"target_session_attrs": "any" if address else "read-write"}
    session = PostgresSession(parameters | kind, schema, seconds, address)
    try:
        limit = max(seconds, ANSWER_SECONDS)
        now, standby, read_only, has_tables, started, system, written, replayed = _facts(
            partial(session.run, seconds=limit), _KNOWN.replace("{name}", schema)
        )
    except DatabaseError as error:
        session.close()
        raise ConnectionLost(str(error)) from None
    number = int(str(written), 16) if written else int(replayed or 0)
    server = ServerRun(WalTimeline(str(system or ""), number), int(started or 0))
    is_writable = not standby and not read_only
    return Answer(address, session, server, is_writable, bool(has_tables), int(now or 0))


def _facts(run: Callable[[str], Sequence[Sequence[Value]]], known: str) -> Sequence[Value]:
    """Read all facts in one statement, since a pooler may send the next to another server."""

    def is_allowed(expression: str) -> bool:
        try:
            run(f"select {expression}")
        except StatementRefused as refusal:
            if refusal.state.startswith(_TEMPORARY):
                raise
            return False
        return True

    try:
        return run(f"select {known}, {', '.join(_OPTIONAL)}")[0]
    except StatementRefused:
        allowed = [each if is_allowed(each) else "null::text" for each in _OPTIONAL]
        return run(f"select {known}, {', '.join(allowed)}")[0]


def hosts_of(parameters: Mapping[str, str]) -> list[Address]:
    """Split libpq's lists of hosts. Those of a service file are left to libpq."""
    by_service = "service" in parameters or "PGSERVICE" in os.environ
    if by_service and "host" not in parameters:
        return [{}]
    variables: Mapping[str, str] = {} if by_service else os.environ
    given = {key: parameters.get(key, variables.get(name)) for key, name in _ADDRESS_KEYS.items()}
    lists = {key: value.split(",") for key, value in given.items() if value}
    count = max(map(len, lists.values()), default=1)
    if len(lists.get("port", ())) == 1:
        lists["port"] *= count
    if any(len(values) != count for values in lists.values()):
        return [{}]  # libpq explains what is wrong
    return [{key: values[number] for key, values in lists.items()} for number in range(count)]


class Survey:
    """One round of probes of all addresses. The receiver of an `Answer` must close its session."""

    def __init__(self, parameters: dict[str, str], schema: str, seconds: float) -> None:
        self._parameters = parameters
        self._schema = schema
        self._seconds = max(seconds, ANSWER_SECONDS)
        self._changed = threading.Condition()
        self._answers: list[Answer] = []
        self._errors: list[str] = []
        self._waiting = 0
        self._is_over = False

    def run(self, is_usable: Callable[[Answer], bool]) -> tuple[list[Answer], list[str]]:
        """Return the answers, and the errors of the other addresses."""
        began = time.monotonic()
        with self._changed:
            for host in hosts_of(self._parameters):
                self._spawn(partial(self._resolve, host))
            self._changed.wait_for(lambda: not self._waiting, ANSWER_SECONDS)
            # Each step of a slow connection has its own limit, and all together twice that.
            self._changed.wait_for(
                lambda: not self._waiting or any(map(is_usable, self._answers)),
                began + 2 * self._seconds - time.monotonic(),
            )
            self._is_over = True
            return self._answers, sorted(self._errors)

    def _spawn(self, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except (DatabaseError, OSError) as error:
                self._errors.append(str(error))
            finally:
                with self._changed:
                    self._waiting -= 1
                    self._changed.notify()

        with self._changed:
            try:
                threading.Thread(target=run, name="pglog-probe", daemon=True).start()
                self._waiting += 1
            except RuntimeError as error:  # the system has no more threads
                self._errors.append(str(error))

    def _resolve(self, host: Address) -> None:
        """`host` stays beside `hostaddr`, so libpq verifies the certificate against the name."""
        name = host.get("host", "")
        if not name or name.startswith(("/", "@")) or host.get("hostaddr"):
            self._ask(host)
            return
        try:
            found = _RESOLVER.find_blocking(name, 1.5 * self._seconds)  # less than `run` waits
        except ValueError:
            raise ConnectionLost(f"{name!r} is not a valid host name") from None
        first, *others = ({**host, "hostaddr": each} for each in found)
        for address in others:
            self._spawn(partial(self._ask, address))
        self._ask(first)

    def _ask(self, address: Address) -> None:
        try:
            answer = ask(self._parameters, address, self._schema, self._seconds)
        except ConnectionLost as error:
            if (failure := _RESOLVER.failure(address.get("host", ""))) is None:
                raise
            raise ConnectionLost(f"{failure}; at its last address: {error}") from None
        with self._changed:
            if self._is_over:
                answer.session.close()
            else:
                self._answers.append(answer)
