"""Members that have just joined and are still starting, which needs no warning. Event loop."""

from collections.abc import Callable, Sequence, Set
from typing import Final

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.base.text import name_or_id
from kvshim.pb.kvshim.member_pb2 import Member

START_SECONDS_MAX: Final = 20.0
"""A joined member that is not reached within this time is reported as unreachable."""


class Newcomers:
    """Remembers when members were admitted by `kvshim join`, until they are first seen."""

    def __init__(self, members: Sequence[Member], now: Callable[[], float]) -> None:
        self._members = {member.id: member for member in members}
        self._now = now
        self._admitted: dict[int, float] = {}

    def update(self, members: Sequence[Member]) -> None:
        """Record the new list of members."""
        for member in members:
            if member.id not in self._members and member.managed and member.learner:
                self._admitted[member.id] = self._now()
        self._members = {member.id: member for member in members}

    def causes(self, reached: Set[int]) -> list[Cause]:
        """A note for each member that is still starting."""
        self._admitted = {
            member: admitted
            for member, admitted in self._admitted.items()
            if member in self._members and self._members[member].learner
            if member not in reached and self._now() - admitted < START_SECONDS_MAX
        }
        names = {
            member: name_or_id(self._members[member].name, member) for member in self._admitted
        }
        return [
            StatusCode.STARTING.cause(f"{name} has just joined and is starting", "", member)
            for member, name in names.items()
        ]
