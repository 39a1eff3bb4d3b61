"""Adds the diagnosis to the values of `kvshim status`. Pure."""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from kvshim.admin.space import SpaceReport
from kvshim.admin.status import (
    FRONT_END,
    Alarm,
    Cause,
    ClientView,
    EndpointStatus,
    Health,
    MemberStatus,
    MemberSummary,
    MemberView,
    NodeStatus,
    QuorumStatus,
    RemoteStatus,
    View,
)
from kvshim.admin.status_codes import FAULTY_LINK_CODES, LINK_CODES, StatusCode
from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.machine import Machine
from kvshim.base.text import name_or_id
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts, Quorum, StoreFacts
from kvshim.cluster.operator.diagnosis import (
    diagnose,
    explains_failures,
    quorum_causes,
)
from kvshim.cluster.operator.disk_causes import with_disk_state
from kvshim.cluster.operator.member_causes import impairments
from kvshim.cluster.operator.pair_causes import why_no_leader
from kvshim.cluster.tie_breaker.reports import PairState
from kvshim.cluster.upkeep.alarms import alarm_name
from kvshim.config.model import SetupFor
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage


def with_diagnosis[Status: (NodeStatus, RemoteStatus)](
    status: Status,
    *,
    reads: bool,
    writes: bool,
    stores: Iterable[MemberView | EndpointStatus] = (),
    reported: Iterable[Cause] = (),
    failing: Iterable[int] = (),
    is_proved: bool = True,
    has_own_ca: bool = False,
    first_nodes: Collection[int] = (),
    pair: PairState | None = None,
    machine: Machine | None = None,
    new_peer_url: str = "",
    setup_for: SetupFor = SetupFor.NONE,
) -> Status:
    """`status` with its health and the state of its quorum.

    `reads` and `writes` are True if they have just succeeded. `stores` are the answers of members
    that describe their own store. `reported` are the causes that other modules report.
    Members whose own requests are `failing` do not count as voters that may fail, and none does
    unless it `is_proved` who has stored the write. `machine` and `new_peer_url` are the observer's.
    """
    reported = tuple(reported)
    facts = _facts(status.view, reads=reads, writes=writes)
    impaired = {*impairments(reported), *failing} if writes else ()
    facts = replace(
        facts,
        members=[
            replace(
                with_disk_state(member, reported),
                is_impaired=member.id in impaired,
                is_first_node=member.id in first_nodes,
                new_peer_url=new_peer_url if member.id == facts.observer_id else "",
            )
            for member in facts.members
        ],
        has_own_ca=has_own_ca,
        setup_for=setup_for,
        machine=machine or facts.machine,
        pair=pair or facts.pair,
        tolerated_max=None if is_proved else 0,
        stores=[store for store in map(_store, stores) if store is not None],
        behind_bad_links=frozenset(
            c.member_id for c in reported if c.code in LINK_CODES and c.member_id
        ),
    )
    # A faulty link between two followers takes one of them out once the other leads.
    faulty = (*FAULTY_LINK_CODES, StatusCode.PEER_UNREACHABLE)
    if between := sum(c.code in faulty and not c.member_id for c in reported):
        facts = replace(facts, tolerated_max=max(0, facts.failures_tolerated - between))
    found = diagnose(facts, reported)
    quorum = _quorum(facts, reported)
    return replace(
        status,
        view=replace(status.view, quorum=quorum),
        health=Health(found.can_write, found.can_read, found.healthy, found.causes),
    )


def with_quorum(view: MemberView) -> MemberView:
    """`view` with the state of its quorum, as far as that member can tell."""
    has_leader = bool(view.leader_id)
    return replace(view, quorum=_quorum(_facts(view, reads=has_leader, writes=has_leader)))


def alarm_values(alarms: Iterable[tuple[int, int]]) -> list[Alarm]:
    """Converts pairs of a member id and etcd's number for the alarm."""
    return [Alarm(f"{member:x}", alarm_name(alarm)) for member, alarm in alarms]


def reaches_majority(members: Iterable[MemberSummary]) -> bool:
    """True if enough voters are reachable to elect a leader."""
    quorum = Quorum.of(map(_member, members))
    return quorum.reached >= quorum.majority


def why_leaderless(members: Iterable[MemberSummary], pair: PairState, here: Machine) -> Cause:
    """Why these members have no leader."""
    return why_no_leader(_members(members), pair, find_newest_data(here), here)


def _quorum(facts: ClusterFacts, reported: Sequence[Cause] = ()) -> QuorumStatus:
    of_disks = [c for c in reported if c.code in (StatusCode.STORE_DAMAGED, StatusCode.DISK_HANGS)]
    causes = list(filter(explains_failures, reported)) or quorum_causes(facts, of_disks)
    quorum = facts.quorum
    return QuorumStatus(
        voters=quorum.voters,
        majority=quorum.majority,
        failures_tolerated=facts.failures_tolerated,
        voters_reached=quorum.reached,
        warnings=[cause.sentence for cause in dict.fromkeys(causes)],
    )


def _facts(view: View, *, reads: bool, writes: bool) -> ClusterFacts:
    facts = ClusterFacts(
        members=_members(view.members),
        leader_id=view.leader_id,
        reads=reads,
        writes=writes,
        alarms=[(int(each.member_id, 16), _alarm_number(each.alarm)) for each in view.alarms or ()],
        revision=view.revision or 0,
    )
    if isinstance(view, ClientView):
        return replace(facts, is_remote=True)
    return replace(
        facts,
        voters_wanted=view.wanted.voters,
        observer_id=view.member_id,
        pair_mode=view.tie_breaker,
    )


def _members(members: Iterable[MemberSummary]) -> list[MemberFacts]:
    """Machines from one image may share a host name. Advice then uses their ids."""
    found = [_member(member) for member in members]
    names = [member.name for member in found if member.name]
    return [replace(m, name=f"{m.id:x}") if names.count(m.name) > 1 else m for m in found]


def _member(member: MemberSummary) -> MemberFacts:
    return MemberFacts(
        id=member.id,
        name=member.name,
        votes=member.role in ("voter", FRONT_END),
        reached=member.reached,
        lag_entries=member.lag_entries,
        failure=member.failure if isinstance(member, MemberStatus) else "",
        tls=member.tls if isinstance(member, MemberStatus) else None,
        recovered_into=member.recovered_into if isinstance(member, MemberStatus) else 0,
        is_front_end=member.role == FRONT_END,
        is_spare=member.role == "spare",
        peer_url=next(iter(member.peer_urls), ""),
    )


def _store(store: MemberView | EndpointStatus) -> StoreFacts | None:
    if store.quota_bytes is None:
        return None
    disk = None
    if isinstance(store, MemberView) and store.disk_free_bytes is not None:
        disk = DiskUsage(store.disk_free_bytes, store.disk_bytes or 0)
    name = name_or_id(store.name, store.member_id)
    space = store.space or SpaceReport()
    return StoreFacts(store.member_id, name, store.db_bytes_in_use, store.quota_bytes, disk, space)


def _alarm_number(name: str) -> int:
    """The inverse of `alarm_name`."""
    value = rpc_pb2.AlarmType.DESCRIPTOR.values_by_name.get(name)
    return int(name) if value is None else value.number
