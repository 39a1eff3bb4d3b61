"""The diagnosis of stores and disks that are full, or filling up. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.space import SpaceReport, StoreSize
from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.base.advice import Step
from kvshim.cluster.operator.cluster_facts import ClusterFacts, StoreFacts, is_near_quota
from kvshim.cluster.operator.culprit_advice import cure, cure_under_alarm, describe
from kvshim.cluster.upkeep.disk_space import is_nearly_full, spare_bytes
from kvshim.cluster.upkeep.reserve_rules import DiskRoom, disk_room
from kvshim.cluster.upkeep.usage import name_list
from kvshim.pb.etcd import rpc_pb2
from kvshim.store.backend.disk_reserve import DiskUsage

_STILL_SERVED: Final = "only reads, deletes and compactions are allowed"
_FREE_DISK: Final = "free up space on that disk"


def store_causes(facts: ClusterFacts) -> Iterator[Cause]:
    """The causes before the alarm NOSPACE."""
    if any(alarm == rpc_pb2.NOSPACE for _, alarm in facts.alarms):
        return
    yield from _quota_causes(facts)
    for store in facts.stores:
        if store.space.disk_is_low:
            yield _low_disk(facts, store)
        elif store.disk is not None and is_nearly_full(store.disk):
            left = store.disk.free >> 20
            text = (
                f"the disk of {store.member} has only {left} MiB left, and the member will exit if "
                "it fills up"
            )
            yield StatusCode.DISK_NEAR.cause(text, _FREE_DISK, store.member_id)


def _low_disk(facts: ClusterFacts, store: StoreFacts) -> Cause:
    """A front end refuses only its own clients, and raises no alarm when nothing fits."""
    code, others_serve = StatusCode.NOSPACE, not all(s.space.disk_is_low for s in facts.stores)
    effect = (
        "only Leases, deletes and some updates are allowed; as it fills further, `kubectl delete` "
        "is refused too"
    )
    if facts.on_front_ends and others_serve and store.member_id != facts.observer_id:
        code, effect = StatusCode.DISK_NEAR, "it refuses writes of its own clients"
    elif disk_room(store.disk) is DiskRoom.NONE:
        effect = _STILL_SERVED
    text = f"the disk of {store.member} is nearly full, and {effect}"
    return code.cause(text, _FREE_DISK, store.member_id)


def space_of(facts: ClusterFacts, member_id: int) -> SpaceReport:
    """A member's report. All have the same keys, and the observer's search is the newest."""
    reports = {store.member_id: store.space for store in facts.stores}
    own = reports.get(member_id, SpaceReport())
    here = reports.get(facts.observer_id, own)
    searched = next((each for each in (here, own, *reports.values()) if each.largest), own)
    sizes = [
        StoreSize(each.in_use, each.quota, None if each.disk is None else spare_bytes(each.disk))
        for each in facts.stores
        if each.quota > 0
    ]
    if sizes and any(m.id not in reports and not m.is_spare for m in facts.members):
        sizes.append(replace(sizes[0], disk_spare=None))
    return replace(
        own,
        largest=searched.largest,
        is_compacted=searched.is_compacted,
        sizes=sizes,
    )


def full_quota(
    member: str, member_id: int, revision: int, space: SpaceReport, here: Machine
) -> Cause:
    """A store has used up its quota and any reserve, which raises the alarm NOSPACE."""
    text = f"NOSPACE: the store of {member} has reached its quota, and {_STILL_SERVED}"
    advice = cure_under_alarm(space, revision, here)
    return StatusCode.NOSPACE.cause(_named(text, space), advice, member_id)


def full_disk(member: str, member_id: int, disk: DiskUsage) -> Cause:
    """A member has raised NOSPACE for its disk."""
    text = f"NOSPACE: the disk of {member} has {disk.free >> 20} MiB left, and {_STILL_SERVED}"
    advice = "free up space on that disk; the alarm then clears automatically"
    return StatusCode.NOSPACE.cause(text, advice, member_id)


def _quota_causes(facts: ClusterFacts) -> Sequence[Cause]:
    stores = [
        replace(store, space=space_of(facts, store.member_id))
        for store in sorted(facts.stores, key=lambda store: store.member_id)
    ]
    if full := [store for store in stores if store.is_full]:
        return [
            full_quota(s.member, s.member_id, facts.revision, s.space, facts.here) for s in full
        ]
    if refusing := [s for s in stores if s.space.refused or s.space.refuses_new_keys]:
        return [_refusing(max(refusing, key=lambda s: s.in_use / s.quota), facts)]
    if near := [store for store in stores if is_near_quota(store.in_use, store.quota)]:
        return list(_near(near, facts))
    forecasts = {s.space.full_in_seconds: s for s in stores if s.space.full_in_seconds is not None}
    if forecasts:
        return [_forecast(forecasts[min(forecasts)], min(forecasts), facts)]
    return []


def _refusing(store: StoreFacts, facts: ClusterFacts) -> Cause:
    space = store.space
    if space.refuses_new_keys:
        severity, refused = Severity.CRITICAL, "nearly all new keys"
    else:
        severity = Severity.WARNING
        refused = f"new {name_list(space.refused, space.refused_count)}"
    used = max(0, store.in_use - store.quota) * 100 // max(1, space.reserve_bytes)
    text = (
        f"{refused} are refused, because the store of {store.member} has used its "
        f"{store.quota >> 20} MiB quota and {used}% of the reserve"
    )
    return _with_cure(StatusCode.QUOTA_REFUSING.cause(text, severity=severity), space, facts)


def _near(stores: Sequence[StoreFacts], facts: ClusterFacts) -> Iterator[Cause]:
    """The advice is long, so only the first store has it."""
    for store in stores:
        refused = "the largest resources" if store.space.reserve_bytes else "writes"
        text = (
            f"the store of {store.member} uses {store.in_use * 100 // store.quota}% of its "
            f"{store.quota >> 20} MiB quota, and {refused} are rejected from 100%"
        )
        cause = StatusCode.QUOTA_NEAR.cause(text, member_id=store.member_id)
        if store is stores[0]:
            yield _with_cure(cause, store.space, facts)
        else:
            yield cause.with_advice(f"follow the advice about the store of {stores[0].member}")


def _forecast(store: StoreFacts, seconds: int, facts: ClusterFacts) -> Cause:
    text = (
        f"the store of {store.member} is growing steadily, and will reach its "
        f"{store.quota >> 20} MiB quota in about {max(1, round(seconds / 3600))} h"
    )
    return _with_cure(StatusCode.QUOTA_FORECAST.cause(text), store.space, facts)


def _with_cure(cause: Cause, space: SpaceReport, facts: ClusterFacts) -> Cause:
    """The cause with what fills the store, and how to get space."""
    steps = cure(space, facts.revision, facts.here)
    if space.disk_is_low:
        steps.insert(0, Step("free up disk space first, or `kubectl delete` may be refused"))
    return replace(cause, text=_named(cause.text, space)).with_advice(steps)


def _named(text: str, space: SpaceReport) -> str:
    return f"{text}. {describe(space)}" if space.largest else text
