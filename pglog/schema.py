"""The tables. They are created at startup, or by an administrator.

`python -m pglog.schema ROLE [SCHEMA]` prints the statements for an administrator, if the role may
not create tables.
"""

import re
import sys
from typing import Final

from raft.interface import LogError

FORMAT: Final = 1
"""The tables' format. A release raises the number when older ones cannot use the tables."""

_NAME: Final = re.compile(r"[a-z_][a-z0-9_]{0,62}")

_RESERVED: Final = """
all analyse analyze and any array as asc asymmetric authorization binary both case cast check
collate collation column concurrently constraint create cross current_catalog current_date
current_role current_schema current_time current_timestamp current_user default deferrable desc
distinct do else end except false fetch for foreign freeze from full grant group having ilike in
information_schema initially inner intersect into is isnull join lateral leading left like limit
localtime localtimestamp natural not notnull null offset on only or order outer overlaps placing
primary references returning right select session_user similar some symmetric system_user table
tablesample then to trailing true union unique user using variadic verbose when where window with
"""
"""Names that PostgreSQL 13 to 18 use themselves, or accept for a schema only in quotes."""

TABLES: Final = """
-- Even with "if not exists", creating a schema needs the right CREATE on the database.
do $$ begin
  if not exists (select from pg_catalog.pg_namespace where nspname = '{s}') then
    create schema if not exists {s};
  end if;
end $$;
-- One row: who writes. Its lock orders appends and take-overs; appends do not change it.
create table if not exists {s}.log (
  one boolean primary key default true check (one),
  format integer not null,
  log_id bigint not null,
  epoch bigint not null default 0,
  token uuid not null,
  writer bigint not null default 0,
  server text not null default '',
  -- Names the move that this log began by, if it had been elsewhere before.
  origin uuid
);
-- A row for each commit; its body holds entries first_index to last_index.
create table if not exists {s}.entries (
  last_index bigint primary key,
  first_index bigint not null,
  epoch bigint not null,
  body bytea not null
) with (
  autovacuum_vacuum_scale_factor = 0.1, autovacuum_vacuum_threshold = 5000,
  autovacuum_vacuum_insert_scale_factor = 10, autovacuum_analyze_scale_factor = 10,
  toast.autovacuum_vacuum_scale_factor = 0.1, toast.autovacuum_vacuum_threshold = 5000,
  vacuum_truncate = off, toast.vacuum_truncate = off
);
-- Compressing would cost the server more than the space that it saves for a few minutes.
alter table {s}.entries alter column body set storage external;
create table if not exists {s}.snapshots (
  id uuid primary key,
  index bigint not null,
  epoch bigint not null,
  members bytea not null,
  pieces integer not null default 0,
  bytes bigint not null default 0,
  complete boolean not null default false
);
create table if not exists {s}.pieces (
  id uuid not null,
  number integer not null,
  body bytea not null,
  primary key (id, number)
) with (toast.autovacuum_vacuum_scale_factor = 0.1, toast.autovacuum_vacuum_threshold = 1000);
alter table {s}.pieces alter column body set storage external;
create table if not exists {s}.front_ends (
  id bigint primary key,
  beat bigint not null,
  epoch bigint not null,
  commit_index bigint not null,
  info bytea not null
);
"""

ONE_AT_A_TIME: Final = "select pg_advisory_xact_lock(7821640553271);\n"
"""Without this lock two processes that create the same tables at once would fail. It ends with the
transaction.
"""

RIGHTS: Final = """
-- The role also needs CONNECT on the database, which every role has unless it was revoked.
grant usage on schema {s} to {role};
grant select, insert, update, delete
  on {s}.log, {s}.entries, {s}.snapshots, {s}.pieces, {s}.front_ends to {role};
"""


def checked_name(name: str) -> str:
    """Return a schema's name if it is safe in a statement. Raises `LogError`."""
    if not _NAME.fullmatch(name):
        raise LogError(
            f"invalid schema name {name!r}: use up to 63 characters from a-z, 0-9 and _, not"
            " starting with a digit"
        )
    if name.startswith("pg_") or name in _RESERVED.split():
        raise LogError(f"{name!r} is reserved by PostgreSQL: choose another name for the schema")
    return name


def statements(role: str, schema: str) -> str:
    """Return the statements that an administrator runs for a `role` that cannot create tables."""
    quoted = '"' + role.replace('"', '""') + '"'
    return (TABLES + RIGHTS).replace("{s}", checked_name(schema)).replace("{role}", quoted)


if __name__ == "__main__":
    if not 2 <= len(sys.argv) <= 3 or sys.argv[1].startswith("-"):
        raise SystemExit("usage: python -m pglog.schema ROLE [SCHEMA]")
    try:
        print(statements(sys.argv[1], (*sys.argv, "kvshim")[2]))
    except LogError as error:
        raise SystemExit(str(error)) from None
