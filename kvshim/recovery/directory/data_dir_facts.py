"""Reads what a data directory holds, without changing it.

`directory.start_check` decides on these facts. A database whose WAL is lost is not opened at
all: SQLite would create a new, empty WAL, and the next start would find nothing missing. The caller
has the directory locked.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple

from google.protobuf.message import DecodeError

from kvshim.base.errors import KvshimError, NothingLeft, StartupError, UnusableStore
from kvshim.cluster.membership.joined import JOINED_NAME, Joined, Peer
from kvshim.pki.files import DamagedCertificate, Pki
from kvshim.recovery.directory.recovery_plan import RecoveryPlan
from kvshim.store.apply.auth import load_auth
from kvshim.store.apply.members import (
    cluster_of,
    founding_of,
    members_of,
    removed_of,
    tie_breaker_of,
)
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.lost_wal import WalState, wal_state
from kvshim.store.backend.member_file import MemberNote, read_member
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.own_files import IMPORT_DRAFT, STORE, own_files
from kvshim.store.backend.session import Session
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView
from raft.interface import LogDamaged, LogError
from raft.paths import exists
from raft.storage.database import LogOptions, has_content
from raft.storage.entry_file import entries_path
from raft.storage.extents import EntriesDamaged
from raft.storage.summary import LogSummary, summarize, term_in


class Owner(NamedTuple):
    cluster_id: int
    member_id: int

    def __str__(self) -> str:
        return f"member {self.member_id:x} of cluster {self.cluster_id:x}"


@dataclass(frozen=True, slots=True)
class StoreSummary:
    applied_index: int = 0
    applied_term: int = 0
    revision: int = 1
    cluster_id: int = 0
    """This is 0 in a store that only older versions have used."""
    members: frozenset[int] = frozenset()
    """This is empty before bootstrap, and for versions that supported only one member."""
    removed: frozenset[int] = frozenset()
    voters: frozenset[int] = frozenset()
    has_tie_breaker: bool = False
    peers: tuple[Peer, ...] = ()
    founding: int = 0

    @property
    def is_empty(self) -> bool:
        """Nothing has ever been written to the store."""
        return self.applied_index == 0 and self.revision <= 1

    @property
    def is_imported(self) -> bool:
        """The store holds data that belongs to no cluster yet."""
        return self.applied_index == 0 and self.revision > 1


@dataclass(frozen=True, slots=True)
class DataDirFacts:
    """Holds all that a start needs to know about a data directory."""

    path: Path
    member_file: MemberNote = field(default_factory=MemberNote)
    log_exists: bool = False
    log: LogSummary | None = None
    """This is None also for a raft.db whose creation was interrupted."""
    log_damage: str = ""
    """This says why the log cannot be read, if it lacks a file or `raft.db` is corrupt. For damaged
    entries, of which the rest can be salvaged, see `log.damage`."""
    log_remains: bool = False
    """The WAL or the entries of raft.db exist without raft.db."""
    lost_wal: Path | None = None
    """This WAL is missing, although it existed when the node last crashed."""
    log_term: int | None = None
    """The log has this term for the last entry that the store in use has applied."""
    stores: Mapping[int, StoreSummary | str] = field(default_factory=dict)
    """Each generation has its summary or, if it is unreadable, the error message."""
    damaged_stores: frozenset[int] = frozenset()
    """These generations are unreadable because of damage."""
    import_unfinished: bool = False
    plan: RecoveryPlan | None = None
    join_unfinished: bool = False
    """`kvshim join` was interrupted before it got a certificate."""
    joined: Owner | None = None
    """`kvshim join` gave this identity to the node, which has its certificate."""
    certificate: Owner | None = None
    holds_ca_key: bool = False
    """Only voters and the member that bootstrapped the cluster hold it."""

    @property
    def member_log(self) -> LogSummary | None:
        """Return the log if it belongs to a member."""
        return self.log if self.log is not None and self.log.member_id else None

    @property
    def owner(self) -> Owner:
        """Return the ids from the most reliable file that has them; they are 0 without one."""
        file = self.member_log or self.certificate or self.member_file
        return Owner(file.cluster_id, file.member_id)

    @property
    def committed_plan(self) -> RecoveryPlan | None:
        """Return the plan of a recovery that was interrupted after its commit point."""
        is_committed = self.plan and self.log and self.plan.cluster_id == self.log.cluster_id
        return self.plan if is_committed else None

    def store_path(self, generation: int) -> Path:
        return self.path / f"kv-{generation}.db"

    @property
    def is_pair(self) -> bool:
        """One of two voters may have continued alone. A ballot opens soon after the setting."""
        return self.member_file.has_ballots or any(
            isinstance(store, StoreSummary) and store.has_tie_breaker and len(store.voters) == 2
            for store in self.stores.values()
        )

    def with_damage(self, damage: LogDamaged) -> DataDirFacts:
        """Add the damage that reading the whole log has found."""
        if self.log is not None and isinstance(damage, EntriesDamaged):
            return replace(self, log=replace(self.log, damage=self.log.damage or damage.finding))
        return replace(self, log_damage=damage.finding)


def gather(
    data_dir: DataDir,
    log_options: LogOptions | None = None,
    store_options: BackendOptions | None = None,
) -> DataDirFacts:
    """Read the directory. Raises `KvshimError` for an unreadable file that is not damaged data."""
    path, raft_path = data_dir.path, data_dir.raft_path
    pki = Pki.of(path)
    certificate = _certified_owner(pki, data_dir) if pki.exists() else None
    joining = exists(pki.joining_key_file) or exists(path / JOINED_NAME)
    joined = Joined.load(path) if certificate is not None else None
    facts = DataDirFacts(
        path,
        member_file=read_member(path) or MemberNote(),
        log_exists=exists(raft_path),
        log_remains=not exists(raft_path)
        and any(map(has_content, (wal_of(raft_path), entries_path(raft_path)))),
        import_unfinished=bool(own_files(path, IMPORT_DRAFT)),
        plan=RecoveryPlan.load(path),
        join_unfinished=certificate is None and joining,
        joined=Owner(joined.cluster_id, joined.member_id) if joined is not None else None,
        certificate=certificate,
        holds_ca_key=exists(pki.ca_key_file),
    )
    try:
        facts = _with_log(facts, data_dir, log_options)
        facts = _with_stores(facts, data_dir, store_options or BackendOptions())
        facts = _with_log_term(facts, data_dir, log_options)
    except LogError as error:
        raise StartupError(str(error)) from error
    if facts.member_log and not exists(path / JOINED_NAME):
        # A join that failed on a member's directory leaves only a key, which it never uses.
        facts = replace(facts, join_unfinished=False)
    return facts


def _certified_owner(pki: Pki, data_dir: DataDir) -> Owner:
    try:
        return Owner(*pki.owner())
    except DamagedCertificate as damage:
        if has_content(data_dir.raft_path):
            raise StartupError(
                f"{damage}. Put back an intact copy, or move {pki.folder} elsewhere and start "
                "again: a single node then creates a new CA, and any other says how to get a "
                "certificate"
            ) from None
        raise NothingLeft(data_dir.raft_path, str(damage)) from None


def _with_log(
    facts: DataDirFacts, data_dir: DataDir, log_options: LogOptions | None
) -> DataDirFacts:
    """Add the log's summary or damage, and the loss of its WAL or of one recorded earlier."""
    raft_path, recorded = data_dir.raft_path, facts.member_file
    if recorded.lost_wal and wal_state(facts.path / recorded.lost_wal, recorded).is_lost:
        facts = replace(facts, lost_wal=facts.path / recorded.lost_wal)
    if wal_state(wal_of(raft_path), recorded) is WalState.MISSING:
        facts = replace(facts, lost_wal=wal_of(raft_path))
    elif facts.log_exists:
        try:
            facts = replace(facts, log=summarize(raft_path, log_options))
        except LogDamaged as damage:
            facts = replace(facts, log_damage=damage.finding)
    if _is_wal_of_replaced_store(facts):
        facts = replace(facts, lost_wal=None)
    return facts


def _is_wal_of_replaced_store(facts: DataDirFacts) -> bool:
    """Return whether the lost WAL belonged to an older store than the one that the log names."""
    if facts.lost_wal is None or facts.log is None:
        return False
    store_name = STORE.fullmatch(facts.lost_wal.name)
    return store_name is not None and int(store_name[1]) < facts.log.generation


def _with_stores(
    facts: DataDirFacts, data_dir: DataDir, store_options: BackendOptions
) -> DataDirFacts:
    """Add the summary or the error of each store, except one that has lost its WAL."""
    stores: dict[int, StoreSummary | str] = {}
    for generation in sorted(data_dir.generations()):
        path = data_dir.generation_path(generation)
        if not exists(path):
            continue
        # member.json still names the old generation if a crash came just after the switch.
        is_in_use = facts.log is None or facts.log.generation == generation
        if is_in_use and wal_state(wal_of(path), facts.member_file) is WalState.MISSING:
            facts = replace(facts, lost_wal=facts.lost_wal or wal_of(path))
        else:
            try:
                stores[generation] = summarize_store(path, store_options)
            except StartupError as error:
                stores[generation] = str(error)
                if isinstance(error, UnusableStore):
                    facts = replace(facts, damaged_stores=facts.damaged_stores | {generation})
    return replace(facts, stores=stores)


def _with_log_term(
    facts: DataDirFacts, data_dir: DataDir, log_options: LogOptions | None
) -> DataDirFacts:
    """Add the log's term for the last entry of the store in use."""
    store = facts.stores.get(facts.log.generation) if facts.log is not None else None
    if not isinstance(store, StoreSummary):
        return facts
    try:
        term = term_in(data_dir.raft_path, store.applied_index, log_options)
    except LogDamaged as damage:
        return facts.with_damage(damage)
    return replace(facts, log_term=term)


def summarize_store(path: Path, options: BackendOptions) -> StoreSummary:
    """Read a store. Raises `StartupError`; `UnusableStore` if a node could not start with it."""

    def read(session: Session) -> StoreSummary:
        def summarize_view(view: ReadView) -> StoreSummary:
            # A node reads these before it could replace its store while it runs.
            _ = view.alarms(), list(view.leases()), load_auth(view)
            members, founding = members_of(view), 0
            with suppress(KvshimError):  # only advice needs it
                founding = founding_of(view)
            return StoreSummary(
                revision=view.revision,
                cluster_id=cluster_of(view),
                members=frozenset(member.id for member in members),
                removed=removed_of(view),
                voters=frozenset(member.id for member in members if not member.learner),
                has_tie_breaker=tie_breaker_of(view).enabled,
                peers=tuple(map(Peer.of, members)),
                founding=founding,
            )

        applied_index, applied_term, summary = read_store_state(session, summarize_view)
        return replace(summary, applied_index=applied_index, applied_term=applied_term)

    try:
        return read_existing(path, options, read) or StoreSummary()
    except DecodeError as error:
        raise UnusableStore(f"{path} is corrupt (kvshim did not modify it): {error}") from error
