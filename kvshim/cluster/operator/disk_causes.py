"""The diagnosis of slow and hanging disks, and of damaged Raft logs. Pure."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.cluster.operator.cluster_facts import DiskFacts, MemberFacts
from kvshim.pb.kvshim.member_pb2 import SlowLeaderReplaced
from raft.stalls import HANG_SECONDS

WRITE_WARN_SECONDS: Final = 0.5
"""At this latency the cause becomes a warning: clients' writes take seconds."""

_CHECK_DISK: Final = "check the disk and the kernel log of that machine"


def disk_causes(disks: Iterable[DiskFacts]) -> Iterator[Cause]:
    """The causes about these disks."""
    for disk in disks:
        if disk.awaits_refill:
            text = (
                f"the Raft log of {disk.member} was damaged, and has not yet been restored from a "
                "leader"
            )
            yield StatusCode.LOG_DAMAGED.cause(text, _CHECK_DISK, disk.member_id)
        if disk.stalled_seconds >= HANG_SECONDS:
            waited = f"{disk.stalled_seconds:.0f} s"
            text = f"a disk write on {disk.member} has been stalled for {waited}"
            yield StatusCode.DISK_HANGS.cause(text, _CHECK_DISK, disk.member_id)
        elif disk.is_slow:
            severity = (
                Severity.WARNING if disk.write_seconds >= WRITE_WARN_SECONDS else Severity.INFO
            )
            took = f"{disk.write_seconds * 1000:.0f} ms"
            text = f"the disk of {disk.member} is slow: a write takes {took}"
            advice = "move its data directory to a faster disk, or move other load off this one"
            yield StatusCode.SLOW_DISK.cause(text, advice, disk.member_id, severity=severity)
        if disk.replaced is not None:
            yield _leader_replaced(disk, disk.replaced)


def _leader_replaced(disk: DiskFacts, replaced: SlowLeaderReplaced) -> Cause:
    minutes = replaced.seconds_ago // 60
    when = f"{minutes:.0f} min ago" if minutes else "less than a minute ago"
    own, others = replaced.write_seconds * 1000, replaced.others_seconds * 1000
    text = (
        f"{disk.member} gave up leadership {when} because its disk was slow: a write took "
        f"{own:.0f} ms there, and {others:.0f} ms on the other voters"
    )
    return StatusCode.SLOW_LEADER_REPLACED.cause(text, _CHECK_DISK, disk.member_id)


def with_disk_state(member: MemberFacts, causes: Iterable[Cause]) -> MemberFacts:
    """The member with the disk state from these causes, which may exclude it from the quorum."""
    codes = {cause.code for cause in causes if cause.member_id == member.id}
    return replace(
        member,
        disk_hangs=StatusCode.DISK_HANGS in codes,
        awaits_refill=StatusCode.LOG_DAMAGED in codes,
    )
