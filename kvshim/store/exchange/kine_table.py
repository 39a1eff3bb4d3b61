"""Reads the current keys from kine's table in PostgreSQL. Needs only the right to SELECT from it.

All rows come from one read-only transaction, whose settings are local, so it works through a
connection pooler. The SQL works with every version of kine's schema: ids of 32 or 64 bits, and
names of any collation. Blocking; the calling thread owns the connection.
"""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final, Self, cast

from kvshim.base.errors import KvshimError
from kvshim.store.backend.kine import IS_KEY, NUMBERS, KineRow
from kvshim.store.exchange.kine_url import KineUrl, parse_kine_url
from kvshim.store.exchange.load import BATCH_ROWS, batches
from pglog.connection_string import parse
from pglog.session import DatabaseError, PostgresSession, StatementRefused
from raft.interface import LogError

QUIET_SECONDS = 12.0
"""The table must not change for this long. Every API server renews a lease every 10 s."""

CONNECT_SECONDS = 10.0
STATEMENT_SECONDS = 60.0
SCAN_SECONDS: Final = 600.0
"""Limit of a statement that reads the whole table, which may have millions of rows."""

NO_PRIVILEGE: Final = "42501"

# With row_security off, a policy that would hide rows causes an error instead.
BEGIN: Final = """
begin isolation level repeatable read, read only;
set local statement_timeout = 0;
set local idle_in_transaction_session_timeout = 0;
set local lock_timeout = '10s';
set local row_security = off;
set local cursor_tuple_fraction = 1;
select set_config(name, '0', true) from pg_settings where name = 'transaction_timeout'
"""

SET_SEARCH_PATH: Final = "select set_config('search_path', $1, true)"

# The catalog also lists tables in schemas that this role may not use.
SURROUNDINGS: Final = """
select current_database()::text, pg_is_in_recovery(), to_regclass('kine') is not null,
    (select min(relnamespace::regnamespace::text) from pg_class
        where relname = 'kine' and relkind in ('r', 'p')),
    exists (select from pg_class join pg_attribute on attrelid = pg_class.oid
        where relname = 'log' and attname = 'log_id')
"""

# The count reveals a write that took its id before the newest row and committed after it.
EXTENT: Final = "select coalesce(max(id), 0), count(*) from kine"

# The collation avoids an older table's index on names, which a change of the C library may have
# corrupted.
_PRESENT: Final = f"""from kine k
where k.id in (select max(id) from kine group by name collate "C") and {IS_KEY}"""

COUNT_PRESENT: Final = f"select count(*) {_PRESENT}"

# The cursor has sizes, not values: the server sorts little, and each read has a known size.
DECLARE: Final = f"""declare present no scroll cursor for
select k.id, coalesce(octet_length(k.value), 0) {_PRESENT} order by k.id"""

FETCH: Final = f"fetch {BATCH_ROWS} from present"

# kine sets no client encoding, so a key is the stored bytes of its name.
ROWS: Final = f"""
select convert_to(k.name, getdatabaseencoding()), coalesce(k.value, ''), {NUMBERS}
from kine k where k.id = any($1::bigint[]) order by k.id
"""


class KineTableError(KvshimError):
    """kine's table cannot be imported. The message contains no secrets."""


class KineTable:
    """A consistent snapshot of the table."""

    def __init__(self, url: KineUrl, session: PostgresSession) -> None:
        self._url = url
        self._session = session
        self._opened_at = time.monotonic()
        self._extent = _extent(session)
        self.revision = self._extent[0]
        if not self.revision:
            raise KineTableError(
                "the table kine is empty: check that the URL is the datastore endpoint of K3s"
            )
        self.keys = cast("int", session.run(COUNT_PRESENT, seconds=SCAN_SECONDS)[0][0])

    @classmethod
    @contextmanager
    def open(cls, address: str) -> Iterator[Self]:
        """Open the table at a URL in kine's format. Raises `KvshimError`, also from `rows`."""
        url = parse_kine_url(address)
        with _snapshot(url) as session:
            yield cls(url, session)

    def rows(self) -> Iterator[KineRow]:
        """The current keys, by revision. Call it inside the block of `open`."""
        for batch in batches(self._sizes(), lambda entry: entry[1]):
            ids = ",".join(str(row_id) for row_id, _ in batch)
            yield from map(KineRow._make, self._session.run(ROWS, f"{{{ids}}}"))

    def present_bytes(self) -> int:
        """The size of the current values."""
        return sum(size for _, size in self._sizes())

    def verify_unchanged(self) -> None:
        """Wait until `QUIET_SECONDS` after `open`, and raise `KineTableError` if kine has written.

        Call it after the block of `open`. It connects again, since idle connections may be closed.
        """
        time.sleep(max(0.0, self._opened_at + QUIET_SECONDS - time.monotonic()))
        with _snapshot(self._url) as session:
            if _extent(session) != self._extent:
                raise KineTableError(
                    "the table kine changed during the import, so nothing was imported: stop K3s"
                    " or kine on every server, and run the command again"
                )

    def _sizes(self) -> Iterator[tuple[int, int]]:
        """The id and the value's size of each current row."""
        self._session.run(DECLARE)
        while found := self._session.run(FETCH, seconds=SCAN_SECONDS):
            yield from cast("list[tuple[int, int]]", found)
        self._session.run("close present")


@contextmanager
def _snapshot(url: KineUrl) -> Iterator[PostgresSession]:
    """Connect, begin the transaction and find the table. Raises `KineTableError`."""
    with closing(_connect(url)) as session:
        session.seconds = STATEMENT_SECONDS
        try:
            session.run_script(BEGIN, STATEMENT_SECONDS)
            if url.search_path:
                session.run(SET_SEARCH_PATH, url.search_path)
            _require_table(session)
            yield session
            session.run("rollback")  # a pooler closes a connection left in a transaction
        except DatabaseError as error:
            if isinstance(error, StatementRefused) and error.state == NO_PRIVILEGE:
                raise KineTableError(
                    f"this role is not allowed to read all of the table kine ({error}): connect as "
                    "the role that K3s uses, or run GRANT SELECT ON kine TO ROLE"
                ) from None
            raise KineTableError(
                f"cannot read the table kine ({error}): check the database, and run the command"
                " again"
            ) from None


def _connect(url: KineUrl) -> PostgresSession:
    try:
        return PostgresSession(parse(url.for_libpq), "", CONNECT_SECONDS)
    except LogError as error:
        raise KineTableError(str(error)) from None
    except DatabaseError as error:
        raise KineTableError(
            f"cannot connect to PostgreSQL ({error}): check that it is running, and check the "
            "host, database, password and sslmode in the URL"
        ) from None


def _require_table(session: PostgresSession) -> None:
    ((database, is_standby, visible, schema, has_log),) = session.run(SURROUNDINGS)
    if is_standby:
        raise KineTableError(
            "this PostgreSQL server is a standby, which may lack the latest writes: import from "
            "the primary"
        )
    if visible:
        return
    if schema is not None:
        raise KineTableError(
            f"the table kine is in schema {schema!s}, which is not visible to this role: add "
            f"search_path={schema!s} to the URL, and grant the role USAGE on the schema"
        )
    if has_log:
        raise KineTableError(
            f"database {database!s} contains a kvshim log, not a kine table: to copy that cluster, "
            "import from one of its front ends with --from-endpoint"
        )
    raise KineTableError(
        f"the database {database!s} has no table kine: check that the URL is the datastore endpoint"
        " of K3s"
    )


def _extent(session: PostgresSession) -> tuple[int, int]:
    """The newest id, and the number of rows."""
    return cast("tuple[int, int]", session.run(EXTENT, seconds=SCAN_SECONDS)[0])
