"""The heartbeat rows of front ends. Each front end updates its own row and watches the others.

The watcher uses only its own clock, and counts only the time during which the database responds.
Other machines' clocks are therefore irrelevant, and a database outage does not make a front end
look dead.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from pglog.leader_record import LeaderRecord, signed, unsigned
from pglog.options import FrontEnd
from pglog.session import PostgresSession

# An asynchronous commit: a heartbeat need not be durable.
BEAT: Final = """
insert into {s}.front_ends (id, beat, epoch, commit_index, info)
select $1::bigint, 1, $2::bigint, $3::bigint, $4::bytea where {commits_lazily}
on conflict (id) do update set beat = {s}.front_ends.beat + 1,
  epoch = excluded.epoch, commit_index = excluded.commit_index, info = excluded.info
returning beat
"""

ROWS: Final = """
select log.epoch, token::text, writer, server, log_id, format,
  (select max(last_index) from {s}.entries), id, beat, front_ends.epoch, commit_index, info
from {s}.log left join {s}.front_ends on true where {reads} order by id
"""

LEAVE: Final = "delete from {s}.front_ends where {commits_lazily} and id = $1::bigint"

FORGET: Final = """
delete from {s}.front_ends where {commits_lazily} and id = $1::bigint and beat = $2::bigint
"""


@dataclass(frozen=True, slots=True)
class FrontEndHeartbeat:
    """One heartbeat row. Its number increases while the front end runs.

    `commit_index` is the last entry that the front end knew to be confirmed, in `epoch`.
    """

    front_end: FrontEnd
    number: int
    epoch: int
    commit_index: int


@dataclass(frozen=True, slots=True)
class ClusterView:
    """The leader record, the log's last index and all heartbeats, read together."""

    record: LeaderRecord
    last_index: int
    beats: tuple[FrontEndHeartbeat, ...]


def beat(session: PostgresSession, me: FrontEnd, epoch: int, commit_index: int) -> int:
    """Update or insert this front end's row; returns its number."""
    number = session.run(BEAT, signed(me.id), epoch, commit_index, me.info)[0][0]
    assert isinstance(number, int)
    return number


def read_view(session: PostgresSession) -> ClusterView:
    """Read all rows."""
    rows = session.run(ROWS)
    beats = []
    for *_, number, count, epoch, commit_index, info in rows:
        if isinstance(number, int) and isinstance(info, bytes):
            assert isinstance(count, int)
            assert isinstance(epoch, int)
            assert isinstance(commit_index, int)
            beats.append(
                FrontEndHeartbeat(FrontEnd(unsigned(number), info), count, epoch, commit_index)
            )
    return ClusterView(LeaderRecord.of(rows[0][:6]), int(rows[0][6] or 0), tuple(beats))


def leave(session: PostgresSession, me: int) -> None:
    """Remove this front end's row, so that the others notice its stop at once."""
    session.run(LEAVE, signed(me))


def forget(session: PostgresSession, beats: Sequence[FrontEndHeartbeat]) -> None:
    """Remove the rows of dead front ends, unless they have changed since."""
    for gone in beats:
        session.run(FORGET, signed(gone.front_end.id), gone.number)


class Liveness:
    """Which front ends are alive: their rows have changed within `dead_seconds`."""

    def __init__(self, dead_seconds: float) -> None:
        self._dead_seconds = dead_seconds
        self._moved: dict[int, tuple[int, float]] = {}

    def observe(self, beats: Sequence[FrontEndHeartbeat], now: float) -> None:
        """Record the heartbeats that were just read."""
        before = self._moved
        self._moved = {}
        for seen in beats:
            number, moved_at = before.get(seen.front_end.id, (-1, now))
            if number != seen.number:
                moved_at = now
            self._moved[seen.front_end.id] = seen.number, moved_at

    def pause(self, seconds: float) -> None:
        """Discount a period in which the database was unavailable, so no row could change."""
        self._moved = {key: (beat, at + seconds) for key, (beat, at) in self._moved.items()}

    def is_alive(self, member: int, now: float) -> bool:
        """Has the front end's row changed recently? Without a row it has stopped."""
        return self.has_row(member) and self.idle_seconds(member, now) < self._dead_seconds

    def has_row(self, member: int) -> bool:
        """Does the front end have a row?"""
        return member in self._moved

    def idle_seconds(self, member: int, now: float) -> float:
        """Return the seconds since the row last changed."""
        return now - self._moved[member][1]
