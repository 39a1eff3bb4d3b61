"""The diagnosis of alarms, and of stores and disks that are about to raise one. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause, Severity
from kvshim.cluster.operator.cluster_facts import (
    ClusterFacts,
    MemberFacts,
    Quorum,
    member_argument,
)
from kvshim.cluster.upkeep.alarms import alarm_name
from kvshim.cluster.upkeep.disk_space import is_critical, is_nearly_full
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage

QUOTA_WARN_SHARE: Final = 0.8
"""Warn once this share of the quota is in use."""

_STILL_SERVED: Final = "only reads, deletes and compactions are allowed"


def alarm_causes(facts: ClusterFacts) -> Iterator[Cause]:
    members = {member.id: member for member in facts.members}
    disks = {store.member_id: store.disk for store in facts.stores if not store.is_full}
    if Quorum.of(facts.members).voters > 1:
        disks = {}  # only a sole voter raises the alarm for its disk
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
            yield Cause("alarm-left", Severity.CRITICAL, text, advice, member_id)
        else:
            alone = sum(not each.is_spare for each in facts.members) == 1
            yield alarm_cause(alarm, name, member_id, facts.revision, alone=alone, disk=disk)


def alarm_cause(
    alarm: int,
    member: str,
    member_id: int,
    revision: int,
    *,
    alone: bool,
    disk: DiskUsage | None = None,
) -> Cause:
    """The cause for an alarm, given by etcd's number. `alone`: no other member has a store to
    repair it from. `disk` is a sole voter's, if it is known."""
    match alarm:
        case rpc_pb2.NOSPACE if disk is not None and is_critical(disk):
            return _full_disk(member, member_id, disk)
        case rpc_pb2.NOSPACE:
            return _full_quota(member, member_id, revision)
        case rpc_pb2.CORRUPT:
            return _corrupt(member, member_id, alone=alone)
        case _:
            text = f"a client raised alarm {alarm} for {member}"
            return Cause(
                "alarm", Severity.WARNING, text, "run `etcdctl alarm disarm` to clear it", member_id
            )


def _full_quota(member: str, member_id: int, revision: int) -> Cause:
    """A store has reached its quota, which raises the alarm NOSPACE."""
    return Cause(
        "nospace",
        Severity.CRITICAL,
        f"NOSPACE: the store of {member} has reached its quota, and {_STILL_SERVED}",
        f"{_compact_advice(revision)}; the alarm clears automatically once 10% of the quota is "
        "free. If that is not enough, find large keys with `kvshim du`, delete them and compact "
        "again, or raise --quota-backend-bytes",
        member_id,
    )


def _full_disk(member: str, member_id: int, disk: DiskUsage) -> Cause:
    text = f"NOSPACE: the disk of {member} has {disk.free >> 20} MiB left, and {_STILL_SERVED}"
    advice = "free up space on that disk; the alarm then clears automatically"
    return Cause("nospace", Severity.CRITICAL, text, advice, member_id)


def _compact_advice(revision: int) -> str:
    """Advice: the command that drops all old versions of keys."""
    return f"run `etcdctl compact {revision or '<revision>'}` to discard old revisions"


def _corrupt(member: str, member_id: int, *, alone: bool) -> Cause:
    text = (
        f"CORRUPT: the store of {member} is damaged or inconsistent with other members, and writes "
        "are rejected"
    )
    advice = f"run `kvshim repair --member {member_argument(member, member_id)}`"
    if alone:
        advice = (
            f"if it has --backup-to, {advice}; otherwise restore from a backup, or accept the data "
            "loss: run `etcdctl alarm disarm`, overwrite or delete the damaged keys that the log "
            "names, and run `etcdctl compact` with the newest revision"
        )
    elif not member_id:
        text = "CORRUPT: members have inconsistent data, and writes are rejected"
        advice = (
            "decide which member has the wrong data, and run `kvshim repair --member` with its name"
        )
    return Cause("corrupt", Severity.CRITICAL, text, advice, member_id)


def _corrupt_unrepairable(member: MemberFacts) -> Cause:
    """The CORRUPT cause for a member that cannot be repaired now. Its store stays corrupt, so the
    alarm must stay active until it is repaired or removed."""
    name = member.display_name
    remove = f"kvshim remove-node {member_argument(name, member.id)}"
    cause = _corrupt(name, member.id, alone=False)
    if member.is_spare:
        advice = (
            f"a spare cannot be repaired: run `{remove}`, then `etcdctl alarm disarm` if the "
            "alarm stays, and empty its data directory before it rejoins"
        )
    else:
        advice = (
            f"start {name}, then {cause.advice}; if it is permanently lost, run `{remove}`, then "
            "`etcdctl alarm disarm` if the alarm stays"
        )
    return replace(cause, advice=advice)


def store_causes(facts: ClusterFacts) -> Iterator[Cause]:
    has_alarm = any(alarm == rpc_pb2.NOSPACE for _, alarm in facts.alarms)
    for store in facts.stores:
        if not has_alarm and store.is_full:
            yield _full_quota(store.member, store.member_id, facts.revision)
        elif not has_alarm and 0 < store.quota * QUOTA_WARN_SHARE <= store.in_use:
            text = (
                f"the store of {store.member} uses {store.in_use * 100 // store.quota}% of its "
                f"{store.quota >> 20} MiB quota; writes are rejected at 100%"
            )
            advice = (
                f"{_compact_advice(facts.revision)}, or raise --quota-backend-bytes; `kvshim du` "
                "shows what takes the space"
            )
            yield Cause("quota-near", Severity.WARNING, text, advice, store.member_id)
        if not has_alarm and store.disk is not None and is_nearly_full(store.disk):
            left = store.disk.free >> 20
            text = (
                f"the disk of {store.member} has only {left} MiB left, and the member will exit if "
                "it fills up"
            )
            yield Cause(
                "disk-near", Severity.WARNING, text, "free up space on that disk", store.member_id
            )
