"""The table of entries: only the writer appends; the oldest rows are truncated."""

from dataclasses import dataclass
from typing import Final

from pglog.batch import EntryBatch
from pglog.leader_record import LeaderRecord, stamp_of
from pglog.session import READ_ONLY, PostgresSession, Row, StatementRefused
from raft.interface import Index, Term

# One statement needs one message each way and leaves no transaction open. It takes the lock first,
# so it sees a take-over that committed meanwhile. If the log does not end with the writer's last
# entry, the database has lost commits, and nothing is inserted.
APPEND: Final = """
with mine as (
  select from {s}.log
  where {commits} and epoch = $1::bigint and token = $2::uuid for no key update
), added as (
  insert into {s}.entries (last_index, first_index, epoch, body)
  select $4::bigint, $3::bigint + 1, $1::bigint, $5::bytea from mine
  where (select max(last_index) from {s}.entries) = $3::bigint
  returning 1
)
select count(*) from added
"""

# PostgreSQL writes a row lock to its WAL, so this commit waits for the disk and the replicas.
CONFIRM: Final = """
with mine as (
  select from {s}.log
  where {commits} and epoch = $1::bigint and token = $2::uuid for no key update
)
select count(*) from mine where (select max(last_index) from {s}.entries) = $3::bigint
"""

# The logical message goes to PostgreSQL's WAL, so this commit waits for the disk and the replicas,
# and confirms all entries that the statement saw. No program reads the message. The statement locks
# nothing, so no append waits for it.
READ_INDEX: Final = """
select last_index, last.epoch, log.epoch, token::text, server,
  pg_logical_emit_message(true, 'kvshim', '')::text
from {s}.log, (select last_index, epoch from {s}.entries order by last_index desc limit 1) as last
where {commits}
"""

END: Final = """
select last_index, epoch from {s}.entries where {reads} order by last_index desc limit 1
"""

# The first row holds entry $1 and proves that this is still the same log. Its body is needed only
# if it has entries after that one.
READ: Final = """
select last_index, first_index, epoch,
  case when last_index = $1::bigint then ''::bytea else body end
from (
  select last_index, first_index, epoch, body,
    sum(needed) over (order by last_index) - needed as before
  from (
    select *, case when last_index = $1::bigint then 0 else octet_length(body) end as needed
    from {s}.entries where {reads} and last_index >= $1::bigint and first_index <= $2::bigint
    order by last_index limit 1024
  ) as next_rows
) as sized
where before < $3::bigint
order by last_index
"""

# The server itself is asked: PgBouncer may report the status of a different one.
IS_REPLICA: Final = "select pg_is_in_recovery()"

TRUNCATE: Final = """
delete from {s}.entries where {commits_lazily} and last_index in (
  select last_index from {s}.entries where last_index > $1::bigint and last_index < $2::bigint
  order by last_index limit 1000
) returning last_index
"""

WEIGHT: Final = """
select coalesce(sum(octet_length(body) + (last_index - first_index + 1) * $2::bigint), 0)::bigint
from {s}.entries where {reads} and last_index > $1::bigint
"""


@dataclass(frozen=True, slots=True)
class EntryPosition:
    """The identity of an entry: different entries never share index and term."""

    index: Index
    term: Term


class EntryMissing(Exception):
    """The log does not have an entry: it was compacted, or the database has lost it."""


def append(session: PostgresSession, record: LeaderRecord, batch: EntryBatch) -> bool:
    """Append a batch; False if the leader record or the log's last entry has changed.

    The batch is confirmed only if the result is True and the session has no warning.
    """
    values = (record.epoch, record.token, batch.first - 1, batch.last, batch.body)
    return session.run_planned(APPEND, *values) == [(1,)]


def confirm(session: PostgresSession, record: LeaderRecord, last: int) -> bool:
    """Check by an empty commit that `record` is current and that the log ends with `last`."""
    return session.run_planned(CONFIRM, record.epoch, record.token, last) == [(1,)]


def read_index(session: PostgresSession) -> EntryPosition | None:
    """Return the log's last index, confirmed by a new commit, and the current epoch.

    Returns None if the commit is not confirmed, and until a writer has begun an epoch on this run
    of this server: only that writer can tell whether entries were lost.
    """
    rows = session.run_planned(READ_INDEX)
    if not rows or session.warning:
        return None
    index, term, epoch, token, server, _ = rows[0]
    assert isinstance(index, int)
    assert isinstance(epoch, int)
    if term != epoch or not stamp_of(str(token), str(server)).matches(session.stamp):
        return None
    return EntryPosition(Index(index), Term(epoch))


def end(session: PostgresSession) -> EntryPosition:
    """Return the position of the log's last entry."""
    index, term = session.run(END)[0]
    assert isinstance(index, int)
    assert isinstance(term, int)
    return EntryPosition(Index(index), Term(term))


def read(
    session: PostgresSession, after: EntryPosition, up_to: int, bytes_max: int
) -> list[EntryBatch]:
    """Read batches with the entries that follow `after`, up to the one that holds `up_to`.

    Raises `EntryMissing` when the log does not have `after`. A replica may only lag, so there the
    statement counts as refused.
    """
    rows = session.run(READ, after.index, max(up_to, after.index), bytes_max, seconds=30.0)
    batches = [_batch(row) for row in rows]
    first = batches[0] if batches else None
    if first is None or first.first > after.index or first.term != after.term:
        if session.run(IS_REPLICA) == [(1,)]:
            raise StatementRefused(READ_ONLY, "the server is a replica that is lagging behind")
        raise EntryMissing
    return batches[1:] if first.last == after.index else batches


def truncate(session: PostgresSession, after: int, below: int) -> int:
    """Remove some rows between two indices; returns the last index removed, or `below` for none.

    The row that holds `below` stays. Rows removed earlier may still be in the table's index, so the
    search begins past them, at `after`.
    """
    rows = session.run(TRUNCATE, after, below, seconds=30.0)
    return max((index for (index,) in rows if isinstance(index, int)), default=below)


def weight(session: PostgresSession, after: int, entry_weight: int) -> int:
    """Return the bytes of all entries after an index, plus `entry_weight` for each."""
    found = session.run(WEIGHT, after, entry_weight, seconds=30.0)[0][0]
    assert isinstance(found, int)
    return found


def _batch(row: Row) -> EntryBatch:
    last, first, term, body = row
    assert isinstance(last, int)
    assert isinstance(first, int)
    assert isinstance(term, int)
    assert isinstance(body, bytes)
    return EntryBatch(Index(first), Index(last), Term(term), body)
