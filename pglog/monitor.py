"""The thread "pglog-monitor": sends heartbeats, and replaces a dead or unfit writer.

The thread has its own connection, so that a front end in a long commit does not look dead.
"""

import threading
import time
from functools import partial
from typing import Final, Protocol

from pglog.connection import ThreadConnection
from pglog.database import Database
from pglog.engine import PostgresEngine
from pglog.fitness import WriterFitness
from pglog.front_ends import (
    ClusterView,
    FrontEndHeartbeat,
    Liveness,
    beat,
    forget,
    leave,
    read_view,
)
from pglog.identity import Stamp, WalTimeline
from pglog.inspection import MissingRights, missing_rights, missing_standby
from pglog.leader_record import LeaderRecord
from pglog.options import DatabaseNotes, FrontEnd, PostgresOptions
from pglog.session import NO_RIGHT, DatabaseError, PostgresSession, StatementRefused

TAKE_OVER_STEP_SECONDS: Final = 0.15
"""The delay between the take-over attempts of front ends, in the order of their ids."""

OUTAGE_SECONDS: Final = 1.0
"""After this long without the database, or suspended, the writer begins a new epoch."""

BEAT_SECONDS_MAX: Final = 1.5
"""The database is considered unavailable after this long without a response."""

RIGHTS_SECONDS: Final = 2.0
"""The interval at which the role's privileges are checked."""


class MonitorObserver(Protocol):
    """Callbacks on the monitor's thread."""

    def live(self, front_ends: tuple[FrontEnd, ...]) -> None:
        """These front ends are alive."""

    def checked(self, failure: str) -> None:
        """The reason why the database fails; empty when it works."""

    def connected(self, address: str, timeline: WalTimeline) -> None:
        """The first connection to this run of a server is open."""

    def noted(self, notes: DatabaseNotes) -> None:
        """Report the limitations of a database that otherwise works."""

    def commits_stall(self) -> bool:
        """Does a statement of another thread hang or fail?"""


class Monitor:
    """After each heartbeat the thread tells `observer` what it has found."""

    def __init__(
        self,
        database: Database,
        engine: PostgresEngine,
        me: FrontEnd,
        options: PostgresOptions,
        observer: MonitorObserver,
        *,
        fitness: WriterFitness,
    ) -> None:
        self._fitness = fitness
        self._database = database
        self._engine = engine
        self._options = options
        self._observer = observer
        self._stamp: Stamp | None = None
        self._no_take_over_before = 0.0
        self._rights = MissingRights()
        self._rights_due = 0.0
        self._standby = ""
        self.me = self._row = me
        self._is_writer = False
        self._liveness = Liveness(options.dead_seconds)
        self._connection = ThreadConnection(database, "monitor", BEAT_SECONDS_MAX)
        self._answered_at = time.monotonic()
        self._number = 0
        self._gone = 0
        self._woken = threading.Event()
        self._stopping = False
        self._thread = threading.Thread(target=self._run, name="pglog-monitor", daemon=True)

    def start(self) -> None:
        """Start the thread, which writes this front end's row at once."""
        self._thread.start()

    def beat_now(self) -> None:
        """Send the next heartbeat at once. Any thread."""
        self._woken.set()

    def stop(self) -> None:
        """Remove this front end's row and end the thread, if it was started; blocks."""
        self._stopping = True
        self._woken.set()
        if self._thread.ident is not None:
            self._thread.join(BEAT_SECONDS_MAX * 2)

    def _run(self) -> None:
        while not self._stopping:
            was_connected = self._connection.session is not None
            try:
                self._cycle()
            except DatabaseError as error:
                self._connection.close()
                if was_connected:
                    continue  # a new connection shows whether the database is unavailable
                self._observer.checked(str(error))
            self._woken.wait(self._options.beat_seconds)
            self._woken.clear()
        try:
            if self._connection.session is not None:
                leave(self._connection.session, self.me.id)
        except DatabaseError:
            pass  # the others notice that the row does not change
        finally:
            self._connection.close()

    def _cycle(self) -> None:
        info = self._fitness.measure(self.me.info, self._engine.handed_index)
        self._row = FrontEnd(self.me.id, info)
        session = self._connected()
        try:
            self._beat(session)
        except StatementRefused as refusal:
            if refusal.state != NO_RIGHT or not missing_rights(session).stop_heartbeats:
                raise
            # Requests need no heartbeats, so this alone is not an outage.
            self._rights_due = 0.0
            self._observer.checked(self._diagnose(session, time.monotonic()))

    def _beat(self, session: PostgresSession) -> None:
        engine = self._engine
        epoch, applied = engine.leadership[1], engine.commit_index
        went_back = False
        # Silence makes any version replace a writer. After that, its row can say what is wrong.
        if self._works() or (not self._is_writer and self._fitness.is_stalled(self._row)):
            number = beat(session, self._row, epoch, applied)
            # A database that lost entries has lost the heartbeats that followed them too.
            went_back, self._number = number <= self._number, number
        view = read_view(session)
        now = time.monotonic()
        outage_seconds = now - self._answered_at - self._options.beat_seconds
        if outage_seconds > OUTAGE_SECONDS:
            self._liveness.pause(outage_seconds)
        record = view.record
        self._is_writer = record.writer == self.me.id
        has_lost = record.epoch < epoch or (record.epoch == epoch and view.last_index < applied)
        if went_back or has_lost or outage_seconds > OUTAGE_SECONDS:
            engine.mailbox.put(engine.require_new_epoch)
        if has_lost:  # the writer may not know, and reuse revisions
            engine.mailbox.put(partial(engine.order_take_over, record, _ignore))
        self._answered_at = now
        self._observer.checked(self._diagnose(session, now))
        self._check_liveness(session, view, now)

    def _works(self) -> bool:
        return self._engine.works() and self._fitness.answers_calls()

    def _connected(self) -> PostgresSession:
        session = self._connection.get()
        before, self._stamp = self._stamp, session.stamp
        if before != session.stamp:
            self._observer.connected(session.name, session.stamp.timeline)
        if before is not None and before != session.stamp:
            self._engine.mailbox.wake()  # an idle writer has to begin an epoch on this server
            if not before.has_history_of(session.stamp):
                # Any other writer would have to assume a loss, so give the last one time to
                # reconnect.
                self._no_take_over_before = time.monotonic() + 2 * self._options.dead_seconds
        return session

    def _diagnose(self, session: PostgresSession, now: float) -> str:
        """Return why requests fail although heartbeats work."""
        if now >= self._rights_due:
            self._rights, self._rights_due = missing_rights(session), now + RIGHTS_SECONDS
            server = self._database.server
            self._observer.noted(
                DatabaseNotes(
                    hides_system=not server.timeline.system,
                    hides_timeline=not server.timeline.number,
                    hides_start_time=not server.started,
                    missing_rights=self._rights.for_upkeep,
                    refusals=self._database.servers.refusals,
                    lockout=self._database.servers.lockout,
                )
            )
        if rights := self._rights.for_requests:
            return (
                f"the database role is missing {' and '.join(rights)}: grant the missing privileges"
            )
        if self._standby or self._observer.commits_stall():
            self._standby = missing_standby(session)
        return self._standby or (
            "the server is not responding" if self._engine.connection.hangs() else ""
        )

    def _check_liveness(self, session: PostgresSession, view: ClusterView, now: float) -> None:
        liveness, record = self._liveness, view.record
        liveness.observe(view.beats, now)
        live = tuple(s.front_end for s in view.beats if liveness.is_alive(s.front_end.id, now))
        self._observer.live(live)
        self._notify_engine(record, view.beats)
        if record.writer != self.me.id and self._must_take_over(record, live, now):
            self._engine.mailbox.put(partial(self._engine.order_take_over, record, _ignore))
        if record.writer == self.me.id:
            forget_seconds = self._options.forget_seconds
            ids = [seen for seen in view.beats if seen.front_end.id != self.me.id]
            old = [s for s in ids if liveness.idle_seconds(s.front_end.id, now) > forget_seconds]
            forget(session, old)

    def _notify_engine(self, record: LeaderRecord, beats: tuple[FrontEndHeartbeat, ...]) -> None:
        """Report only changes, so that the log's thread can otherwise sleep."""
        engine = self._engine
        writer = next((seen for seen in beats if seen.front_end.id == record.writer), None)
        if record.writer in (0, self.me.id):
            return
        confirmed = writer.commit_index if writer and writer.epoch == record.epoch else 0
        if record.epoch > engine.leadership[1] or confirmed > engine.commit_index:
            engine.offer(partial(engine.observe_leader, record, confirmed))

    def _must_take_over(self, record: LeaderRecord, live: tuple[FrontEnd, ...], now: float) -> bool:
        """Is the writer stopped, dead or unfit, and is this front end the next one to take over?"""
        others = [each for each in live if each.id != record.writer]
        fit = [each for each in others if not self._fitness.is_stalled(each)]
        ids = sorted(each.id for each in fit or others)
        if self.me.id not in ids or now < self._no_take_over_before or not self._works():
            return False
        if not self._liveness.has_row(record.writer):
            # The writer's row is missing. After a failover that lost it, the row returns at once.
            self._gone += 1
            return record.writer == 0 or self._gone > 1
        self._gone = 0
        if writer := next((each for each in live if each.id == record.writer), None):
            follows = self._engine.verified_epoch == record.epoch
            return follows and self._fitness.replaces(writer, live)
        wait_seconds = self._options.dead_seconds + ids.index(self.me.id) * TAKE_OVER_STEP_SECONDS
        return self._liveness.idle_seconds(record.writer, now) >= wait_seconds


def _ignore(_leads: bool) -> None:  # noqa: FBT001
    """The result does not matter: if another front end was faster, it leads."""
