"""Finds out whether a stopped node's store is damaged, and what a salvage of it would keep.

No data is changed. The calling thread owns everything, and has the data directory locked.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from google.protobuf.message import DecodeError

from kvshim.advice.damage_steps import DAMAGED_ROWS
from kvshim.base.errors import KvshimError, StorageError, UnusableStore
from kvshim.cluster.membership.joined import Joined, Peer
from kvshim.cluster.operator.newest_data import End
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary
from kvshim.store.apply.auth import load_auth
from kvshim.store.apply.members import members_of
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.opening import examine, read_untouched
from kvshim.store.backend.session import Session
from kvshim.store.backend.wal_mark import check_wal_matches
from kvshim.store.mvcc.scrub import first_damage
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView
from kvshim.store.salvage.inputs import LogTail, SalvageSource
from kvshim.store.salvage.report import NoRoom, Report, Unsalvageable
from raft.interface import Index, LogError, Term
from raft.storage.database import has_content
from raft.storage.salvage import find_salvage


@dataclass(frozen=True, slots=True)
class DamagedStore:
    finding: str
    source: SalvageSource
    """The source has no log unless the log continues the store."""
    estimate: Report | StorageError
    """This lists the losses before the log is replayed, or says why they are unknown."""
    end: End | None = None
    members: Sequence[Member] = ()

    @property
    def is_usable(self) -> bool:
        """A lack of space, unlike a lost first page, can be fixed."""
        return isinstance(self.estimate, Report | NoRoom)

    @property
    def loses(self) -> str:
        """Sum up the losses for advice, which names no key."""
        if isinstance(self.estimate, Report) and self.estimate.losses:
            return self.estimate.summary()
        return DAMAGED_ROWS


def failed_check(path: Path) -> str:
    """Read all of a store, and describe its first problem, if any. Raises `StartupError`."""

    def check(view: ReadView) -> str:
        if damage := first_damage(view):
            return f"{path} is damaged ({damage.location}: {damage.reason})"
        _ = load_auth(view), members_of(view)
        return ""

    def read(session: Session) -> str:
        check_wal_matches(path, session.db, None)  # a mixture of both may pass the check
        return "" if examine(path, session.db) else read_store_state(session, check)[2]

    try:
        return read_untouched(path, read) if has_content(path) else ""
    except UnusableStore as error:
        return str(error)
    except DecodeError as error:
        return f"{path} is damaged ({error})"


def own_generation(facts: DataDirFacts) -> int:
    """Return the generation that the log names, or else the one most likely in use."""
    if log := facts.member_log:
        return log.generation
    readable = [
        generation
        for generation, store in facts.stores.items()
        if isinstance(store, StoreSummary) and not store.is_empty
    ]
    return max(readable or facts.damaged_stores, default=facts.member_file.generation)


def find_damaged_store(facts: DataDirFacts) -> DamagedStore | None:
    """Check the store of `own_generation`, and estimate any losses. Raises `StartupError`."""
    generation = own_generation(facts)
    path, summary = facts.store_path(generation), facts.stores.get(generation)
    if isinstance(summary, str):
        finding, summary = summary if generation in facts.damaged_stores else "", None
    else:
        finding = failed_check(path)
    if not finding:
        return None
    owner, own_urls = facts.owner, facts.member_file.peer_urls
    known = {peer.id: _member(peer) for peer in remembered_members(facts)}
    own = known.get(owner.member_id) or Member(id=owner.member_id, peer_urls=own_urls)
    tail, end = _log_tail(facts, summary)
    has_lost_wal = facts.lost_wal == wal_of(path)
    source = SalvageSource(path, tail, owner.cluster_id, own, has_lost_wal, may_ignore_wal=True)
    found = _estimate(source)
    if isinstance(found, Unsalvageable) and tail is not None:
        source, end = replace(source, log=None), None
        found = _estimate(source)
    if not isinstance(found, Report):
        return DamagedStore(finding, source, found, end)
    members = {member.id: member for member in found.members}
    if summary is None or not summary.members:  # a lost list must not hide running members
        members = known | members
    if end is None and found.index:  # 0 if neither the store nor a log tells its position
        end = End(found.term, found.index)
    return DamagedStore(finding, source, found, end, list(members.values()))


def remembered_members(facts: DataDirFacts) -> Sequence[Peer]:
    """Return the members that member.json and joined.json list."""
    peers: dict[int, Peer] = {}
    with suppress(KvshimError):
        if (joined := Joined.load(facts.path)) is not None:
            peers = {peer.id: peer for peer in joined.members}
    if (recorded := facts.member_file).peers is None:
        return list(peers.values())
    return [
        Peer(member, peers[member].name if member in peers else "", tuple(urls), learner=False)
        for member, urls in {**recorded.peers, recorded.member_id: recorded.peer_urls}.items()
    ]


def _member(peer: Peer) -> Member:
    return Member(id=peer.id, name=peer.name, peer_urls=peer.peer_urls)


def _log_tail(
    facts: DataDirFacts, store: StoreSummary | None
) -> tuple[LogTail, End] | tuple[None, None]:
    """Find the intact part of the log. Past damage, only a store that opens shows where."""
    log, path = facts.member_log, facts.path / RAFT_NAME
    if log is None or facts.log_damage:
        return None, None
    if store is not None and store.applied_index >= log.compacted_index:
        try:
            left = find_salvage(path, Index(store.applied_index), Term(store.applied_term))
        except LogError:
            pass  # the store may be wrong about its last entry
        else:
            if log.damage or left.last_index < log.last_index:
                tail = LogTail(path, left.last_index, left.entries)
                return tail, End(left.last_term, left.last_index)
    if log.damage:
        return None, None
    return LogTail(path, log.last_index), End(log.last_term, log.last_index)


def _estimate(source: SalvageSource) -> Report | StorageError:
    from kvshim.store.salvage.rebuild import estimate_losses

    try:
        return estimate_losses(source, source.path.parent)
    except StorageError as error:
        return error
