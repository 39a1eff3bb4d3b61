"""Finds the log in its database, creates it if asked to, and opens connections to it."""

import asyncio
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from enum import Enum, auto
from functools import partial
from pathlib import Path
from secrets import randbits
from typing import Final, Self

from pglog import snapshots
from pglog.connection_string import parse
from pglog.entries import EntryMissing, EntryPosition, read
from pglog.front_ends import read_view
from pglog.guard import Guard
from pglog.identity import SeenTimelines, ServerRun, Stamp
from pglog.inspection import INCOMPLETE, LogState, read_state, refuse_if_locked
from pglog.options import FrontEnd
from pglog.replay import check_entries, is_ahead
from pglog.schema import FORMAT, ONE_AT_A_TIME, TABLES, checked_name
from pglog.servers import Servers
from pglog.session import NO_RIGHT, ConnectionLost, DatabaseError, PostgresSession, StatementRefused
from raft.interface import LogError

BEGIN: Final = """
insert into {s}.log (format, log_id, token) values ($1::integer, $2::bigint, $3::uuid)
on conflict do nothing
"""

RETRY_SECONDS: Final = 0.2


class EntryFate(Enum):
    """Whether the log still has an entry."""

    PRESENT = auto()
    LOST = auto()
    UNKNOWN = auto()
    """The log was truncated past it."""


class Database:
    """The database and schema of a log. Other programs, such as tests, may use it too."""

    def __init__(self, servers: Servers, schema: str, timelines: SeenTimelines) -> None:
        self.servers = servers
        self._schema = schema
        self._locks: defaultdict[str, int] = defaultdict(partial(randbits, 63))
        self.timelines = timelines
        self.log_id = 0
        """Chosen at random when the log was created; 0 if there is none yet."""
        self.begun = False
        """Does the log have entries, as far as is known?"""
        self.local_host = ""
        """This machine's address towards the server; empty if the server runs on this machine."""
        self.server = ServerRun()
        self.stamp = Stamp()
        """The server and the database of the newest connection."""

    @classmethod
    async def find(
        cls,
        address: str,
        *,
        schema: str = "kvshim",
        connect_seconds: float = 10.0,
        timelines: SeenTimelines | None = None,
        accept: str = "",
        waits_for_locks: bool = True,
    ) -> Self:
        """Look for the log, with retries for `connect_seconds`. Writes nothing.

        `accept` names a server that may be used although `timelines` supersedes it. A caller that
        retries must not wait for locks, because each attempt would leave a backend behind. Raises
        `LogError`, whose text contains no secret.
        """
        name, seen = checked_name(schema), timelines or SeenTimelines()
        database = cls(Servers(parse(address), name, seen, accept), name, seen)

        def read_log_state(session: PostgresSession) -> LogState:
            if not waits_for_locks:
                refuse_if_locked(session)
            return read_state(session)

        await asyncio.to_thread(database._open, read_log_state, connect_seconds)
        return database

    @classmethod
    async def open(
        cls, address: str, *, schema: str = "kvshim", connect_seconds: float = 10.0
    ) -> Self:
        """`find` the log, or `create` it."""
        database = await cls.find(address, schema=schema, connect_seconds=connect_seconds)
        await database.create(connect_seconds)
        return database

    async def create(self, connect_seconds: float = 10.0) -> None:
        """Create the tables and the log's row, unless they exist. Raises `LogError`."""
        if not self.log_id:
            await asyncio.to_thread(self._open, _created, connect_seconds)

    def _open(self, read_log_state: Callable[[PostgresSession], LogState], seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while True:
            try:
                answer = self.servers.connect(deadline - time.monotonic())
                try:
                    state = read_log_state(answer.session)
                    self.local_host = answer.session.local_host
                    break
                finally:
                    answer.session.close()
            except ConnectionLost as error:
                if time.monotonic() + RETRY_SECONDS >= deadline:
                    raise LogError(f"PostgreSQL cannot be used: {error}") from None
                time.sleep(RETRY_SECONDS)
            except StatementRefused as error:
                raise LogError(_advice(error, self._schema)) from None
        if state.format > FORMAT:
            raise LogError(
                f"the database tables have format version {state.format}, but this binary only"
                f" supports {FORMAT}: upgrade to the version that created them"
            )
        self.log_id = state.log_id
        self._note(answer.server, state)

    def open_session(self, seconds: float = 5.0, thread: str = "") -> PostgresSession:
        """Open a connection to this log, whose statements may take `seconds`; blocks.

        The sessions of one `thread` have at most one commit in progress, including abandoned ones.
        Raises `pglog.session.DatabaseError`.
        """
        answer = self.servers.connect(seconds)
        session, server = answer.session, answer.server
        session.seconds = seconds
        try:
            if thread:
                refuse_if_locked(session)
            state = read_state(session)
            self._check(state)
        except DatabaseError:
            session.close()
            raise
        stamp = self._note(server, state)
        self.local_host = session.local_host
        self.timelines.use(server.timeline)
        lock = self._locks[thread] if thread else randbits(63)
        session.bind(Guard(server.started, state.table_oid, state.log_id, lock), stamp)
        return session

    def _note(self, server: ServerRun, state: LogState) -> Stamp:
        self.stamp = stamp = Stamp.of(server, state.database_oid, state.table_oid)
        self.begun, self.server = state.begun, server
        return stamp

    def _check(self, state: LogState) -> None:
        if state.log_id != self.log_id or not state.log_id:
            found = f"the log of another cluster ({state.log_id:x})" if state.log_id else "no log"
            raise ConnectionLost(
                f"schema {self._schema} contains {found}, but this front end belongs to cluster"
                f" {self.log_id:x}: check that this is the right database, or restore it"
            )
        if self.begun and not state.begun:
            raise ConnectionLost(INCOMPLETE.format(schema=self._schema))

    async def front_ends(self) -> list[FrontEnd]:
        """Read the rows of all front ends, live or not. Raises `LogError`."""
        return [seen.front_end for seen in (await self._ask(read_view)).beats]

    async def entry_fate(self, entry: EntryPosition) -> EntryFate:
        """Check whether an initialized log still has an entry. Raises `LogError`."""

        def query(session: PostgresSession) -> EntryFate:
            try:
                read(session, entry, entry.index, 1)
            except EntryMissing:
                return EntryFate.LOST if is_ahead(session, entry) else EntryFate.UNKNOWN
            return EntryFate.PRESENT

        return await self._ask(query)

    async def kept_snapshots(self) -> list[snapshots.StoredSnapshot]:
        """The snapshots that an initialized log continues, the newest first. Raises `LogError`."""
        return (await self._ask(snapshots.complete_snapshots))[: snapshots.KEPT]

    async def load_snapshot(self, snapshot: snapshots.StoredSnapshot, path: Path) -> str:
        """Write a snapshot to a file. Returns the damage in its pieces or in the entries after it.

        Raises `LogError` or `OSError` for a failure that is no sign of damage.
        """

        def load(session: PostgresSession) -> str:
            try:
                snapshots.load(session, snapshot, path)
                check_entries(session, EntryPosition(snapshot.meta.index, snapshot.meta.term))
            except LogError as error:
                if snapshot not in snapshots.complete_snapshots(session):
                    raise
                return str(error)
            return ""

        return await self._ask(load)

    async def _ask[T](self, question: Callable[[PostgresSession], T]) -> T:
        def ask() -> T:
            session = self.open_session()
            try:
                return question(session)
            finally:
                session.close()

        try:
            return await asyncio.to_thread(ask)
        except DatabaseError as error:
            raise LogError(f"PostgreSQL cannot be used: {error}") from None


def _created(session: PostgresSession) -> LogState:
    """Create missing tables and the log's row."""
    state = read_state(session)
    if not state.has_tables:
        session.run_script(ONE_AT_A_TIME + TABLES)
    if not state.log_id:
        session.run(BEGIN, FORMAT, randbits(62) + 1, str(uuid.uuid4()))
    return read_state(session)


def _advice(error: StatementRefused, schema: str) -> str:
    if error.state == NO_RIGHT:
        return (
            f"the database role is not allowed to use or create the tables in schema {schema}"
            f" ({error}): ask an administrator to run the SQL printed by `python -m pglog.schema"
            f" ROLE {schema}`"
        )
    return f"cannot set up the log in PostgreSQL: {error}"
