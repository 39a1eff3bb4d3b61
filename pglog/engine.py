"""Runs the log on the thread "pglog": it writes while this front end leads, and follows otherwise.

Commands that arrive during a commit go into the next one. If the connection breaks during a commit,
its outcome is unknown until the next takeover, which fences off any statement still running on the
old connection. After that, either the commit's row is in the log, or it never will be and its
commands are proposed again.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from pglog import snapshots
from pglog.batch import DamagedBatch, EntryBatch
from pglog.connection import ThreadConnection
from pglog.database import Database
from pglog.entries import EntryMissing, EntryPosition, append, confirm, end, weight
from pglog.identity import Stamp
from pglog.leader_record import LeaderRecord, read_record, restamp, take_over
from pglog.loss import LossTracker
from pglog.observer import EngineObserver
from pglog.options import PostgresHooks, PostgresOptions
from pglog.proposals import ProposalQueue
from pglog.replay import EntryReplay, is_ahead
from pglog.role import EngineRole, RoleEvent, RoleState
from pglog.session import ConnectionLost, DatabaseError, PostgresSession, is_read_only
from pglog.wire import CommittedEntries
from raft.backoff import PAUSE_SECONDS, Backoff
from raft.interface import Index, LogError, StateMachine, Term, UnexpectedLogError
from raft.options import NodeHooks
from raft.types import SnapshotCancelled

SLEEP_SECONDS_MAX: Final = 2.0
LAG_SECONDS: Final = 0.02
"""The interval at which a lagging state machine is checked."""

RENEW_SECONDS: Final = 1.0
"""After a commit that took longer, the writer begins a new epoch, which extends all leases."""

RESEND_SECONDS: Final = 0.05
"""When the same writer starts a new epoch, it waits this long for others to resend commands."""

ReadDone = Callable[[Index | None], None]


class PostgresEngine:
    """Runs the log on its own thread. Any thread may read the attributes."""

    def __init__(
        self,
        database: Database,
        member_id: int,
        directory: Path,
        *,
        options: PostgresOptions,
        node_hooks: NodeHooks,
        hooks: PostgresHooks,
        observer: EngineObserver,
    ) -> None:
        self._database = database
        self._member_id = member_id
        self._directory = directory
        self._options = options
        self._node_hooks = node_hooks
        self._hooks = hooks
        self._observer = observer
        self._proposals = ProposalQueue(options)
        self.mailbox = self._proposals.mailbox
        self.running = False
        self.leadership = (0, 0)
        """The leader's id and its epoch, replaced together."""
        self.verified_epoch = 0
        """The newest epoch whose log has all entries applied here, or has announced their loss."""
        self.commit_index = Index(0)
        self.first_index = Index(0)
        self._replay: EntryReplay
        self.connection = ThreadConnection(database, "log", options.statement_seconds)
        self._role = EngineRole()
        self._must_read_leader = True
        """A request, in any role: another front end may lead, or this one needs a new epoch."""
        self._take_over_order: tuple[LeaderRecord, Callable[[bool], None]] | None = None
        self._stamp = self._waited_on = Stamp()
        self._loss = LossTracker(member_id)
        self._reads: list[ReadDone] = []
        self._target_index = Index(0)
        self._must_verify = False
        self._backoff = Backoff()
        self._cycle_began = 0.0
        self._weight = self._weight_max = 0

    # -- any thread

    def start(
        self,
        machine: StateMachine,
        last_term: Term,
        begun: Callable[[str], None],
        over: Callable[[], None],
    ) -> None:
        """Start the thread, which calls `begun` with an error text or "", and `over` at its end."""
        position = EntryPosition(machine.applied_index(), last_term)
        self._replay = EntryReplay(
            machine,
            self._directory,
            position,
            self._options.unapplied_bytes_max,
            on_entries=self._observer.applying,
            on_snapshot=self._observer.skipping,
            hooks=self._hooks,
        )
        thread = threading.Thread(target=self._run, args=(begun, over), name="pglog", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:  # the system has no more threads
            begun(str(error))
            over()

    @property
    def writes(self) -> bool:
        """Does this front end lead, and does the database accept its writes?"""
        return self._role.state is RoleState.WRITING

    @property
    def lags(self) -> bool:
        """Are there so many unapplied entries that the log accepts nothing more?"""
        return self._replay.lags

    @property
    def handed_index(self) -> Index:
        """The last entry that the state machine was given."""
        return self._replay.position.index

    def offer(self, news: Callable[[], None]) -> None:
        """Queue what the next heartbeat would find too, unless it would pile up unread."""
        if self.mailbox.empty or self.works():
            self.mailbox.put(news)

    def works(self) -> bool:
        """False while the thread hangs for a reason other than the database.

        Also false if it leads and gets no connection: another front end may have one, and lead.
        """
        session, began = self.connection.session, self._cycle_began
        if session is None and self.leadership[0] == self._member_id:
            began = self._backoff.failing_since or began
        waits = not began or (session is not None and session.busy_since > 0)
        return waits or time.monotonic() - began < self._options.dead_seconds / 2

    # -- actions for the mailbox

    def ask_read(self, done: ReadDone) -> None:
        """Call `done` with an index confirmed by a later commit; with None if another leads."""
        self._reads.append(done)

    def receive(self, committed: CommittedEntries) -> None:
        """Apply committed batches from the writer."""
        seen = self._database.timelines
        seen.see(committed.timeline)
        if seen.is_superseded(committed.timeline):
            return
        if committed.epoch < self.leadership[1] or self._role.leads:
            return
        if committed.epoch > self.leadership[1]:
            self._follow_epoch(committed.writer, committed.epoch)
        replay = self._replay
        if committed.before == replay.position and not replay.lags:
            self._verified()
            with suppress(DamagedBatch):  # the entries are read from the database then
                for batch in committed.batches:
                    replay.hand_over(batch)
        self._target_index = max(self._target_index, Index(committed.commit_index))
        self.commit_index = max(self.commit_index, replay.position.index)

    def observe_leader(self, record: LeaderRecord, commit_index: int) -> None:
        """Follow another writer, of which the database has `record` and a confirmed index."""
        if record.epoch > self.leadership[1] and record.writer != self._member_id:
            self._must_read_leader = self._must_read_leader or self._role.leads
            if not self._role.leads:
                self._follow_epoch(record.writer, record.epoch)
        if record.epoch == self.leadership[1] and not self._role.leads:
            self._target_index = max(self._target_index, Index(commit_index))

    def confirmed(self, position: EntryPosition) -> None:
        """Read the entries up to a confirmed position that the writer has not sent."""
        if not self._role.leads and position.term == self.leadership[1]:
            self._target_index = max(self._target_index, position.index)

    def verify_again(self) -> None:
        """Recheck that the log has the last entry applied here, since it seems to end earlier."""
        if not self._role.leads:
            self._must_verify, self.verified_epoch = True, 0

    def order_take_over(self, seen: LeaderRecord, done: Callable[[bool], None]) -> None:
        """Take over from `seen`, unless it has changed; `done` gets whether this one leads."""
        if self._take_over_order is not None:
            self._take_over_order[1](self._role.leads)
        self._take_over_order = seen, done

    def begin_hand_over(self, done: Callable[[LeaderRecord | None], None]) -> None:
        """Stop writing; `done` gets the leader record that another front end may take over from."""
        self._role.note(RoleEvent.HAND_OVER_BEGAN)
        done(self._role.record)

    def end_hand_over(self) -> None:
        """The transfer has ended; the leader record in the database shows who leads."""
        self._role.note(RoleEvent.HAND_OVER_ENDED)
        self._must_read_leader = True

    def require_new_epoch(self) -> None:
        """Begin a new epoch if this front end leads, since the database was unavailable."""
        self._must_read_leader = self._must_read_leader or self._role.leads

    def snapshot_made(self, first_index: Index, file_bytes: int) -> None:
        """A snapshot with a file of `file_bytes` is complete; the log begins at `first_index`."""
        self.first_index = first_index
        self._weight_max = max(self._options.snapshot_weight_min, file_bytes)
        self._weight = 0

    def close(self) -> None:
        """Write the waiting commands and end."""
        self.mailbox.closed = True

    # -- the thread

    def _run(self, begun: Callable[[str], None], over: Callable[[], None]) -> None:
        try:
            try:
                self._begin()
            except (LogError, DatabaseError) as error:
                begun(str(error))
                return
            self.running = True
            begun("")
            with suppress(SnapshotCancelled):  # the node is stopping
                self._serve()
        except Exception as error:
            self.running = False
            self._role.step_down()
            fatal = UnexpectedLogError.of("the log stopped unexpectedly", error)
            self._node_hooks.on_fatal(fatal)
            begun(str(fatal))  # matters only to a start that still waits
        finally:
            self.running = False
            self._role.step_down()
            self._fail_reads()
            self.connection.close()
            over()

    def _begin(self) -> None:
        """Reconcile the state machine with the log, or start the log from the state machine.

        Entries after the state machine's last one are not replayed: only the writer can tell
        whether they are confirmed.
        """
        deadline = time.monotonic() + self._options.connect_seconds
        while True:
            try:
                self._begin_with(self._connected())
                break
            except DatabaseError:
                self.connection.close()
                if time.monotonic() > deadline:
                    raise
                time.sleep(PAUSE_SECONDS)
        self.commit_index = self._replay.position.index
        self._loss.is_owed = self._loss.is_owed or self._hooks.has_unannounced_loss()

    def _begin_with(self, session: PostgresSession) -> None:
        replay = self._replay
        while read_record(session).epoch == 0:  # a failover may lose pieces of the snapshot
            if replay.start_log(session):
                return
        self.first_index = snapshots.log_begins(session)
        if replay.position.index <= self.first_index:
            # The store may hold only the first state of another log.
            self._load_newest_snapshot(session)
            return
        try:
            replay.catch_up(session, replay.position.index)
        except EntryMissing:
            self._load_newest_snapshot(session)

    def _serve(self) -> None:
        while True:
            self.mailbox.wait(self._sleep_seconds())
            self._cycle_began = time.monotonic()
            self._proposals.receive_input()
            closing = self.mailbox.closed
            if closing or not self._backoff.pause_left(self._cycle_began):
                self._try_cycle()
            self._cycle_began = 0.0
            if closing and (
                not self._proposals or not self._role.leads or self._backoff.failing_since
            ):
                return

    def _sleep_seconds(self) -> float:
        if rest_seconds := self._backoff.pause_left(time.monotonic()):
            return rest_seconds
        if self._must_read_leader or self._take_over_order is not None:
            return 0.0
        if self._role.state is RoleState.HANDING_OVER:
            return SLEEP_SECONDS_MAX
        if self._role.leads:
            waits = self._proposals or self._reads or self._role.state is RoleState.REFUSED
            return 0.0 if waits else SLEEP_SECONDS_MAX
        behind = self._must_verify or self._replay.position.index < self._target_index
        return SLEEP_SECONDS_MAX if not behind else LAG_SECONDS if self._replay.lags else 0.0

    def _try_cycle(self) -> None:
        was_connected = self.connection.session is not None
        try:
            self._cycle(self._connected())
        except DatabaseError as error:
            if isinstance(error, ConnectionLost) or is_read_only(error):
                self.connection.close()
                self._step_down()
                if was_connected:
                    return  # it may have closed long ago; a new connection shows the problem
            self._pause(str(error))
            return
        if self._backoff.failing_since:
            self._backoff.succeed()
            self._observer.database("")

    def _connected(self) -> PostgresSession:
        """Return the connection. Replacing one that was closed while idle needs no new epoch.

        Each epoch extends all leases, so they would never expire with an idle timeout.
        """
        session = self.connection.get()
        if session.stamp != self._stamp:
            self._stamp, self._must_read_leader = session.stamp, True
            self.verify_again()
        return session

    def _pause(self, failure: str) -> None:
        now = time.monotonic()
        self._backoff.fail(now)
        self._role.note(RoleEvent.DATABASE_FAILED)
        self._observer.database(failure)
        if now - self._backoff.failing_since > self._options.hold_seconds:
            self._proposals.take_all()  # their clients have timed out

    def _cycle(self, session: PostgresSession) -> None:
        if self._must_read_leader:
            renews = self._role.leads
            self._read_leader(session)
            if renews and self._role.leads:
                time.sleep(RESEND_SECONDS)
                return
        if self._take_over_order is not None:
            (seen, done), self._take_over_order = self._take_over_order, None
            try:
                if not self._role.leads:
                    self._take_over(session, seen)
            finally:
                done(self._role.leads)
        if self._role.record is None:
            self._follow(session)
        elif self._role.state is not RoleState.HANDING_OVER:
            self._write(session, self._role.record)

    # -- writing

    def _write(self, session: PostgresSession, record: LeaderRecord) -> None:
        """Commit the waiting commands with one statement, and answer the waiting reads."""
        self._role.note(RoleEvent.READY_TO_WRITE)
        before, began, done = self._replay.position, time.monotonic(), False
        batch = self._proposals.next_batch(before.index + 1, record.epoch)
        if batch is None and self._role.state is RoleState.REFUSED:
            batch = EntryBatch.of(before.index + 1, record.epoch, [b""])
        reads, self._reads = self._reads, []
        if batch is None and not reads:
            return
        try:
            if batch is not None:
                done = append(session, record, batch)
            else:
                done = confirm(session, record, before.index)
        except DatabaseError as error:
            self._reads = reads
            if not isinstance(error, ConnectionLost):
                self._proposals.discard_batch()
                self._role.note(RoleEvent.WRITE_REFUSED)
            raise
        if not done or session.warning:
            self._reads = reads
            if not done:
                self._proposals.discard_batch()
            self._step_down()
            return
        seconds = time.monotonic() - began
        self._role.note(RoleEvent.WRITE_COMMITTED)
        if batch is not None:
            self._proposals.written()
            self._committed(record, batch)
            self._add_weight(batch)
        for answer in reads:
            answer(self.commit_index)
        self._node_hooks.on_fsync(seconds)
        if seconds > self._options.slow_commit_seconds:
            self._node_hooks.on_slow_fsync(seconds)
        self._must_read_leader = seconds > RENEW_SECONDS

    def _committed(self, record: LeaderRecord, batch: EntryBatch) -> None:
        before = self._replay.position
        self.commit_index = batch.last
        timeline = self._stamp.timeline
        self._observer.committed(
            CommittedEntries(record.epoch, self._member_id, batch.last, before, (batch,), timeline)
        )
        self._replay.hand_over(batch)

    def _add_weight(self, batch: EntryBatch) -> None:
        entries = batch.last - batch.first + 1
        self._weight += len(batch.body) + entries * self._options.entry_weight
        if self._weight > self._weight_max:
            self._observer.snapshot_due()

    # -- taking over

    def _read_leader(self, session: PostgresSession) -> None:
        """Read the leader record. If it names this front end, take over again.

        A new epoch is needed because the outcome of its last commit may be unknown.
        """
        record = read_record(session)
        if record.writer == self._member_id:
            self._take_over(session, record)
            return
        self._step_down()
        self._must_read_leader = False
        if record.epoch > self.leadership[1] and record.writer:
            self._follow_epoch(record.writer, record.epoch)
            self._target_index = max(self._target_index, self._replay.position.index)

    def _step_down(self) -> None:
        self._role.step_down()
        self._must_read_leader = True

    def _take_over(self, session: PostgresSession, seen: LeaderRecord) -> None:
        """Begin an epoch, unless another front end was faster, and commit its first entry."""
        self._step_down()
        if self._loss.outlived_failover(seen, session.stamp, self.leadership):
            # Another front end may know of lost entries. It takes over at its next heartbeat.
            self._wait_for_objections(session)
        known = max(self.leadership[1], self._replay.position.term)
        record = take_over(session, seen, known, self._member_id)
        if record is None:
            return
        # This commit confirms every earlier one, so all entries in the log are committed.
        self._loss.examine(seen, session.stamp, self.leadership)
        self._catch_up_with_log(session)
        self._proposals.resolve_unknown(session)
        announces = self._owes_announcement() or self._loss.is_suspected
        if announces:
            self._replay.wait_applied()
        command = self._hooks.lost_history_command() if announces else b""
        batch = EntryBatch.of(self._replay.position.index + 1, record.epoch, [command])
        if not append(session, record, batch) or session.warning:
            return
        if announces:
            self._loss.announced()
            self._observer.history_lost(
                "PostgreSQL was restored or failed over, and may have lost the latest acknowledged"
                " writes: the revision was bumped, and watches must restart"
            )
        if (record := restamp(session, record)) is None:
            return
        self._must_read_leader = False
        self._role.lead(record)
        self._set_leadership(self._member_id, record.epoch)
        self._committed(record, batch)
        self._verified()  # waiting reads take `commit_index`, which must cover an announcement
        self._find_weight(session)

    def _wait_for_objections(self, session: PostgresSession) -> None:
        """Wait once for each database: an idle timeout may close the connection meanwhile."""
        if self._waited_on != session.stamp:
            time.sleep(2 * self._options.beat_seconds)
            self._waited_on = session.stamp

    def _catch_up_with_log(self, session: PostgresSession) -> None:
        """Apply all entries of the log."""
        while True:
            try:
                if self._replay.catch_up(session, end(session).index):
                    self.commit_index = self._replay.position.index
                    return
                time.sleep(LAG_SECONDS)
            except EntryMissing:
                self._load_newest_snapshot(session)

    def _load_newest_snapshot(self, session: PostgresSession) -> None:
        was_ahead = is_ahead(session, self._replay.position)
        if was_ahead:
            self.verify_again()
        self._replay.load_newest_snapshot(session, was_ahead=was_ahead)
        if was_ahead or self._hooks.has_unannounced_loss():
            self._loss.is_owed, self._target_index = True, Index(0)
            self.verify_again()
        if was_ahead:
            self._observer.history_lost(
                "the log in PostgreSQL is missing the last entry that this front end applied: its"
                " cache is replaced with the latest snapshot"
            )
        self.commit_index = self._replay.position.index

    def _owes_announcement(self) -> bool:
        """Is a loss still unannounced? The state machine must have all earlier epochs' entries."""
        if self._loss.is_owed:
            self._replay.wait_applied()
            self._loss.is_owed = self._hooks.has_unannounced_loss()
        return self._loss.is_owed

    def _find_weight(self, session: PostgresSession) -> None:
        newest, *older = snapshots.complete_snapshots(session)
        self.snapshot_made((older or [newest])[0].meta.index, newest.bytes)
        self._weight = weight(session, newest.meta.index, self._options.entry_weight)

    # -- following

    def _follow(self, session: PostgresSession) -> None:
        """Read the entries that the writer did not send, and give commands to the writer."""
        replay = self._replay
        if self._must_verify or replay.position.index < self._target_index:
            try:
                if replay.catch_up(session, max(self._target_index, replay.position.index)):
                    self._verified()
            except EntryMissing:
                self._load_newest_snapshot(session)
            self.commit_index = replay.position.index
        self._fail_reads()
        if self._loss.is_owed and replay.position.term == self.leadership[1]:
            if self._owes_announcement():
                self._take_over(session, read_record(session))
                return
            self._must_verify = True
        if self.leadership[0] not in (0, self._member_id):
            self._proposals.resolve_unknown(session)
            if self._proposals:
                self._observer.give_back(self._proposals.take_all())

    def _follow_epoch(self, writer: int, epoch: int) -> None:
        """Follow another leader. Whether its log has all entries applied here must be verified."""
        self._target_index, self._must_verify = Index(0), True
        self._loss.is_suspected = False
        self._set_leadership(writer, epoch)

    def _set_leadership(self, leader: int, epoch: int) -> None:
        self.leadership = leader, epoch
        self._node_hooks.on_leader(leader, epoch)
        self._observer.leader_changed()

    def _verified(self) -> None:
        self._must_verify = False
        if not self._loss.is_owed and self.verified_epoch != self.leadership[1]:
            self.verified_epoch = self.leadership[1]
            self._observer.leader_changed()

    def _fail_reads(self) -> None:
        reads, self._reads = self._reads, []
        for answer in reads:
            answer(None)
