"""`kvshim status --endpoints`: gets the values of `kvshim status` through etcd's client API.

It works from any machine, without a local node. Import it only when needed, since grpc is large.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.space import LOW_DISK, SpaceReport
from kvshim.admin.status import (
    FRONT_END,
    NOT_COUNTED,
    NOT_DIAGNOSED,
    Cause,
    ClientView,
    EndpointStatus,
    MemberSummary,
    RemoteStatus,
    Severity,
)
from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import name_or_id
from kvshim.cluster.operator.admin_socket import NoAnswer
from kvshim.cluster.operator.diagnosis import requests_stalled
from kvshim.cluster.operator.member_causes import not_storing
from kvshim.cluster.operator.status_values import alarm_values, with_diagnosis
from kvshim.cluster.upkeep.reserve_rules import reserve_bytes
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.grpcio_environment import prepare

prepare(())

from kvshim.serving.transport.client.grpcio_client import Credentials  # noqa: E402 - grpc reads its environment
from kvshim.serving.transport.client.grpcio_endpoints import EndpointAnswer, Endpoints  # noqa: E402

__all__ = ["Credentials", "Endpoints", "ask_cluster"]

MICROSECONDS_TERM_MIN: Final = 10**15
"""Raft terms are far lower, even after a restore, which sets them to a time in seconds."""


def ask_cluster(
    connections: Endpoints, endpoints: Sequence[str], *, whole_cluster: bool
) -> RemoteStatus:
    """The cluster's status from these endpoints; with `whole_cluster`, from all members.

    Raises `KvshimError` when no endpoint answers.
    """
    answers = connections.ask(endpoints)
    if whole_cluster:
        asked = {answer.member_id for answer in answers}
        members = [member for answer in answers for member in answer.members]
        more = {m.clientURLs[0] for m in members if m.ID not in asked and m.clientURLs}
        addresses = set(map(_host_port, endpoints))
        answers += connections.ask(sorted(url for url in more if _host_port(url) not in addresses))
    found = _status(answers, Severity.WARNING if whole_cluster else Severity.INFO)
    if not whole_cluster:
        return found
    # The usual advice for this cause is to pass --cluster.
    advice = "they advertise no client URL of their own: add theirs to --endpoints"
    causes = [
        cause.with_advice(advice) if cause.code == StatusCode.NOT_ASKED else cause
        for cause in found.health.causes
    ]
    return replace(found, health=replace(found.health, causes=causes))


def _status(answers: Sequence[EndpointAnswer], if_shared: Severity) -> RemoteStatus:
    alive = [answer for answer in answers if not answer.error]
    if not alive:
        reasons = "; ".join(f"{answer.endpoint}: {answer.error}" for answer in answers)
        raise NoAnswer(f"no endpoint responded: {reasons}")
    ((cluster_id, _),) = Counter(answer.cluster_id for answer in alive).most_common(1)
    own = [answer for answer in alive if answer.cluster_id == cluster_id]
    newest = max(
        own, key=lambda a: (a.reads, bool(a.members), a.status.raftTerm, a.status.raftIndex)
    )
    status = newest.status
    names = {member.ID: member.name for member in newest.members}
    endpoints = [_endpoint(answer, names) for answer in answers]
    shared = _shared_addresses(newest.members)
    view = ClientView(
        cluster_id=cluster_id,
        leader_id=status.leader,
        term=status.raftTerm,
        revision=status.header.revision,
        alarms=alarm_values((alarm.memberID, alarm.alarm) for alarm in newest.alarms),
        members=[_member(member, status, answers, shared) for member in newest.members],
        endpoints=endpoints,
        quorum=NOT_COUNTED,
    )
    return with_diagnosis(
        RemoteStatus(view, NOT_DIAGNOSED),
        reads=newest.reads,
        writes=any(answer.writes for answer in own),
        stores=[each for each in endpoints if not each.error],
        reported=_causes(answers, newest, if_shared),
    )


def _shared_addresses(members: Iterable[rpc_pb2.Member]) -> dict[str, list[str]]:
    """Addresses that several members advertise, such as localhost. They identify no member."""
    names: dict[str, list[str]] = {}
    for member in members:
        for address in set(map(_host_port, member.clientURLs)):
            names.setdefault(address, []).append(name_or_id(member.name, member.ID))
    return {address: sorted(sharing) for address, sharing in names.items() if len(sharing) > 1}


def _role(member: rpc_pb2.Member, status: rpc_pb2.StatusResponse) -> str:
    """The member's role. etcd's API has no front ends, but only a log in PostgreSQL has terms that
    are times in microseconds.
    """
    if status.raftTerm > MICROSECONDS_TERM_MIN:
        return FRONT_END
    return "learner" if member.isLearner else "voter"


def _member(
    member: rpc_pb2.Member,
    newest: rpc_pb2.StatusResponse,
    answers: Sequence[EndpointAnswer],
    shared: Mapping[str, list[str]],
) -> MemberSummary:
    """The values of one member. `reached` is None if no endpoint of the member was asked."""
    addresses = set(map(_host_port, member.clientURLs)) - shared.keys()
    own = [a for a in answers if a.member_id == member.ID or _host_port(a.endpoint) in addresses]
    indexes = [
        answer.status.raftIndex
        for answer in own
        if not answer.error and answer.cluster_id == newest.header.cluster_id
        if answer.member_id == member.ID or member.isLearner  # another member answers for a spare
    ]
    return MemberSummary(
        id=member.ID,
        name=member.name,
        role=_role(member, newest),
        leads=newest.leader == member.ID,
        reached=bool(indexes) if own else None,
        lag_entries=max(0, newest.raftIndex - max(indexes)) if indexes else None,
        peer_urls=list(member.peerURLs),
        client_urls=list(member.clientURLs),
    )


def _host_port(url: str) -> str:
    """Host and port, with or without a scheme in front."""
    return url.rpartition("://")[2].rstrip("/")


def _endpoint(answer: EndpointAnswer, names: Mapping[int, str]) -> EndpointStatus:
    status, space = answer.status, None
    disk_is_low = LOW_DISK in status.errors
    if answer.has_reserve or disk_is_low:
        space = SpaceReport(
            reserve_bytes=reserve_bytes(status.dbSizeQuota) if answer.has_reserve else 0,
            disk_is_low=disk_is_low,
        )
    return EndpointStatus(
        endpoint=answer.endpoint,
        error=answer.error,
        member_id=answer.member_id,
        name=names.get(answer.member_id, ""),
        version=status.version,
        db_bytes=status.dbSize,
        db_bytes_in_use=status.dbSizeInUse,
        quota_bytes=max(0, status.dbSizeQuota),
        space=space,
    )


def _causes(
    answers: Sequence[EndpointAnswer], newest: EndpointAnswer, if_shared: Severity
) -> Iterator[Cause]:
    """`if_shared` is the severity of a shared address, which can hide a member that is down."""
    for address, sharing in _shared_addresses(newest.members).items():
        text = (
            f"{', '.join(sharing)} advertise the same client address, {address}, so only one of"
            " them can be queried"
        )
        advice = "give each member a distinct, reachable address in --advertise-client-urls"
        yield StatusCode.SHARED_ADDRESS.cause(text, advice, severity=if_shared)
    names = {member.ID: member.name for member in newest.members}
    written = {a.member_id for a in answers if a.writes and a.cluster_id == newest.cluster_id}
    for answer in answers:
        if answer.error:
            text = f"{answer.endpoint} did not respond: {answer.error}"
            advice = "check that a node is running there, and whether it requires TLS or --user"
            yield StatusCode.ENDPOINT_SILENT.cause(text, advice)
        elif answer.cluster_id != newest.cluster_id:
            text = f"{answer.endpoint} belongs to another cluster, {answer.cluster_id:x}"
            yield StatusCode.ENDPOINT_STRANGE.cause(text, "remove it from --endpoints")
        elif newest.reads and not answer.reads and not answer.status.isLearner:
            behind = max(0, newest.status.raftIndex - answer.status.raftAppliedIndex)
            sees_leader = answer.status.leader != 0
            name = names.get(answer.member_id, "")
            yield requests_stalled(name, answer.member_id, behind, sees_leader=sees_leader)
        elif written and answer.member_id not in written and not answer.status.isLearner:
            yield not_storing(names.get(answer.member_id, ""), answer.member_id)
