"""Stores snapshot files in the database, in pieces of a few MiB, and starts the log from one.

A snapshot's row is inserted first and marked complete last. The writer removes other snapshots that
are incomplete, which can then no longer be completed. Blocking functions for any thread, each with
its own session.
"""

import json
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pglog.session import PostgresSession, Row
from raft.interface import Index, LogError, Membership, SnapshotMeta, Term
from raft.transport.compression import packed, unpacked

PIECE_BYTES: Final = 2 << 20
"""The size before compression: an append waits for less than one piece."""

KEPT: Final = 2
"""The log begins at the second-newest snapshot, so it has all entries after the newest one."""

BEGIN: Final = """
insert into {s}.snapshots (id, index, epoch, members)
select $1::uuid, $2::bigint, $3::bigint, $4::bytea where {commits}
"""

ADD_PIECE: Final = """
insert into {s}.pieces (id, number, body)
select $1::uuid, $2::integer, $3::bytea where {commits_lazily}
"""

# Count the pieces: they were written without waiting for a replica, so a failover may have lost
# some. It may also have lost the snapshot's last entry, in which case no entry could follow the
# snapshot.
COMPLETE: Final = """
update {s}.snapshots set complete = true, pieces = $2::integer, bytes = $3::bigint
where {commits} and id = $1::uuid
  and $2::integer = (select count(*) from {s}.pieces where id = $1::uuid)
  and epoch = (
    select epoch from {s}.entries where last_index >= index and first_index <= index
    order by last_index limit 1
  )
returning 1
"""

# One transaction completes the first snapshot, inserts the entry that it ends with, and sets the
# leader record, if all pieces are there.
START_LOG: Final = """
with begun as (
  update {s}.log set epoch = $3::bigint, server = $4::text, origin = $8::uuid
  where {commits} and epoch = 0
    and $5::integer = (select count(*) from {s}.pieces where id = $1::uuid)
  returning 1
), whole as (
  update {s}.snapshots set complete = true, pieces = $5::integer, bytes = $6::bigint
  from begun where id = $1::uuid
), first_entry as (
  insert into {s}.entries (last_index, first_index, epoch, body)
  select $2::bigint, $2::bigint, $3::bigint, $7::bytea from begun
)
select count(*) from begun
"""

LIST: Final = """
select id::text, index, epoch, members, pieces, bytes from {s}.snapshots
where {reads} and complete order by index desc, epoch desc
"""

PIECE: Final = """
select body from {s}.pieces where {reads} and id = $1::uuid and number = $2::integer
"""

NO_SNAPSHOT: Final = "00000000-0000-0000-0000-000000000000"

FORGET: Final = """
delete from {s}.snapshots where {commits} and id = $1::uuid
"""

FORGET_BROKEN: Final = """
delete from {s}.snapshots where {commits} and not complete and id <> $1::uuid
"""

REMOVE_PIECES: Final = """
delete from {s}.pieces where {commits_lazily} and (id, number) in (
  select id, number from {s}.pieces where id not in (select id from {s}.snapshots) limit 16
) returning 1
"""


@dataclass(frozen=True, slots=True)
class StoredSnapshot:
    """A snapshot in the database; `bytes` is the size of its file."""

    id: str
    meta: SnapshotMeta
    pieces: int
    bytes: int


def complete_snapshots(session: PostgresSession) -> list[StoredSnapshot]:
    """Return the complete snapshots, the newest first."""
    return [_snapshot_of(row) for row in session.run(LIST)]


def log_begins(session: PostgresSession) -> Index:
    """Return the index of the second-newest snapshot: the log has all entries after it."""
    return complete_snapshots(session)[:KEPT][-1].meta.index


def send(
    session: PostgresSession,
    path: Path,
    meta: SnapshotMeta,
    between: Callable[[], None] = lambda: None,
) -> StoredSnapshot:
    """Write a file's pieces, without completing the snapshot.

    `between` is called between two pieces, and lets appends through.
    """
    number = str(uuid.uuid4())
    session.run(BEGIN, number, meta.index, meta.term, _members(meta.membership))
    pieces = size = 0
    with path.open("rb") as file:
        while piece := file.read(PIECE_BYTES):
            frame = packed(piece)
            body = b"\0" + piece if frame is None else b"\1" + frame
            session.run(ADD_PIECE, number, pieces, body, seconds=60.0)
            pieces, size = pieces + 1, size + len(piece)
            between()
    return StoredSnapshot(number, meta, pieces, size)


def complete(session: PostgresSession, snapshot: StoredSnapshot) -> bool:
    """Complete a snapshot; False if a piece or its last entry is lost, or it was removed."""
    return bool(session.run(COMPLETE, snapshot.id, snapshot.pieces, snapshot.bytes))


def start_log(
    session: PostgresSession,
    snapshot: StoredSnapshot,
    placeholder: bytes,
    origin: str | None = None,
) -> bool:
    """Start the log after a snapshot; False if the log has already started or a piece is lost."""
    meta, server = snapshot.meta, str(session.stamp.timeline)
    values = (meta.index, meta.term, server, snapshot.pieces, snapshot.bytes, placeholder, origin)
    return session.run(START_LOG, snapshot.id, *values) == [(1,)]


def load(session: PostgresSession, snapshot: StoredSnapshot, path: Path) -> None:
    """Write a snapshot to a file. Raises `LogError` when the snapshot was removed meanwhile."""
    with path.open("wb") as file:
        for number in range(snapshot.pieces):
            rows = session.run(PIECE, snapshot.id, number, seconds=60.0)
            body = rows[0][0] if rows else None
            if not isinstance(body, bytes):
                raise LogError("the snapshot was replaced by a newer one while it was being read")
            piece = body[1:] if body[:1] == b"\0" else unpacked(body[1:], PIECE_BYTES)
            if piece is None:
                raise LogError(f"chunk {number} of a snapshot in the database is damaged")
            file.write(piece)


def remove_old(session: PostgresSession, current: str = NO_SNAPSHOT) -> None:
    """Remove all snapshots but the newest two and `current`, which is being written."""
    for snapshot in complete_snapshots(session)[KEPT:]:
        session.run(FORGET, snapshot.id)
    session.run(FORGET_BROKEN, current)
    while session.run(REMOVE_PIECES, seconds=30.0):
        pass


def _members(membership: Membership) -> bytes:
    voters, learners = sorted(membership.voters), sorted(membership.learners)
    return json.dumps([voters, learners]).encode()


def _snapshot_of(row: Row) -> StoredSnapshot:
    number, index, epoch, members, pieces, size = row
    assert isinstance(number, str)
    assert isinstance(index, int)
    assert isinstance(epoch, int)
    assert isinstance(members, bytes)
    assert isinstance(pieces, int)
    assert isinstance(size, int)
    meta = SnapshotMeta(Index(index), Term(epoch), Membership.of(*json.loads(members)))
    return StoredSnapshot(number, meta, pieces, size)
