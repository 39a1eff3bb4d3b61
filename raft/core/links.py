"""What the core may ask about the network before a timeout ends a term.

The answers only postpone elections, so safety does not depend on them.
"""

from math import inf
from typing import Protocol

from raft.types import MemberId


class LinkTimes(Protocol):
    """The transport's measurements, in seconds. The methods must be quick, on any thread."""

    def patience_with(self, member: MemberId) -> float:
        """How long the link to this member may hold up its messages."""

    def patience(self) -> float:
        """How long any member's answer may take."""

    def since_progress(self, member: MemberId) -> float:
        """How long ago bytes of a long transfer from here arrived at this member."""


class LinkView:
    """`LinkTimes` in ticks. Without them, all links count as fast."""

    def __init__(self, times: LinkTimes | None = None, tick_seconds: float = 1.0) -> None:
        self._times = times
        self._tick_seconds = tick_seconds

    def patience_with(self, member: MemberId) -> float:
        return self._times.patience_with(member) / self._tick_seconds if self._times else 0.0

    def patience(self) -> float:
        return self._times.patience() / self._tick_seconds if self._times else 0.0

    def since_progress(self, member: MemberId) -> float:
        return self._times.since_progress(member) / self._tick_seconds if self._times else inf
