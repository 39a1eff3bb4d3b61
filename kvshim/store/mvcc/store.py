"""The store: snapshots for readers, and one batch of writes at a time.

A snapshot of another member may replace the database while the server runs. New reads then use the
new one, reads under way end on the old one, and the last of them releases it.

`revision`, `compact_revision` and `applied_index` change only at the end of the batch that made
them, and any thread may read them: a read that begins afterwards sees at least that state. In a
running node only `ApplyMachine` calls `write`, possibly on the event loop; it calls `run_upkeep`
and `replace` on the apply thread.
"""

import threading
from binascii import crc32
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Final

from kvshim.base.errors import (
    CorruptStore,
    DamagedRow,
    FutureRevision,
    RevisionCompacted,
    ScanCancelled,
    StorageError,
)
from kvshim.base.threads import start_thread
from kvshim.base.types import LeaseID, Revision
from kvshim.store.backend import schema
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.hooks import NO_HOOKS, StoreHooks
from kvshim.store.backend.session import Row, Session
from kvshim.store.backend.vacuum import Vacuum
from kvshim.store.backend.version_ids import REVISION_MAX
from kvshim.store.mvcc import auth_switch
from kvshim.store.mvcc.batch_session import BatchSession
from kvshim.store.mvcc.compaction import Compaction, CompactionStats
from kvshim.store.mvcc.generation import Generation
from kvshim.store.mvcc.hashing import CompactionHashes
from kvshim.store.mvcc.records import KeyValueHash, LeaseRecord
from kvshim.store.mvcc.retained_revisions import RetainedRevisions
from kvshim.store.mvcc.txn import BatchChanges, WriteTxn
from kvshim.store.mvcc.view import U32, U64, ReadView

__all__ = ["Snapshot", "Store", "WriteBatch", "WriteTxn"]


REVISIONS_SKIPPED: Final = 1_000_000_000
"""More revisions than a restored store can lack, by etcd's manual. `revision_jump` skips at least
this many when it cannot go by the clock.
"""

CHANGE_BYTES: Final = 128
"""Replaying an entry or a deletion counts as much as this many bytes of data."""


def _never(_error: DamagedRow) -> bool:
    return False


class Store:
    """The multi-version store on the current kv.db."""

    def __init__(self, backend: Backend) -> None:
        """Raises `StorageError` when the database cannot be read."""
        self._hooks = NO_HOOKS
        self._scans_cancelled = False
        self.retained_revisions = RetainedRevisions(self._upkeep_due)
        self.vacuum = Vacuum(self._upkeep_due)
        self._lock = threading.Lock()
        self._retirements: list[threading.Thread] = []
        self.compactions = CompactionStats()
        self.lost_revision = 0
        """The highest revision of a front end's cache that the log in PostgreSQL has lost."""
        self.small_tables_index = 0
        """No later entry has changed what `hashing.hash_small_tables` reads. It rises before any
        read can see a change."""
        self._switch_to(backend)

    def set_hooks(self, hooks: StoreHooks) -> None:
        """Report to these hooks, also after `replace`. A node calls this once, before it serves.

        They cannot be an argument of the constructor: their receivers are built on the open store.
        """
        self._hooks = hooks
        self.backend.set_hooks(hooks)

    def _upkeep_due(self) -> None:
        self._hooks.on_upkeep_due()

    def _switch_to(self, backend: Backend) -> None:
        """Use another database. Retained revisions stay valid, since the history is the same."""
        state = backend.writer.one(schema.READ_STATE)
        assert state is not None
        backend.start(state[2], self.retained_revisions.expire)
        hashes = CompactionHashes()
        self._compaction = Compaction(
            backend, self.retained_revisions, hashes, self.compactions, finished=state[4]
        )
        self.small_tables_index = int(state[2])
        with self._lock:
            self._generation = Generation(backend, hashes)
        # Set last: a thread that sees these numbers reads from the new database.
        self.compact_revision = Revision(state[1])
        self.revision = Revision(state[0])
        self.applied_term = int(state[3])
        self.applied_index = int(state[2])

    def replace(self, backend: Backend) -> None:
        """Continue with another database, a later state of the same history.

        Runs between two batches. The old database is closed and removed after its last read.
        Raises `OSError` if no thread can start, and may then be repeated.
        """
        old = self._generation
        old.backend.set_hooks(NO_HOOKS)
        backend.set_hooks(self._hooks)
        self._switch_to(backend)
        if pinned_seconds := old.backend.pinned_seconds():
            self._hooks.on_wal_released(pinned_seconds)
        self._retirements = [thread for thread in self._retirements if thread.is_alive()]
        try:
            self._retirements.append(start_thread(old.retire, "retire"))
        except OSError:
            old.retire()  # the next batch waits for the reads under way

    def close(self) -> None:
        """Close the database, after all reads have ended."""
        for thread in self._retirements:
            thread.join()
        self.backend.close()

    def compaction_hashes(self) -> list[KeyValueHash]:
        """The hashes of the newest compactions, oldest first."""
        return self._generation.hashes.all()

    def enter(self) -> Generation:
        """The current database, kept open until `Generation.leave`."""
        with self._lock:
            self._generation.enter()
            return self._generation

    @property
    def backend(self) -> Backend:
        """The current database, for immediate use only."""
        return self._generation.backend

    def copy[T](self, path: Path, inside: Callable[[ReadView], T]) -> tuple[int, int, T]:
        """Write the store as of one moment to a new file. Any thread. Raises `StorageError`.

        Returns the applied index and term in it, and what `inside` reads from it.
        """

        def read(session: Session) -> tuple[int, int, T]:
            return read_store_state(session, inside)

        generation = self.enter()
        try:
            return generation.backend.copy(path, read, self.raise_if_cancelled)
        except CorruptStore as error:
            self.report_failure(generation, error)
            raise
        finally:
            generation.leave()

    @contextmanager
    def long_read(self) -> Iterator[Session]:
        """`Backend.long_read`, after a COMMIT of all batches."""
        generation = self.enter()
        try:
            generation.backend.commit_pending()
            with generation.backend.long_read() as session:
                yield session
        finally:
            generation.leave()

    def cancel_scans(self) -> None:
        """Make hashes, checks and copies of the whole store fail soon, from now on. Any thread."""
        self._scans_cancelled = True

    def raise_if_cancelled(self) -> None:
        """Raise `ScanCancelled` after `cancel_scans`. A long job calls this between its steps."""
        if self._scans_cancelled:
            raise ScanCancelled("this member is stopping")

    def report_failure(self, generation: Generation | None, error: BaseException) -> None:
        """Report a read's error if it shows damage, unless that database has been replaced."""
        if isinstance(error, CorruptStore) and generation is self._generation:
            self._hooks.on_corrupt(error)

    @property
    def open_reads(self) -> int:
        """Reads under way, plus one for the store itself. Any thread."""
        return self._generation.users

    @property
    def physically_compacted(self) -> Revision:
        """The last compaction whose dead versions are all removed."""
        return self._compaction.finished

    def durable_index(self) -> int:
        """The applied index that survives a power cut; any thread."""
        return self.backend.durable_index()

    def read(self) -> Snapshot:
        """A context manager that gives a `ReadView`; waits while all readers are in use."""
        return Snapshot(self)

    def read_short(self) -> ShortSnapshot:
        """The same for reads of microseconds on the event loop, without waiting for a pooled
        connection.
        """
        return ShortSnapshot(self)

    def read_committed(self) -> Snapshot:
        """Like `read`, but causes no COMMIT: it lacks the open transaction."""
        return Snapshot(self, commits=False)

    def read_meta(self) -> ShortSnapshot:
        """Like `read_short`, but causes no COMMIT: only `meta` and the version are up to date."""
        return ShortSnapshot(self, commits=False)

    def is_before_loss(self, compact_revision: int) -> bool:
        """Does a state with this compact revision precede the entry that announces a loss?"""
        return self.lost_revision > 0 and compact_revision <= self.lost_revision

    def count_keys(self) -> int:
        """The number of live keys. Not for the event loop."""
        generation = self._generation
        if (known := generation.keys.known()) is not None:
            return known
        with self.read() as view:
            return generation.keys.count(view)

    def bytes_in_use(self) -> int:
        """That of the present backend, as a compiled callable: the quota asks at each write."""
        return self.backend.bytes_in_use

    def has_few_keys(self, leases: list[LeaseID], keys_max: int) -> bool:
        """Are at most `keys_max` keys attached to these leases? For the thread that applies."""
        with self.read_once() as view:
            return sum([len(view.lease_keys(lease, keys_max + 1)) for lease in leases]) <= keys_max

    def read_once(self) -> SingleRead:
        """Like `read_short`, but may save a COMMIT. Batches and other reads wait for its end."""
        return SingleRead(self)

    def write(
        self, *, stays_open: bool = False, may_withhold: Callable[[DamagedRow], bool] = _never
    ) -> WriteBatch:
        """A context manager for a batch. At its end all reads see the changes. One at a time.

        With `stays_open` the batch is short, and may share its transaction with other short ones.
        For `may_withhold`, see `ApplyHooks`.
        """
        return WriteBatch(self, may_withhold, stays_open=stays_open)

    @property
    def has_pending(self) -> bool:
        """True if a batch has left something uncommitted. Any thread."""
        return self.backend.has_pending

    def commit_pending(self) -> None:
        """Commit what batches have left open, as reads do by themselves.

        Any thread. Raises `StorageError`.
        """
        generation = self.enter()
        try:
            generation.backend.commit_pending()
        finally:
            generation.leave()

    def release_memory(self) -> None:
        """Shrink the caches of the database. Event loop."""
        generation = self.enter()
        try:
            generation.backend.release_memory()
        finally:
            generation.leave()

    def commit_seconds(self) -> list[float]:
        """The duration of each COMMIT since the previous call. For the thread that applies."""
        return self.backend.commit_seconds()

    @property
    def may_write_now(self) -> bool:
        """True if a batch would begin without waiting for a checkpoint or COMMIT. Any thread."""
        return self.backend.may_write_now

    def compactions_committed(self, compactions: list[tuple[Revision, Revision]]) -> None:
        """Record logical compactions, each with the previous one.

        The batch that made them calls this.
        """
        if compactions and self.backend.options.is_durable:  # a scratch store needs no hashes
            self._compaction.newest = compactions[-1]

    def run_upkeep(self) -> bool:
        """Spend a few milliseconds on upkeep. True if more is waiting. Apply thread."""
        has_more = self._compaction.run_slice(self.revision, self.compact_revision, self._hooks)
        return has_more or self.vacuum.run_slice(self.backend)


class Snapshot:
    """One read transaction on a pooled connection."""

    __slots__ = ("_commits", "_generation", "_session", "_store", "_ticket")

    def __init__(self, store: Store, *, commits: bool = True) -> None:
        self._store = store
        self._commits = commits
        self._generation: Generation | None = None
        self._session: Session | None = None
        self._ticket = 0

    def __enter__(self) -> ReadView:
        generation = self._generation = self._store.enter()
        try:
            session, self._ticket = self._begin(generation.backend)
        except BaseException:
            generation.leave()
            raise
        self._session = session
        try:
            # The first statement takes the snapshot, so all later ones agree with this row.
            state = session.one(schema.READ_STATE)
            assert state is not None
        except BaseException as error:
            self.__exit__(type(error), error, None)  # an unreadable file fails the COMMIT too
            raise
        return ReadView(
            session,
            state[0],
            state[1],
            generation.counts,
            walked_id=state[6],
            known_hash=generation.hashes.get,
            prefetch=None if isinstance(self, ShortSnapshot) else generation.backend.value_prefetch,
        )

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        try:
            self._finish()
        finally:
            if error is not None:
                self._store.report_failure(self._generation, error)

    def _finish(self) -> None:
        assert self._session is not None
        assert self._generation is not None
        try:
            self._end(self._generation.backend, self._session, self._ticket)
        finally:
            self._generation.leave()

    def _begin(self, backend: Backend) -> tuple[Session, int]:
        if self._commits:
            backend.before_read()
        return backend.begin_read()

    def _end(self, backend: Backend, session: Session, ticket: int) -> None:
        backend.end_read(session, ticket)


class ShortSnapshot(Snapshot):
    """One read transaction on the connection kept for short reads."""

    __slots__ = ()

    def _begin(self, backend: Backend) -> tuple[Session, int]:
        if self._commits:
            backend.before_read()
        return backend.begin_short_read(), 0

    def _end(self, backend: Backend, session: Session, ticket: int) -> None:
        backend.end_short_read(session)


class SingleRead(ShortSnapshot):
    """A short read inside the writer's open transaction, or like any other if that is in use."""

    __slots__ = ("_has_failed", "_is_borrowed")

    def __init__(self, store: Store) -> None:
        super().__init__(store)
        self._is_borrowed = False
        self._has_failed = False

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._has_failed = isinstance(error, StorageError)
        super().__exit__(kind, error, traceback)

    def _begin(self, backend: Backend) -> tuple[Session, int]:
        session = backend.borrow_writer()
        self._is_borrowed = session is not None
        return super()._begin(backend) if session is None else (session, 0)

    def _end(self, backend: Backend, session: Session, ticket: int) -> None:
        if self._is_borrowed:
            backend.return_writer(has_failed=self._has_failed)
        else:
            super()._end(backend, session, ticket)


class WriteBatch(BatchChanges):
    """A transaction of many commands. Leaving its `with` block ends it, or rolls it back."""

    __slots__ = (
        "_applied_index",
        "_applied_term",
        "_changes_small_tables",
        "_compactions",
        "_log_bytes",
        "_stays_open",
        "_store",
    )

    def __init__(
        self, store: Store, may_withhold: Callable[[DamagedRow], bool], *, stays_open: bool
    ) -> None:
        keys = BatchSession(store.backend.writer, may_withhold)
        super().__init__(keys, store.revision, store.compact_revision)
        self._store = store
        self._stays_open = stays_open
        self._applied_index = store.applied_index
        self._applied_term = store.applied_term
        self._compactions: list[tuple[Revision, Revision]] = []
        self._changes_small_tables = False
        self._log_bytes = 0

    def __enter__(self) -> WriteBatch:
        self._store.backend.begin_write(stays_open=self._stays_open)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is None:
            self._commit()
        else:
            self._store.backend.rollback()

    def _commit(self) -> None:
        store = self._store
        try:
            self.keys.write()
        except BaseException:
            store.backend.rollback()
            raise
        if self._changes_small_tables or self._compactions:
            store.small_tables_index = self._applied_index
        store.backend.commit(
            self.revision, self.compact_revision, self._applied_index, self._applied_term
        )
        changes = max(0, self._applied_index - store.applied_index) + self.deletions
        data_bytes = max(self._log_bytes, self.put_bytes)
        store.backend.checkpointer.applied(data_bytes + changes * CHANGE_BYTES)
        store._generation.keys.add(self.revision, self.creations - self.deletions)
        store.applied_index = self._applied_index
        store.applied_term = self._applied_term
        store.compact_revision = self.compact_revision
        store.revision = self.revision
        store.compactions_committed(self._compactions)

    def begin(self) -> WriteTxn:
        """Begin the changes of one command."""
        return WriteTxn(self)

    def compact(self, revision: int) -> None:
        """Hide what was replaced up to a revision, at once for every reader.

        Raises `RevisionCompacted` or `FutureRevision`, as etcd does; Compact(0) succeeds once.
        """
        if revision <= self.compact_revision:
            raise RevisionCompacted
        if revision > self.revision:
            raise FutureRevision
        self._compactions.append((self.compact_revision, Revision(revision)))
        self.compact_revision = Revision(revision)

    def skip(self, revisions: int) -> None:
        """Skip `revisions` revisions, and mark all earlier ones as compacted.

        For a store that may have lost its newest changes: no revision is given out twice, and a
        client that watches from an earlier one learns that it is compacted, and relists. Raises
        `StorageError`.
        """
        revision = Revision(self.revision + revisions)
        if revision > REVISION_MAX:
            raise StorageError(
                f"cannot raise the revision above {self.revision}: it would exceed the maximum"
            )
        self.advance(revision)
        self.compact(revision)

    def set_applied(self, index: int, term: int, log_bytes: int = 0) -> None:
        """Set the log entry that this batch ends with, and the size of all its entries."""
        self._log_bytes = log_bytes
        self._applied_index = index
        self._applied_term = term

    def lease_put(self, lease: LeaseRecord) -> None:
        """Create or change a lease."""
        self._change_small_table(schema.PUT_LEASE, (lease.id, lease.ttl, lease.remaining_ttl))
        self.written.extend((lease.id & U32, lease.ttl & U32, lease.remaining_ttl & U32))

    def lease_delete(self, lease: LeaseID) -> None:
        """Remove a lease. The caller deletes its keys."""
        self._change_small_table(schema.DELETE_LEASE, (lease,))
        self.written.append(lease & U32)

    def alarm_put(self, member: int, kind: int) -> None:
        """Raise an alarm."""
        self._change_small_table(schema.PUT_ALARM, (_signed(member), kind))
        self.written.extend((member & U32, kind & U32))

    def alarm_delete(self, member: int, kind: int) -> None:
        """Clear an alarm."""
        self._change_small_table(schema.DELETE_ALARM, (_signed(member), kind))
        self.written.extend((member & U32, kind & U32))

    def raise_format_version(self, version: int) -> None:
        """Raise the store's cluster version: older binaries refuse the store from then on."""
        self._change_meta(schema.write_format_version(version), ())
        self.written.append(version)

    def auth_put(self, enabled: int, revision: int) -> None:
        """Set whether authentication is on, and its revision.

        Call it before the users and roles of a command.
        """
        if self._session.one(schema.HAS_AUTH) is None:
            for statement in schema.CREATE_AUTH:
                self._session.run(statement)
        self._change_small_table(schema.PUT_AUTH, (enabled, revision))
        self.written.extend((enabled, revision & U32))
        self.auth_record(enabled, revision)

    def auth_record(self, enabled: int, revision: int) -> None:
        """Make the second record of `auth_switch` agree. Members do not compare it."""
        record = auth_switch.record_of(revision) if enabled else None
        if record == self.meta(auth_switch.META_NAME):
            return
        if record is None:
            self._change_meta(schema.DELETE_META, (auth_switch.META_NAME,))
        else:
            self.meta_put(auth_switch.META_NAME, record)

    def auth_user_put(self, name: str, user: bytes | None) -> None:
        """Store an encoded user, or remove it with None."""
        self._auth_row(schema.PUT_USER, schema.DELETE_USER, name, user)

    def auth_role_put(self, name: str, role: bytes | None) -> None:
        """Store an encoded role, or remove it with None."""
        self._auth_row(schema.PUT_ROLE, schema.DELETE_ROLE, name, role)

    def _auth_row(self, put: str, delete: str, name: str, value: bytes | None) -> None:
        key = name.encode()
        if value is None:
            self._change_small_table(delete, (key,))
        else:
            self._change_small_table(put, (key, value))
        self.written.extend((crc32(key), crc32(value or b"")))

    def _change_small_table(self, statement: str, parameters: Row) -> None:
        self._changes_small_tables = True
        self._session.run(statement, parameters)

    def meta_put(self, name: str, value: bytes) -> None:
        """Store a named value of the node's own."""
        self._change_meta(schema.PUT_META, (name, value))

    def meta_clear(self) -> None:
        """Remove the named values that describe the node's cluster."""
        self._change_meta(schema.CLEAR_OTHER_META, (auth_switch.META_NAME,))

    def _change_meta(self, statement: str, parameters: Row) -> None:
        self._store.backend.writer.end_sharing()  # for `Store.read_meta`
        self._session.run(statement, parameters)


def read_store_state[T](session: Session, inside: Callable[[ReadView], T]) -> tuple[int, int, T]:
    """The applied index and term of a database that is read in one transaction, and what `inside`
    reads.
    """
    state = session.one(schema.READ_STATE)
    assert state is not None
    view = ReadView(session, state[0], state[1], None)
    return state[2], state[3], inside(view)


def _signed(number: int) -> int:
    """A uint64 as SQLite can hold it."""
    return number - U64 if number >= U64 >> 1 else number
