"""The cluster's members in the replicated state. Apply thread; reads on any snapshot.

`raft.types.Membership` decides who votes, by the same rule as in the log's core, so that the list
in the store and the core's own never differ. Spares are only in the list. A spare that becomes a
standby is added to the core as a learner; a learner that becomes a spare is removed from the core
and stays in the list.
"""

from collections.abc import Iterable
from typing import Final, Protocol

from kvshim.base.errors import (
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    MemberRefused,
    PeerURLExists,
    RequestError,
)
from kvshim.pb.kvshim.member_pb2 import (
    BackupRetention,
    Member,
    MemberAttributesRequest,
    MemberAttributesResponse,
    MemberChange,
    Members,
    MembersResponse,
    MemberUpdateRequest,
    SpareRequest,
    TieBreakerRequest,
    TieBreakerState,
)
from kvshim.store.apply.outcome import Applied, MembersChanged
from kvshim.store.apply.versions import RETENTION_VERSION
from raft.types import ChangeKind, ConfChange, ConfChangeRefused, Membership

META_NAME: Final = "members"
FOUNDING_NAME: Final = "founding"
CLUSTER_NAME: Final = "cluster"
"""The key of the cluster's id in the store's metadata. Stores of older versions lack it."""
RETENTION_NAME: Final = "backup_retention"
"""The key of the explicit retention in force, which `apply.backup_retention` reads."""
TIE_BREAKER_NAME: Final = "tie_breaker"


class ReadsMeta(Protocol):
    """A snapshot of the store."""

    def meta(self, name: str) -> bytes | None: ...


class WritesMeta(ReadsMeta, Protocol):
    """The batch that is being applied."""

    @property
    def format_version(self) -> int: ...
    def meta_put(self, name: str, value: bytes) -> None: ...


def members_of(view: ReadsMeta) -> list[Member]:
    """All members, by id."""
    return list(_load(view).members)


def removed_of(view: ReadsMeta) -> frozenset[int]:
    """Ids of removed members."""
    return frozenset(_load(view).removed)


def membership_of(view: ReadsMeta) -> Membership:
    """The voters, learners and ballots."""
    members = members_of(view)
    return Membership.of(
        (member.id for member in members if not member.learner),
        (member.id for member in members if member.learner and not member.spare),
        tie_breaker_of(view).ballots,
    )


def tie_breaker_of(view: ReadsMeta) -> TieBreakerState:
    """The setting, and the open ballots."""
    return TieBreakerState.FromString(view.meta(TIE_BREAKER_NAME) or b"")


def ballots_changed_at(view: ReadsMeta) -> int | None:
    """The entry that last changed the ballots; 0 if none has, None if 0.4.0 has not recorded it."""
    state = tie_breaker_of(view)
    is_known = state.HasField("changed_index") or view.meta(TIE_BREAKER_NAME) is None
    return state.changed_index if is_known else None


def store_members(batch: WritesMeta, members: Iterable[Member]) -> None:
    """Store the first members of a cluster, which has no tie-breaker."""
    _store(batch, members, ())
    _reset_tie_breaker(batch)


def cluster_of(view: ReadsMeta) -> int:
    """The id of the cluster that this state belongs to, or 0."""
    return int.from_bytes(view.meta(CLUSTER_NAME) or b"", "big")


def founding_of(view: ReadsMeta) -> int:
    """The id of the cluster's founding that this state descends from, or 0 if it is unknown.

    A cluster that is founded again with the same flags has its old id, so that id alone does not
    distinguish the two.
    """
    return int.from_bytes(view.meta(FOUNDING_NAME) or b"", "big")


def store_founding(batch: WritesMeta, founding_id: int) -> None:
    """Store the founding's id. Later members get it with a snapshot."""
    batch.meta_put(FOUNDING_NAME, founding_id.to_bytes(8, "big"))


def store_cluster(batch: WritesMeta, cluster_id: int) -> None:
    """Store the id of the cluster, so that the store is never mistaken for another cluster's."""
    batch.meta_put(CLUSTER_NAME, cluster_id.to_bytes(8, "big"))


def keep_only(batch: WritesMeta, member_id: int) -> Member:
    """Make this the only member, with a vote. The others' ids are never used again.

    Raises `MemberNotFound` if it is not a member. Only for a cluster that restarts from one member.
    """
    roster = _load(batch)
    member = _find(roster, member_id)
    member.learner = member.spare = False
    removed_ids = [other.id for other in roster.members if other.id != member_id]
    _store(batch, [member], [*roster.removed, *removed_ids])
    _reset_tie_breaker(batch)
    return member


def apply_change(batch: WritesMeta, change: ConfChange, index: int) -> tuple[int, Applied]:
    """Apply the entry `index`, a change of members. Returns the command's id and its result."""
    context = MemberChange.FromString(change.context)
    roster = _load(batch)
    try:
        if change.member in roster.removed:
            raise ConfChangeRefused(
                f"member {change.member:x} was removed from the cluster and cannot be added again"
            )
        ballots = membership_of(batch).after(change).ballots
    except ConfChangeRefused as refusal:
        return context.id, Applied(_etcd_error(roster, change, refusal))
    members = {member.id: member for member in roster.members}
    removed = list(roster.removed)
    match change.kind:
        case ChangeKind.ADD_LEARNER | ChangeKind.ADD_VOTER:
            member = Member()
            # A spare keeps its attributes.
            member.CopyFrom(members.get(change.member) or _newcomer(batch, context.member))
            member.id = change.member
            member.learner = change.kind is ChangeKind.ADD_LEARNER
            member.spare = False
            members[change.member] = member
        case ChangeKind.PROMOTE:
            members[change.member].learner = False
        case ChangeKind.DEMOTE:
            members[change.member].learner = True
            members[change.member].managed |= context.member.managed  # see FIRST_NODE_VERSION
        case ChangeKind.REMOVE if context.member.spare:
            members[change.member].learner = members[change.member].spare = True
        case ChangeKind.REMOVE:
            del members[change.member]
            removed.append(change.member)
        case ChangeKind.OPEN_BALLOT | ChangeKind.CLOSE_BALLOT:
            pass
    before = tie_breaker_of(batch)
    if ballots != tuple(before.ballots):
        _store_tie_breaker(batch, ballots, index, enabled=before.enabled)
    _store(batch, members.values(), removed)
    return context.id, _members_changed(members.values())


def apply_attributes(batch: WritesMeta, request: MemberAttributesRequest) -> Applied:
    """Set a member's name, client addresses, failure domain, retention and shared flags."""
    roster = _load(batch)
    member = _find(roster, request.id)
    member.name = request.name
    del member.client_urls[:]
    member.client_urls.extend(request.client_urls)
    member.failure_domain = request.failure_domain or member.failure_domain
    # Checked here too: an older member passes on a newer spare's request with its unknown fields.
    if request.HasField("retention") and batch.format_version >= RETENTION_VERSION:
        member.retention.CopyFrom(request.retention)
        member.shared_flags[:] = request.shared_flags
    _store(batch, roster.members, roster.removed)
    return Applied(MemberAttributesResponse(), effects=_members_changed(roster.members).effects)


def apply_update(batch: WritesMeta, request: MemberUpdateRequest) -> Applied:
    """Set a member's peer addresses."""
    roster = _load(batch)
    member = _find(roster, request.id)
    _refuse_used_urls(roster, request.id, request.peer_urls)
    del member.peer_urls[:]
    member.peer_urls.extend(request.peer_urls)
    _store(batch, roster.members, roster.removed)
    return _members_changed(roster.members)


def apply_spare(batch: WritesMeta, request: SpareRequest) -> Applied:
    """Add or remove a spare."""
    roster = _load(batch)
    members = {member.id: member for member in roster.members}
    removed = list(roster.removed)
    if request.WhichOneof("change") == "add":
        member = _newcomer(batch, request.add)
        if member.id in members or member.id in removed:
            raise MemberExists
        _refuse_used_urls(roster, member.id, member.peer_urls)
        member.learner = member.spare = True
        members[member.id] = member
    else:
        if not _find(roster, request.remove).spare:
            raise MemberRefused(
                f"member {request.remove:x} was promoted to standby in the meantime: try again"
            )
        del members[request.remove]
        removed.append(request.remove)
    _store(batch, members.values(), removed)
    return _members_changed(members.values())


def apply_tie_breaker(batch: WritesMeta, request: TieBreakerRequest) -> Applied:
    """Turn the tie-breaker on or off. The leader then opens or closes the ballots."""
    before, changed_index = tie_breaker_of(batch), ballots_changed_at(batch)
    if request.enabled != before.enabled:
        _store_tie_breaker(batch, before.ballots, changed_index, enabled=request.enabled)
    return _members_changed(members_of(batch))


def _newcomer(batch: WritesMeta, member: Member) -> Member:
    """A new member has no retention flags until it publishes some.

    So one that never starts does not block the deletion of backups.
    """
    if batch.format_version >= RETENTION_VERSION:
        member.retention.SetInParent()
    return member


def _refuse_used_urls(roster: Members, member_id: int, peer_urls: Iterable[str]) -> None:
    used = {url for other in roster.members if other.id != member_id for url in other.peer_urls}
    if used.intersection(peer_urls):
        raise PeerURLExists


def _etcd_error(roster: Members, change: ConfChange, refusal: ConfChangeRefused) -> RequestError:
    """etcd's error for a change that no longer applies."""
    known = any(member.id == change.member for member in roster.members)
    match change.kind:
        case _ if change.member in roster.removed:
            return MemberNotFound()
        case ChangeKind.ADD_LEARNER | ChangeKind.ADD_VOTER if known:
            return MemberExists()
        case ChangeKind.PROMOTE if known:
            return MemberNotLearner()
        case ChangeKind.PROMOTE | ChangeKind.DEMOTE | ChangeKind.REMOVE if not known:
            return MemberNotFound()
        case _:
            return MemberRefused(str(refusal))


def _members_changed(members: Iterable[Member]) -> Applied:
    listed = tuple(members)
    return Applied(MembersResponse(members=listed), effects=(MembersChanged(listed),))


def _find(roster: Members, member_id: int) -> Member:
    for member in roster.members:
        if member.id == member_id:
            return member
    raise MemberNotFound


def _load(view: ReadsMeta) -> Members:
    return Members.FromString(view.meta(META_NAME) or b"")


def _store(batch: WritesMeta, members: Iterable[Member], removed: Iterable[int]) -> None:
    listed = sorted(members, key=lambda member: member.id)
    batch.meta_put(META_NAME, Members(members=listed, removed=sorted(removed)).SerializeToString())
    _store_retention(batch, [member.retention for member in listed])


def _store_retention(batch: WritesMeta, flags: list[BackupRetention]) -> None:
    """Store the longest value of each flag. One that no member has keeps its stored value."""
    keep = [each.keep_ms for each in flags if each.HasField("keep_ms")]
    daily = [each.keep_daily_ms for each in flags if each.HasField("keep_daily_ms")]
    if keep or daily:
        kept = BackupRetention.FromString(batch.meta(RETENTION_NAME) or b"")
        if keep:
            kept.keep_ms = max(keep)
        if daily:
            kept.keep_daily_ms = max(daily)
        batch.meta_put(RETENTION_NAME, kept.SerializeToString())


def _reset_tie_breaker(batch: WritesMeta) -> None:
    """A cluster that never had a tie-breaker gets no row, as in older versions."""
    if batch.meta(TIE_BREAKER_NAME) is not None:
        _store_tie_breaker(batch, (), 0, enabled=False)


def _store_tie_breaker(
    batch: WritesMeta, ballots: Iterable[int], changed_index: int | None, *, enabled: bool
) -> None:
    state = TieBreakerState(enabled=enabled, ballots=ballots, changed_index=changed_index)
    batch.meta_put(TIE_BREAKER_NAME, state.SerializeToString())
