"""The leader record: the row that names the writer. Appends lock it, and take-overs change it."""

import uuid
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final, Self

from pglog.identity import Stamp, WalTimeline
from pglog.session import PostgresSession, Row

READ_RECORD: Final = """
select epoch, token::text, writer, server, log_id, format from {s}.log where {reads}
"""

# The new epoch is the time in microseconds. So if the database loses its last commits, entries
# written later never get the index and term of a lost one.
TAKE_OVER: Final = """
update {s}.log set
  epoch = greatest(epoch + 1, $3::bigint + 1,
    (extract(epoch from clock_timestamp()) * 1000000)::bigint),
  token = $4::uuid, writer = $5::bigint
where {commits} and epoch = $1::bigint and token = $2::uuid
returning epoch
"""

STAMP: Final = """
update {s}.log set token = $3::uuid, server = $4::text
where {commits} and epoch = $1::bigint and token = $2::uuid
returning 1
"""

_STAMPED: Final = "8"
"""The UUID version of a token whose first half is a stamp. 0.2.0 writes random tokens."""


@dataclass(frozen=True, slots=True)
class LeaderRecord:
    """The leader record: `writer` may write entries of term `epoch` while the token is unchanged.

    `server` and the token hold the `stamp`.
    """

    epoch: int
    token: str
    writer: int
    server: str
    log_id: int
    format: int

    @property
    def stamp(self) -> Stamp:
        """The database on which a writer last committed the first entry of an epoch."""
        return stamp_of(self.token, self.server)

    @classmethod
    def of(cls, row: Row) -> Self:
        """Make a record of the row's columns."""
        epoch, token, writer, server, log_id, version = row
        assert isinstance(epoch, int)
        assert isinstance(token, str)
        assert isinstance(writer, int)
        assert isinstance(server, str)
        assert isinstance(log_id, int)
        assert isinstance(version, int)
        return cls(epoch, token, unsigned(writer), server, log_id, version)


def read_record(session: PostgresSession) -> LeaderRecord:
    """Read the leader record."""
    return LeaderRecord.of(session.run(READ_RECORD)[0])


def take_over(
    session: PostgresSession, seen: LeaderRecord, known_epoch: int, me: int
) -> LeaderRecord | None:
    """Take over from `seen`; None if the record has changed or the commit is not confirmed.

    The statement waits for an append under way. Later appends of the old epoch have no effect. A
    confirmed commit also confirms all earlier ones. The record keeps its stamp.
    """
    token = _new_token(seen.stamp)
    values = (seen.epoch, seen.token, known_epoch, token, signed(me))
    rows = session.run(TAKE_OVER, *values)
    if not rows or session.warning:
        return None
    epoch = rows[0][0]
    assert isinstance(epoch, int)
    return LeaderRecord(epoch, token, me, seen.server, seen.log_id, seen.format)


def restamp(session: PostgresSession, record: LeaderRecord) -> LeaderRecord | None:
    """Give the record the session's stamp; None if it has changed, or after a warning."""
    if record.stamp == session.stamp:
        return record
    token, server = _new_token(session.stamp), str(session.stamp.timeline)
    if not session.run(STAMP, record.epoch, record.token, token, server) or session.warning:
        return None
    return replace(record, token=token, server=server)


@lru_cache(maxsize=4)  # each linearizable read asks
def stamp_of(token: str, server: str) -> Stamp:
    """Read the stamp in the record's columns."""
    digits = token.replace("-", "")
    if digits[12] != _STAMPED:
        return Stamp(WalTimeline.parse(server))
    return Stamp(
        WalTimeline.parse(server), int(digits[:8], 16), int(digits[8:12] + digits[13:16], 16)
    )


def _new_token(stamp: Stamp) -> str:
    run = f"{stamp.run:07x}"
    return str(uuid.UUID(f"{stamp.tables:08x}{run[:4]}{_STAMPED}{run[4:]}{uuid.uuid4().hex[16:]}"))


def signed(member: int) -> int:
    """Convert a member's id to PostgreSQL's signed bigint."""
    return member - (1 << 64) if member >= 1 << 63 else member


def unsigned(column: int) -> int:
    """Convert a bigint back to a member's id."""
    return column + (1 << 64) if column < 0 else column
