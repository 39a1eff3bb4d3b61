"""Empty files whose names record facts about a timeline. Pure.

docs/design/backups.md lists them.

A name that cannot be parsed belongs to another program, or to a later version, and is ignored.
"""

import re
from dataclasses import dataclass
from typing import Final, Self

from kvshim.backup.layout.names import TIME_PATTERN, time_ms, time_text

ABOUT: Final = "about/"
IDLE: Final = "idle/"

_ID: Final = "([0-9a-f]{16})"
_INDEX: Final = "([0-9]{20})"
_TIME: Final = f"({TIME_PATTERN})"
_OWNER: Final = re.compile(rf"{ABOUT}history-{_ID}-([0-9a-f]{{8}})-{_TIME}-{_INDEX}")
_AFTER: Final = re.compile(rf"{ABOUT}after-{_ID}-{_ID}-{_INDEX}-{_TIME}")
_GAP: Final = re.compile(rf"{ABOUT}gap-{_INDEX}-{_TIME}-{_TIME}")
_DISMISSED: Final = re.compile(rf"{ABOUT}dismissed-{_INDEX}")
_IDLE: Final = re.compile(rf"{IDLE}[0-9]{{15}}-{_INDEX}-{_TIME}")
_COUNTDOWN_FROM: Final = 10**15 - 1


@dataclass(frozen=True, slots=True, order=True)
class HistoryId:
    """Distinguishes clusters that have the same id."""

    founding: int
    """`kvshim.store.apply.members.founding_of`."""
    fork: int = 0


@dataclass(frozen=True, slots=True, order=True)
class TimelineOwner:
    """The history that a timeline belongs to."""

    history: HistoryId
    begun_ms: int
    """When the history sent its first backup, which may have expired."""
    first_index: int
    """The entry at which this timeline began."""

    @property
    def file(self) -> str:
        """The marker's name in the timeline."""
        history = f"{self.history.founding:016x}-{self.history.fork:08x}"
        return f"{ABOUT}history-{history}-{time_text(self.begun_ms)}-{self.first_index:020}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for another file."""
        if (fields := _fields(_OWNER, name)) is None:
            return None
        founding, fork, begun, first = fields
        return cls(HistoryId(int(founding, 16), int(fork, 16)), time_ms(begun), int(first))


@dataclass(frozen=True, slots=True, order=True)
class Mark:
    """A record of activity: at `time_ms`, the cluster's log ended with the entry `index`."""

    index: int
    time_ms: int

    @property
    def idle_file(self) -> str:
        """The name of the marker that an idle cluster sends. The newest one is listed first."""
        countdown = _COUNTDOWN_FROM - self.time_ms
        return f"{IDLE}{countdown:015}-{self.index:020}-{time_text(self.time_ms)}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for another file."""
        fields = _fields(_IDLE, name)
        return None if fields is None else cls(int(fields[0]), time_ms(fields[1]))


@dataclass(frozen=True, slots=True, order=True)
class Predecessor:
    """A cluster that was replaced by a restore or a recovery."""

    cluster_id: int
    founding: int
    """0 if it is unknown."""
    last: Mark
    """Its latest activity at that time. If the index is 0, only the time is known."""

    def refers_to(self, cluster_id: int, history: HistoryId | None) -> bool:
        """Is it that history? Where a founding id is unknown, the cluster id decides."""
        has_founding = history is None or self.founding in (0, history.founding)
        return self.cluster_id == cluster_id and has_founding

    def was_outlived_by(self, newest: Mark) -> bool:
        """Does `newest` show activity after the replacement?"""
        return newest > self.last if self.last.index else newest.time_ms > self.last.time_ms

    @property
    def file(self) -> str:
        """The marker's name in the successor's timelines."""
        last = f"{self.last.index:020}-{time_text(self.last.time_ms)}"
        return f"{ABOUT}after-{self.cluster_id:016x}-{self.founding:016x}-{last}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for another file."""
        if (fields := _fields(_AFTER, name)) is None:
            return None
        cluster_id, founding, index, time = fields
        return cls(int(cluster_id, 16), int(founding, 16), Mark(int(index), time_ms(time)))


@dataclass(frozen=True, slots=True, order=True)
class Gap:
    """A period in which commit times were not recorded. `index` ends the gap."""

    index: int
    from_ms: int
    to_ms: int

    @property
    def file(self) -> str:
        """The marker's name in the timeline."""
        return f"{ABOUT}gap-{self.index:020}-{time_text(self.from_ms)}-{time_text(self.to_ms)}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for another file."""
        fields = _fields(_GAP, name)
        return (
            None if fields is None else cls(int(fields[0]), time_ms(fields[1]), time_ms(fields[2]))
        )


@dataclass(frozen=True, slots=True)
class Dismissal:
    """The operator does not want this history back, as long as it ends with entry `index`."""

    index: int

    @property
    def file(self) -> str:
        """The marker's name in the timeline."""
        return f"{ABOUT}dismissed-{self.index:020}"

    @classmethod
    def parse(cls, name: str) -> Self | None:
        """None for another file."""
        fields = _fields(_DISMISSED, name)
        return None if fields is None else cls(int(fields[0]))


def _fields(pattern: re.Pattern[str], name: str) -> tuple[str, ...] | None:
    match = pattern.fullmatch(name)
    if match is None:
        return None
    try:
        for field in match.groups():
            if field.endswith("Z"):
                time_ms(field)
    except ValueError:
        return None
    return match.groups()
