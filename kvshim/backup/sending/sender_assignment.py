"""Assigns one backup sender to each destination. Runs on the leader. Pure except for the clock.

The leader chooses a member that can send, and that can continue the current timeline. Among those
it prefers followers, because the leader is busier, and then the current sender. Two simultaneous
senders are harmless.

Together with the send interval of 4 s, these timeouts keep the data loss below 10 s if the sender
fails.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import PurePath
from typing import Annotated, Any, Final, Self

from kvshim.admin.status import BackupReport
from kvshim.backup.layout.position import Position
from kvshim.base.json_values import JsonObject, Key, from_json, to_json

SILENT_SECONDS: Final = 2.5
"""Members ask once a second. A sender that has not asked for this long is replaced."""

GONE_SECONDS: Final = 8.0
"""The report of a member that has not asked for this long is no longer shown."""

GATHER_SECONDS: Final = 1.5
"""The leader waits this long for members that start together before assigning a sender."""


@dataclass(frozen=True, slots=True)
class AssignmentRequest:
    """What a member with --backup-to sends to the leader."""

    report: BackupReport
    first_index: int = 0
    """The oldest entry in the member's log."""
    position: Position | None = None
    clock_ms: int = 0
    """The member's wall clock."""
    stamp_ms: int = 0
    """The newest running time that the member has seen on a full backup."""
    mount_point: str = ""
    """`DataDisk.mount_point`. Empty for an object store."""
    allows_pacing: bool = False
    """`BackupPacing.is_allowed`."""

    def lacks_mount_of(self, other: AssignmentRequest) -> bool:
        """Is this member's folder a bare mount point, where the other has a disk or a share?

        Different folders alone are no sign of that: each member may have a disk of its own.
        """
        return (
            self.report.url == other.report.url
            and self.report.destination_id != other.report.destination_id
            and PurePath(self.mount_point) in PurePath(other.mount_point).parents
        )

    def to_json(self) -> JsonObject:
        """On the wire the report's keys are at the top level, and its id is named `member`."""
        values = to_json(self)
        report = values.pop("report")
        member = report.pop("member_id")
        return {**report, **values, "member": member}

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Self:
        """Raises `ValueError`."""
        return from_json(cls, {**values, "report": {**values, "member_id": values.get("member")}})


@dataclass(frozen=True, slots=True)
class Assignment:
    """The leader's answer."""

    may_send: Annotated[bool, Key("turn")]
    position: Position | None = None
    """The last position that the sender reported."""
    clock_ms: int = 0
    """The sender's wall clock now, as the leader estimates it."""
    stamp_ms: int = 0
    """The newest running time that a member of this destination has seen."""
    allows_pacing: bool = False
    """Do all members of this destination allow it?"""


@dataclass(frozen=True, slots=True)
class SenderCandidate:
    """A member with --backup-to, and its last request."""

    asked_at: float
    request: AssignmentRequest

    @property
    def destination(self) -> str:
        return self.request.report.destination_id


@dataclass(slots=True)
class _DestinationState:
    """What the leader knows about one destination."""

    known_since: float
    sender: int | None = None
    position: Position | None = None
    clock_offset_ms: float = 0.0
    """The sender's wall clock minus the leader's monotonic clock."""


class SenderAssignment:
    """Assigns senders. Every member has one, and uses it while it is the leader."""

    def __init__(self, own_id: int, now: Callable[[], float]) -> None:
        self._own_id = own_id
        self._now = now
        self._candidates: dict[int, SenderCandidate] = {}
        self._destinations: dict[str, _DestinationState] = {}

    def ask(self, request: AssignmentRequest) -> Assignment:
        """Answer a member's request: may it send now, and how far have the backups got?

        A sender loses its assignment only when it asks, and no other member starts before that.
        """
        now, member = self._now(), request.report.member_id
        if not self.candidates():
            self._destinations.clear()  # left from an earlier term
        candidate = self._candidates[member] = SenderCandidate(now, request)
        rivals = {
            other: rival
            for other, rival in self._candidates.items()
            if rival.destination == candidate.destination and rival.asked_at > now - SILENT_SECONDS
        }
        state = self._destinations.setdefault(candidate.destination, _DestinationState(now))
        if state.sender not in rivals:  # an earlier leader may have assigned this member
            state.sender = member if request.report.sends else None
        if state.sender == member and request.report.sends:
            state.position = request.position
            state.clock_offset_ms = request.clock_ms - now * 1000
        best = min(rivals, key=lambda other: self._rank(other, state))
        is_gathered = now >= state.known_since + GATHER_SECONDS or request.position is not None
        if state.sender is None and member == best and is_gathered:
            state.sender = member
        elif state.sender == member and member != best:
            state.sender = None
        return Assignment(
            may_send=state.sender == member,
            position=state.position,
            clock_ms=int(state.clock_offset_ms + now * 1000),
            stamp_ms=max(rival.request.stamp_ms for rival in rivals.values()),
            allows_pacing=all(rival.request.allows_pacing for rival in rivals.values()),
        )

    def candidates(self) -> Mapping[int, SenderCandidate]:
        """Members that want to send, by id."""
        late = self._now() - GONE_SECONDS
        self._candidates = {
            member: candidate
            for member, candidate in self._candidates.items()
            if candidate.asked_at > late
        }
        return self._candidates

    def reports(self) -> list[BackupReport]:
        """The members' last reports, with at most one sender for each destination.

        A replaced sender's report is out of date. A member that cannot open its destination is
        assigned an unknown one, which does not count beside a known one with the same URL.
        """
        by_age = sorted(self.candidates().values(), key=lambda candidate: candidate.asked_at)
        reports = [candidate.request.report for candidate in by_age]
        senders = {report.destination_id: report for report in reports if report.sends}
        opened_urls = {report.url for report in reports if report.destination_id}
        if "" in senders and senders[""].url in opened_urls:
            del senders[""]
        shown = (replace(report, sends=report in senders.values()) for report in reports)
        return sorted(shown, key=lambda report: report.member_id)

    def _rank(self, member: int, state: _DestinationState) -> tuple[bool, bool, bool, bool, int]:
        """What speaks against a member as the sender, the gravest first. The lowest rank wins."""
        request, is_sender = self._candidates[member].request, member == state.sender
        is_failing = bool(request.report.error)
        needs_new_timeline = not is_sender and not _can_continue(request, state.position)
        is_leader = member == self._own_id
        return is_failing, needs_new_timeline, is_leader, not is_sender, member


def _can_continue(request: AssignmentRequest, position: Position | None) -> bool:
    """Could the member continue the timeline?

    A member that has just joined lacks the entries before its snapshot.
    """
    return (
        position is not None
        and bool(position.full_backup_index)
        and request.report.key == position.key
        and request.first_index <= position.at.index + 1
    )
