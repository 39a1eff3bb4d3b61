"""A member's files, opened: the log, the store, and `member.json`."""

import errno
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kvshim.base.errors import StartupError, StorageError, os_errors_as
from kvshim.base.files import sync
from kvshim.cluster.membership.identity import FIRST_INDEX, FIRST_TERM
from kvshim.config.feature_gates import COMPACT_HASH_CHECK
from kvshim.config.model import Config
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, gather
from kvshim.recovery.directory.recovery_plan import forget_plan
from kvshim.recovery.directory.start_check import DataDirContents, check_start, refuse_damaged_log
from kvshim.recovery.repairs.log_damage import (
    begin_log_repair,
    drop_damaged_entries,
    restart_old_log,
)
from kvshim.recovery.repairs.unused_stores import keep_unused_stores
from kvshim.store.apply.generations import Generations
from kvshim.store.apply.members import (
    cluster_of,
    founding_of,
    members_of,
    store_cluster,
    store_founding,
    store_members,
    tie_breaker_of,
)
from kvshim.store.apply.versions import TIE_BREAKER_VERSION
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.datadir import DataDir, remove_other_generations
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.last_run import with_this_run
from kvshim.store.backend.member_file import Began, MemberNote, WaitNote, change_member
from kvshim.store.backend.own_files import PKI, REBUILD_DRAFT, remove_own
from kvshim.store.backend.repairs import Part, recorded_repairs
from kvshim.store.mvcc.store import Store
from kvshim.store.watch.stale_clients import RECONNECT_SECONDS
from raft.interface import Index, LogDamaged, LogError, Term
from raft.paths import exists
from raft.storage.database import LogOptions
from raft.storage.entry_file import EntryFile
from raft.storage.log_storage import LogStorage

READER_THREADS = 4
"""For ranges, watchers that catch up, and hashes. More threads than cores do not help."""


@dataclass(slots=True)
class Storage:
    """A member's log and store, and its records in `member.json`."""

    log: LogStorage
    store: Store
    generations: Generations
    data_dir: DataDir
    found: DataDirContents
    """What the directory held before the start."""
    log_damage: str
    """What was wrong with the log, if this start has dropped its damaged entries."""
    removed_stores: Sequence[Path] = ()
    """The superseded stores and interrupted snapshots that this start has deleted."""

    @classmethod
    def open(cls, data_dir: DataDir, config: Config) -> Storage:
        """Open the files. Raises `StartupError`; the data is then unchanged."""
        options = BackendOptions(
            wal_bytes_max=config.wal_bytes_max,
            commit_seconds=config.batch_interval_s,
            reader_connections=READER_THREADS,
            always_hashes=COMPACT_HASH_CHECK in config.feature_gates,
        )
        log_options = LogOptions(open_entries=partial(_open_own_entries, data_dir))
        return cls.open_files(data_dir, log_options, options, self_repair=config.self_repair)

    @classmethod
    def open_files(
        cls,
        data_dir: DataDir,
        log_options: LogOptions,
        store_options: BackendOptions,
        *,
        self_repair: bool = True,
    ) -> Storage:
        """As `open`. No data is changed before `check_start` has allowed the start."""
        facts = gather(data_dir, log_options, store_options)
        try:
            rollback = restart_old_log(
                facts, data_dir, log_options, store_options, self_repair=self_repair
            )
            if rollback:
                facts = gather(data_dir, log_options, store_options)
            facts, contents, log = _open_log(facts, data_dir, log_options, store_options)
        except LogDamaged as damage:
            refuse_damaged_log(damage.finding)
        except (LogError, StorageError) as error:
            raise StartupError(str(error)) from error
        try:
            data_dir.refuse_if_covered()
            never_ran = log.member_id != 0 and contents is DataDirContents.NOTHING
            if never_ran:
                _forget_cluster(data_dir, log)
            removed = remove_other_generations(data_dir, log.generation) if log.member_id else []
            with suppress(OSError):  # the next start tries again
                remove_own(data_dir.path, REBUILD_DRAFT)
            if facts.plan is not None:  # last: the plan identifies the store that it created
                forget_plan(data_dir.path)
            backend = Backend.open(data_dir.generation_path(log.generation), store_options)
            data_dir.refuse_if_covered()
            on_opened = partial(_record_generation, data_dir)
            generations = Generations(data_dir, log.generation, store_options, on_opened)
            damage_found = rollback or (facts.log.damage if facts.log is not None else "")
            storage = cls(
                log=log,
                store=Store(backend),
                generations=generations,
                data_dir=data_dir,
                found=contents,
                log_damage=damage_found,
                removed_stores=removed,
            )
        except BaseException:
            log.abandon()
            raise
        return storage

    # -- records in member.json

    def record_start(self) -> None:
        """Record that a member is running: if a WAL is missing at the next start, writes are lost.

        Called when both databases are open. Raises `StartupError`, `StorageError`.
        """
        log, store = self.log, self.store
        with store.read() as view:
            unnamed = store.applied_index > 0 and cluster_of(view) != log.cluster_id
        if unnamed:
            with store.write() as batch:
                store_cluster(batch, log.cluster_id)
        _sync_names(self.data_dir)

        def change(note: MemberNote) -> MemberNote:
            if not note.member_id:  # it may have waited beside its own cluster's backups
                note = replace(note, wait=WaitNote(), accepted=())
            return replace(
                with_this_run(note, self.data_dir.path),
                cluster_id=log.cluster_id,
                member_id=log.member_id,
                generation=log.generation,
                commit_index=int(log.hard_state.commit),
                began=self._began() if note.began is Began.UNKNOWN else note.began,
                lost_wal="",
                running=True,
            )

        self.data_dir.refuse_if_covered()
        change_member(self.data_dir.path, change)

    def record_peers(self, members: Sequence[Member]) -> None:
        """Record the other members' addresses and the ballots, for a start without them."""
        peers = {member.id: tuple(member.peer_urls) for member in members}
        peers.pop(self.log.member_id, None)
        with suppress(StartupError, StorageError):  # the next change or start tries again
            change_member(self.data_dir.path, lambda note: replace(note, peers=peers))
            with self.store.read_meta() as view:
                if view.format_version < TIE_BREAKER_VERSION:
                    return
                has_ballots = bool(tie_breaker_of(view).ballots)
            change_member(self.data_dir.path, lambda note: replace(note, has_ballots=has_ballots))

    def was_just_repaired(self) -> bool:
        """True if a repair of the store is unfinished, or began at this start or just before."""
        return any(
            not record.action or abs(time.time() - record.began_at) < RECONNECT_SECONDS
            for record in recorded_repairs(self.data_dir.path)
            if record.part is Part.STORE
        )

    def record_stop(self) -> None:
        """Record a clean stop, if both databases are closed and their WALs are empty."""
        files = (self.data_dir.raft_path, self.data_dir.generation_path(self.log.generation))
        if not all(exists(wal_of(file)) and not wal_of(file).stat().st_size for file in files):
            return
        commit_index = int(self.log.hard_state.commit)
        with suppress(StartupError, StorageError):  # the next start finds both WALs anyway
            change_member(
                self.data_dir.path,
                lambda note: replace(note, running=False, commit_index=commit_index),
            )

    def _began(self) -> Began:
        match self.found:
            case DataDirContents.IMPORTED:
                return Began.IMPORTED
            case DataDirContents.JOINED | DataDirContents.WAITING:
                return Began.JOINED
            case _ if self.store.applied_index == 0:
                return Began.JOINED
            case _ if self.store.applied_index == FIRST_INDEX and self.store.revision == 1:
                return Began.FOUNDED
            case _:
                return Began.UNKNOWN

    # -- bootstrap

    @property
    def backend(self) -> Backend:
        """The database in use; a snapshot replaces it."""
        return self.store.backend

    def members(self) -> list[Member]:
        """The members as of the last applied entry."""
        with self.store.read() as view:
            return members_of(view)

    def log_bytes_written(self) -> int:
        """Bytes written to the log since the start; any thread."""
        return self.log.written_bytes

    def founding_id(self) -> int | None:
        """The id of the bootstrap that the data descends from; None without data. Event loop."""
        if self.store.applied_index == 0:
            return None
        with self.store.read_meta() as view:
            return founding_of(view)

    def begin_cluster(
        self, cluster_id: int, member_id: int, members: Sequence[Member], founding_id: int = 0
    ) -> None:
        """Bootstrap a new cluster on fresh data, identically on each of its members.

        The log has no entry for the initial members. Both files begin after entry 1, which
        represents them, so later members get them with a snapshot. The store is durable before the
        log refers to it, so a crash between the two leaves data that is still fresh.
        """
        term = FIRST_TERM
        if self.found is DataDirContents.IMPORTED:
            # The flags give this cluster the id of the imported one, whose newest term clients may
            # remember. Elections take more than a second, so the Unix time exceeds every term of a
            # cluster whose first term was a Unix time.
            term = Term(max(self.store.applied_term + 1, int(time.time())))
        self.store_initial_members(cluster_id, members, founding_id, term)
        self.log.bootstrap(
            cluster_id, member_id, compacted_index=FIRST_INDEX, compacted_term=term, term=term
        )

    def store_initial_members(
        self,
        cluster_id: int,
        members: Sequence[Member],
        founding_id: int,
        term: Term = FIRST_TERM,
        index: Index = FIRST_INDEX,
    ) -> None:
        """Write the state after entry 1 to the store, durably."""
        with self.store.write() as batch:
            store_cluster(batch, cluster_id)
            store_members(batch, members)
            store_founding(batch, founding_id)
            batch.set_applied(index, term)
        self.backend.checkpointer.truncate()

    def begin_joining(self, cluster_id: int, member_id: int) -> None:
        """Initialize fresh data for a member that waits for its first snapshot."""
        if self.store.applied_index:  # the initial members of a cluster that never ran
            self.store_initial_members(
                cluster_id=0, members=(), founding_id=0, term=Term(0), index=Index(0)
            )
        self.log.set_identity(cluster_id, member_id)

    def name_sole_member(self, member: Member) -> None:
        """Record the sole member, in data from a version that had no member list."""
        with self.store.write() as batch:
            store_members(batch, [member])


def _open_log(
    facts: DataDirFacts, data_dir: DataDir, log_options: LogOptions, store_options: BackendOptions
) -> tuple[DataDirFacts, DataDirContents, LogStorage]:
    """Open the log if a start is allowed, without its damaged entries if it has any."""
    contents = check_start(facts)
    keep_unused_stores(data_dir, facts)
    if facts.log is None or not facts.log.damage:
        try:
            return facts, contents, LogStorage.open(data_dir.raft_path, log_options)
        except LogDamaged as damage:  # only opening reads all entries
            facts = facts.with_damage(damage)
            contents = check_start(facts)
            keep_unused_stores(data_dir, facts)
    assert facts.log is not None
    store_path = data_dir.generation_path(facts.log.generation)
    begin_log_repair(facts, facts.log.damage)
    drop_damaged_entries(data_dir.raft_path, store_path, log_options, store_options)
    return facts, contents, LogStorage.open(data_dir.raft_path, log_options)


def _open_own_entries(data_dir: DataDir, path: Path, flags: int) -> EntryFile:
    """A new log opens this file only once the node runs, and would overwrite a late disk's."""
    file = EntryFile(path, flags)
    try:
        data_dir.refuse_if_covered()
    except StartupError as refusal:
        file.close()
        raise OSError(errno.ESTALE, str(refusal)) from refusal
    return file


def _forget_cluster(data_dir: DataDir, log: LogStorage) -> None:
    """Reset the data of a cluster that never ran. The log, which identifies it, is reset last."""
    change_member(data_dir.path, lambda note: MemberNote(incarnation=note.incarnation))
    remove_own(data_dir.path, PKI)
    sync(data_dir.path)
    log.forget_bootstrap()


def _record_generation(data_dir: DataDir, generation: int) -> None:
    """Record the generation of the store in use. Raises `StorageError`."""
    _sync_names(data_dir)
    change_member(data_dir.path, lambda note: replace(note, generation=generation))


def _sync_names(data_dir: DataDir) -> None:
    with os_errors_as(StorageError, f"cannot sync {data_dir.path}"):
        sync(data_dir.path)
