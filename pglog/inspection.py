"""Read-only queries about the state of the database. Any thread."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from pglog.session import ConnectionLost, PostgresSession, StatementRefused

TABLE_NAMES: Final = ("log", "entries", "snapshots", "pieces", "front_ends")

# pg_restore adds a table's primary key after its rows.
CATALOG: Final = f"""
with ours as (
  select pg_class.oid from pg_class join pg_namespace on pg_namespace.oid = relnamespace
  where nspname = $1::text and relname in {TABLE_NAMES!r}
)
select (select count(*) from ours),
  (select count(*) from pg_index where indisprimary and indrelid in (select oid from ours))
"""

DATABASE_OID: Final = "select oid::bigint from pg_database where datname = current_database()"

# A statement that waits for a table's lock outlives its client, so no other is sent meanwhile.
IS_LOCKED: Final = """
select 1 from pg_locks join pg_class on pg_class.oid = relation
where not granted and relnamespace = to_regnamespace('{s}')
  and database = (select oid from pg_database where datname = current_database())
  and mode in ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock') limit 1
"""

LOG: Final = """
select log.tableoid::bigint, log_id, format, epoch > 0, exists (select from {s}.entries), exists (
  select from {s}.snapshots as kept
  where complete and pieces = (select count(*) from {s}.pieces where id = kept.id)
) from (select) as one left join {s}.log on true
"""

MISSING_RIGHTS: Final = f"""
select privilege, name from unnest(array{list(TABLE_NAMES)!r}) as name,
  unnest(array['SELECT', 'INSERT', 'UPDATE', 'DELETE']) as privilege
where not has_table_privilege('{{s}}.' || name, privilege)
"""

_UNUSED_RIGHTS: Final = {
    ("INSERT", "log"),
    ("DELETE", "log"),
    ("UPDATE", "entries"),
    ("UPDATE", "pieces"),
}

_RIGHTS_OF_REQUESTS: Final = {
    ("SELECT", "log"),
    ("UPDATE", "log"),
    ("SELECT", "entries"),
    ("INSERT", "entries"),
}

WAITS_FOR_STANDBY: Final = """
select current_setting('synchronous_standby_names') from pg_stat_activity
where wait_event = 'SyncRep' and coalesce(query_start < now() - interval '0.9 s', true) limit 1
"""

INCOMPLETE: Final = (
    "the tables in schema {schema} are incomplete: wait for the restore to finish, or drop the"
    " schema and restore it again"
)


@dataclass(frozen=True, slots=True)
class LogState:
    """What a schema holds. `log_id` is 0 if it has no log, and `begun` says if that has entries."""

    has_tables: bool = False
    database_oid: int = 0
    table_oid: int = 0
    log_id: int = 0
    format: int = 0
    begun: bool = False


@dataclass(frozen=True, slots=True)
class MissingRights:
    """Privileges that the role lacks, such as "INSERT on kvshim.entries"."""

    for_requests: tuple[str, ...] = ()
    for_upkeep: tuple[str, ...] = ()

    @property
    def stop_heartbeats(self) -> bool:
        """Does the role lack a privilege on the heartbeat table?"""
        return any(right.endswith(".front_ends") for right in self.for_upkeep)


def read_state(session: PostgresSession) -> LogState:
    """Inspect the tables. Raises `ConnectionLost` if they are temporarily unusable."""
    incomplete = ConnectionLost(INCOMPLETE.format(schema=session.schema))
    tables, keys = session.run(CATALOG, session.schema)[0]
    if not tables:
        return LogState()
    if not tables == keys == len(TABLE_NAMES):
        raise incomplete
    table_oid, log_id, version, begun, has_entries, has_snapshot = session.run(LOG)[0]
    if bool(begun) != bool(has_entries) or (begun and not has_snapshot):
        raise incomplete
    database_oid = 0
    with suppress(StatementRefused):  # the catalog is hidden
        database_oid = int(session.run(DATABASE_OID)[0][0] or 0)
    return LogState(
        has_tables=True,
        database_oid=database_oid,
        table_oid=int(table_oid or 0),
        log_id=int(log_id or 0),
        format=int(version or 0),
        begun=bool(begun),
    )


def refuse_if_locked(session: PostgresSession) -> None:
    """Raise `ConnectionLost` if a statement on the tables would have to wait for their locks."""
    with suppress(StatementRefused):  # the view is hidden
        if session.run(IS_LOCKED):
            raise ConnectionLost(
                f"another session has locked a table in schema {session.schema}: look for it in"
                " pg_locks"
            )


def missing_rights(session: PostgresSession) -> MissingRights:
    """Return the table privileges that a running front end needs but lacks."""
    missing = {(str(right), str(table)) for right, table in session.run(MISSING_RIGHTS)}

    def named(rights: set[tuple[str, str]]) -> tuple[str, ...]:
        return tuple(f"{right} on {session.schema}.{table}" for right, table in sorted(rights))

    upkeep = missing - _RIGHTS_OF_REQUESTS - _UNUSED_RIGHTS
    return MissingRights(named(missing & _RIGHTS_OF_REQUESTS), named(upkeep))


def missing_standby(session: PostgresSession) -> str:
    """Return a clause about the standby that commits are waiting for; "" if they are not."""
    try:
        rows = session.run(WAITS_FOR_STANDBY)
    except StatementRefused:  # the view is hidden; the waiting thread reports its own error
        return ""
    if not rows:
        return ""
    return (
        "commits are waiting for a synchronous standby that is down or lagging"
        f" (synchronous_standby_names = '{rows[0][0]!s}')"
    )
