"""The diagnosis of alarms. Pure."""

from collections.abc import Iterator

from kvshim.admin.space import SpaceReport
from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.base.advice import Step, under
from kvshim.base.text import member_argument
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts, Quorum
from kvshim.cluster.operator.space_causes import full_disk, full_quota, space_of
from kvshim.cluster.upkeep.alarms import alarm_name
from kvshim.cluster.upkeep.disk_space import is_critical
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage


def alarm_causes(facts: ClusterFacts) -> Iterator[Cause]:
    members = {member.id: member for member in facts.members}
    # Only a sole voter, or a member in its reserve, raises the alarm for its disk.
    is_sole = Quorum.of(facts.members).voters <= 1
    disks = {
        store.member_id: store.disk
        for store in facts.stores
        if not store.is_full and (is_sole or store.space.disk_is_low)
    }
    for member_id, alarm in facts.alarms:
        member, disk = members.get(member_id), disks.get(member_id)
        name = member.display_name if member is not None else f"{member_id:x}"
        unreachable = member is not None and member.reached is False
        if member is not None and alarm == rpc_pb2.CORRUPT and (unreachable or member.is_spare):
            yield _corrupt_unrepairable(member)
        elif member_id and (member is None or unreachable):
            text = (
                f"{alarm_name(alarm)}: {name} is unreachable or was removed, but its alarm still "
                "blocks writes"
            )
            advice = "the alarm will not clear automatically: run `etcdctl alarm disarm`"
            if member is None:
                advice = "unless the alarm clears within seconds, run `etcdctl alarm disarm`"
            yield StatusCode.ALARM_LEFT.cause(text, advice, member_id)
        elif alarm == rpc_pb2.CORRUPT and _all_are_corrupt(facts):
            advice = f"no member has a store to copy: on {name}, run `kvshim repair`"
            yield _corrupt(name, member_id, alone=False).with_advice(advice)
        else:
            alone = sum(not each.is_spare for each in facts.members) == 1
            space = space_of(facts, member_id)
            yield alarm_cause(
                alarm,
                name,
                member_id,
                facts.revision,
                alone=alone,
                space=space,
                here=facts.here,
                disk=disk,
            )


def _all_are_corrupt(facts: ClusterFacts) -> bool:
    holders = [member.id for member in facts.members if not member.is_spare]
    return len(holders) > 1 and all((holder, rpc_pb2.CORRUPT) in facts.alarms for holder in holders)


def alarm_cause(
    alarm: int,
    member: str,
    member_id: int,
    revision: int,
    *,
    alone: bool,
    space: SpaceReport,
    here: Machine,
    disk: DiskUsage | None = None,
) -> Cause:
    """The cause for an alarm, given by etcd's number. `alone`: no other member has a store to
    repair it from. `disk` is a sole voter's, if it is known."""
    match alarm:
        case rpc_pb2.NOSPACE if disk is not None and is_critical(disk):
            return full_disk(member, member_id, disk)
        case rpc_pb2.NOSPACE:
            return full_quota(member, member_id, revision, space, here)
        case rpc_pb2.CORRUPT:
            return _corrupt(member, member_id, alone=alone)
        case _:
            text = f"a client raised alarm {alarm} for {member}"
            return StatusCode.ALARM.cause(text, "run `etcdctl alarm disarm` to clear it", member_id)


def _corrupt(member: str, member_id: int, *, alone: bool) -> Cause:
    text = (
        f"CORRUPT: the store of {member} is damaged or inconsistent with other members, and writes "
        "are rejected"
    )
    command = f"kvshim repair --member {member_argument(member, member_id)}"
    advice = [Step("replace its store", command)]
    if alone:
        advice = [
            Step("rebuild its store, which is refused if it would lose a key", "kvshim repair")
        ]
    elif not member_id:
        text = "CORRUPT: members have inconsistent data, and writes are rejected"
        advice = [
            Step("decide which member has the wrong data, since kvshim cannot tell"),
            Step("replace its store", "kvshim repair --member NAME", loses="what only it holds"),
        ]
    return StatusCode.CORRUPT.cause(text, advice, member_id)


def _corrupt_unrepairable(member: MemberFacts) -> Cause:
    """The CORRUPT cause for a member that cannot be repaired now. Its store stays corrupt, so the
    alarm must stay active until it is repaired or removed."""
    name = member.display_name
    remove = f"kvshim remove-node {member_argument(name, member.id)}"
    disarm = Step("clear the alarm if it stays", "etcdctl alarm disarm")
    cause = _corrupt(name, member.id, alone=False)
    if member.is_spare:
        rejoin = Step("move its data directory aside before it rejoins")
        return cause.with_advice(
            [Step("remove it, since a spare cannot be repaired", remove), disarm, rejoin]
        )
    if_lost = under("if it is permanently lost", [Step("remove it", remove), disarm])
    return cause.with_advice([Step(f"start {name}"), *cause.plan, *if_lost])
