"""Describes what fills a store, and how to get space. Pure.

No step deletes an object, or says which to delete: the user chooses them with `kvshim select`.
"""

import math
from dataclasses import replace
from typing import Final

from kvshim.admin.space import KeyGroup, SpaceReport, StoreSize
from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, under
from kvshim.base.text import format_age, format_size
from kvshim.cluster.upkeep.disk_space import NEARLY_FULL_BYTES
from kvshim.cluster.upkeep.reserve_rules import reserve_bytes

_QUOTA_FACTORS: Final = (2, 1.5)


def describe(space: SpaceReport) -> str:
    """Sentences about the largest groups, without the last full stop."""
    runaways = [_group(each) for each in space.largest if each.is_runaway]
    others = "; ".join(_group(each) for each in space.largest if not each.is_runaway)
    if not runaways:
        return f"No runaway is known. Largest: {others}"
    text = f"A possible runaway explains most of the recent growth: {runaways[0]}"
    return f"{text}. Largest of the rest: {others}" if others else text


def _group(group: KeyGroup) -> str:
    what = group.resource or (f"keys under {group.folder}" if group.folder else "keys")
    if group.etcd_prefix:
        what += f" of {group.etcd_prefix}"
    details = [format_size(group.live_bytes), _age(group)]
    if group.is_spread:
        details.append(f"in {group.namespaces:,} namespaces")
    elif group.namespace:
        details.append(f"{group.namespace_keys:,} in namespace {group.namespace}")
    if group.is_history:
        details.append(f"plus {format_size(group.history_bytes)} of old versions")
    if group.rewritten:
        details.append("above all of " + f"{group.namespace}/{group.rewritten}".lstrip("/"))
    if group.writer:
        details.append(f"written by {group.writer}")
    return f"{group.keys:,} {what} ({', '.join(details)})"


def _age(group: KeyGroup) -> str:
    if group.newest_seconds is None:
        return "age unknown"
    newest = format_age(group.newest_seconds)
    if group.oldest_seconds is None:
        return f"at least {newest} old"
    oldest = format_age(group.oldest_seconds)
    return f"{oldest} old" if newest == oldest else f"{newest} to {oldest} old"


def cure(space: SpaceReport, revision: int, here: Machine) -> list[Step]:
    """For a store that accepts the writes of a deletion."""
    return [
        _larger_quota(space, here),
        *_snapshot(space, revision, here),
        *_free_space(space, revision, here),
    ]


def cure_under_alarm(space: SpaceReport, revision: int, here: Machine) -> list[Step]:
    """Under NOSPACE, Kubernetes cannot delete most objects: it updates them first."""
    group = space.largest[0] if space.largest else None
    if space.reserve_bytes or (group is not None and group.resource and not group.is_history):
        again = _kvshim(here, "when the alarm has cleared, see how to free the space", "status")
        return [_larger_quota(space, here), again]
    steps = cure(space, revision, here)
    if not steps[-1].loses:
        steps += under("if you cannot wait", [_compact(here, revision)])
    return [
        *steps,
        Step("wait for the alarm to clear, which it does when 10% of the quota is free"),
    ]


def _larger_quota(space: SpaceReport, here: Machine) -> Step:
    """A quota that fits every disk, or else the disk space that one needs."""
    sizes = space.sizes
    if not sizes:
        text = "restart the members one at a time with a larger --quota-backend-bytes"
        return Step(text, condition="if the disks have room")
    least = max(min(each.quota for each in sizes), *(each.in_use for each in sizes))
    for factor in _QUOTA_FACTORS:
        quota = math.ceil(factor * least / (1 << 20)) << 20
        needed = quota + reserve_bytes(quota)
        step = here.raise_quota(f"{quota >> 20}MiB")
        if any(each.quota > quota for each in sizes):
            step = replace(step, text=f"{step.text} (except members with more)")
        # A snapshot takes as much as the store has now, so the rest is for the whole larger store.
        if all(_fits(each, needed) for each in sizes):
            return replace(step, text=f"to keep all data, {step.text}")
    free = format_size(needed + NEARLY_FULL_BYTES)
    text = (
        f"to keep all data, first make sure that every member runs and has {free} of free disk "
        f"space, and only then {step.text}"
    )
    return replace(step, text=text)


def _fits(size: StoreSize, more_bytes: int) -> bool:
    return size.disk_spare is not None and more_bytes <= size.disk_spare


def _snapshot(space: SpaceReport, revision: int, here: Machine) -> list[Step]:
    """The member needs room for a temporary copy too. A later snapshot gets another name."""
    known = [each for each in space.sizes if each.disk_spare is not None]
    if not (known and all(_fits(each, 2 * each.in_use) for each in known)):
        return []
    return [here.save_snapshot(revision, "before you remove anything, save a snapshot")]


def _free_space(space: SpaceReport, revision: int, here: Machine) -> list[Step]:
    group, compact = space.largest[0] if space.largest else None, _compact(here, revision)
    if group is None:
        return [
            _kvshim(here, "on a node, see what takes the space", "du"),
            Step("choose what to delete, if anything, as docs/full-store.md describes"),
            *under("if old versions take the space", [compact]),
        ]
    steps = under("if that growth is not intended", [_stop(group)] if group.is_runaway else [])
    if group.is_history and not space.is_compacted:
        text = "turn on automatic compaction: give every member --auto-compaction-retention=1h"
        return [*steps, Step(text, loses="versions older than an hour"), compact]
    if group.is_history and group.compactor_revision is None:
        return [*steps, Step("lower --auto-compaction-retention", loses="older versions"), compact]
    if group.is_history:
        return [*steps, Step("delete nothing: compaction frees old versions within ten minutes")]
    if not group.resource:
        text = "delete keys of your choice, and compact at the newest revision"
        delete = Step(text, condition="if some are not needed", loses="them, and all old versions")
        return [*steps, _kvshim(here, "see the largest keys", "du", "--by", "key"), delete]
    tenant = [f"--etcd-prefix={group.etcd_prefix}"] if group.etcd_prefix else []
    look = _kvshim(here, "see their groups, and how to choose", "select", group.resource, *tenant)
    return [*steps, *under(f"if some {group.resource} are not needed", [look])]


def _kvshim(here: Machine, text: str, *words: str) -> Step:
    return Step(text, here.kvshim(*words), here, needs=Needs.RUNNING_NODE)


def _compact(here: Machine, revision: int) -> Step:
    return Step(
        "compact the store",
        here.etcdctl("compact", str(revision)) if revision else "",
        here,
        loses="the old versions of all keys, unless backups hold them",
        needs=Needs.RUNNING_NODE,
    )


def _stop(group: KeyGroup) -> Step:
    if not group.writer:
        return Step("stop or fix the program that causes it")
    if group.writer.startswith(("kube-", "kubelet", "kubelite", "k3s")):  # it must keep running
        return Step(f"fix the workload for which {group.writer} writes")
    return Step(f"stop or fix {group.writer}")
