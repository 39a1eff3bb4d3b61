"""The diagnosis of running members that cannot be relied on, and the merging of reports. Pure."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause, MemberView, Severity
from kvshim.admin.status_codes import StatusCode, Trait, codes_with
from kvshim.advice.damage_steps import find_newest_data
from kvshim.advice.etcd_steps import stop_others
from kvshim.advice.machine import Machine
from kvshim.advice.member_steps import (
    IF_COPY,
)
from kvshim.base.advice import Step, under
from kvshim.base.text import name_or_id

OLD_CLUSTERS_DATA: Final = "the data of the old cluster"
_IF_NEW_IS_KEPT: Final = "if you keep the new cluster instead"

NOT_PROVED: Final = StatusCode.NOT_PROVED.cause(
    "it is unknown how many voters may fail, because the leader did not answer this member",
    "run `kvshim status` on the leader",
)


def impairments(causes: Iterable[Cause]) -> dict[int, Cause]:
    """By member, why it could not stand in for a failed voter, even if it is reachable."""
    warned = [cause for cause in causes if cause.severity is not Severity.INFO]
    symptoms_first = reversed(codes_with(Trait.IMPAIRS))  # so that a reason replaces them
    return {c.member_id: c for code in symptoms_first for c in warned if c.code == code}


def crash_loop(member: str, member_id: int) -> Cause:
    """A member keeps leaving the cluster and returning."""
    name = name_or_id(member, member_id)
    text = f"{name} keeps restarting or losing its connection"
    advice = f"check the log, the memory, the power supply and the network of {name}"
    return StatusCode.CRASH_LOOP.cause(text, advice, member_id)


def address_gone(member: str, member_id: int, url: str, advice: str) -> Cause:
    """A member runs without its peer address."""
    text = f"{member} cannot listen at its peer address {url}, so other nodes cannot reach it"
    return StatusCode.ADDRESS_GONE.cause(text, advice, member_id)


def not_storing(member: str, member_id: int) -> Cause:
    """A reachable voter lacks the write that the status has made."""
    name = name_or_id(member, member_id)
    text = f"{name} is reachable, but did not store a test write in time"
    advice = f"if it does not catch up, check the log, the disk and the network of {name}"
    return StatusCode.NOT_STORING.cause(text, advice, member_id)


def refuses_leader(
    member: Machine, member_id: int, reason: str, choice: Sequence[Step] = ()
) -> Cause:
    """A member's history differs from its leader's. `choice` comes from a comparison.

    Its own entries may all be empty, as on an old disk image. The others show it as a warning.
    """
    name = member.name
    text = f"{name} refuses the leader, and may have writes that the other members lack: {reason}"
    advice = choice or [
        Step("keep all data directories"),
        IF_COPY,
        *under("otherwise", find_newest_data(member)),
    ]
    return StatusCode.REFUSES_LEADER.cause(text, advice, member_id)


def refused_leader(member: str, member_id: int, choice: Sequence[Step]) -> Cause:
    """The same of a member that has since become unreachable."""
    cause = refuses_leader(
        Machine(name=member), member_id, "it reported that before it became unreachable", choice
    )
    return replace(cause, severity=Severity.WARNING)


def other_cluster(member: str, member_id: int, replacement: Sequence[Step]) -> Cause:
    """The node at a member's address has another cluster's data. Only a quorum can replace it."""
    text = (
        f"{member} runs in another cluster, probably because one of the two sides was started on "
        "an empty data directory or a restored snapshot"
    )
    if_ours = under("if it is this side", _disk_or_replacement(member, replacement))
    advice = [Step("check which side has your data"), *if_ours]
    return StatusCode.OTHER_CLUSTER.cause(text, advice, member_id)


def started_empty(member: str, member_id: int, replacement: Sequence[Step]) -> Cause:
    """A node reports this if it started empty while another cluster still lists it."""
    text = (
        f"{member} is a cluster of its own, but another cluster lists it as a member: it was "
        "probably started on an empty data directory"
    )
    keep = Step(
        "stop the members of the old cluster", condition=_IF_NEW_IS_KEPT, loses=OLD_CLUSTERS_DATA
    )
    advice = [*_disk_or_replacement(member, replacement), keep]
    return StatusCode.STARTED_EMPTY.cause(text, advice, member_id)


def started_restored(
    here: Machine,
    member_id: int,
    replacement: Sequence[Step],
    keep: Sequence[Step],
    *,
    stopped: bool,
) -> Cause:
    """`started_empty` after etcd's restore. `keep` follows once the old members have stopped."""
    text = (
        f"{here.name} is a cluster of its own, but another cluster lists it as a member: it was "
        "started on a snapshot that etcdutl restored"
    )
    back = Step(f"stop {here.name}, and start it on its earlier data directory")
    old = [back, *under("if that directory is lost", replacement)]
    new = [replace(stop_others(here), loses=OLD_CLUSTERS_DATA), *keep]
    advice = [*under("if you keep the old cluster", old), *under("if you keep the restore", new)]
    cause = StatusCode.STARTED_EMPTY.cause(text, advice, member_id)
    if stopped:
        return replace(cause, severity=Severity.CRITICAL, text=f"{text}, and has stopped serving")
    return cause


def _disk_or_replacement(member: str, replacement: Sequence[Step]) -> list[Step]:
    mount = Step(f"stop {member}, mount its disk and start it again")
    return [mount, *under(f"if the data of {member} is lost", replacement)]


def stopped_empty(started: Cause, recovery: Sequence[Step]) -> Cause:
    """`started_empty`, once the node has proof."""
    text = f"{started.text} or an old disk, and has stopped serving"
    stopped = replace(started, severity=Severity.CRITICAL, text=text)
    return stopped.with_advice([*started.plan, *under(_IF_NEW_IS_KEPT, recovery)])


def not_reported(member: str, member_id: int, severity: Severity) -> Cause:
    """A member runs, but did not answer the call for its status."""
    name = name_or_id(member, member_id)
    text = f"{name} did not answer this member, so its problems are unknown"
    advice = f"run `kvshim status` on {name}, and check its log"
    return StatusCode.NOT_REPORTED.cause(text, advice, member_id, severity=severity)


def with_serving_members(
    causes: Iterable[Cause], withdrawn_id: int, have_written: Iterable[MemberView]
) -> list[Cause]:
    """A withdrawn member's own status is critical, so its cause says who serves in its place."""
    names = ", ".join(sorted(view.name for view in have_written if not view.alarms))
    return [
        replace(cause, text=f"{cause.text}; the cluster serves reads and writes through {names}")
        if names and (cause.code, cause.member_id) == (StatusCode.STORE_DAMAGED, withdrawn_id)
        else cause
        for cause in causes
    ]


def as_warnings(causes: Iterable[Cause]) -> list[Cause]:
    """Another member's causes. That its requests fail does not mean that this member's do."""
    return [
        replace(cause, severity=Severity.WARNING) if cause.severity is Severity.CRITICAL else cause
        for cause in causes
    ]


def attributed(reports: Mapping[int, Sequence[Cause]], names: Mapping[int, str]) -> Iterator[Cause]:
    """The causes that front ends report. One that only some of them have names its front end."""
    shared = set.intersection(*({cause.text for cause in causes} for causes in reports.values()))
    for member, causes in reports.items():
        for cause in causes:
            if cause.member_id or cause.text in shared:
                yield cause
            else:
                name = names.get(member, f"{member:x}")
                yield replace(cause, text=f"on {name}, {cause.text}", member_id=member)
