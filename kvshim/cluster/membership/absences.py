"""Which members are lost: down for too long, or in a crash loop. Pure."""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Final

STEADY_SECONDS_MAX: Final = 30.0
"""A member's absences are forgotten once it has been connected this long."""

CRASH_LOOP_ABSENCES: Final = 3
"""An upgrade that is followed by a reboot causes two."""

REPORTED_ABSENCES: Final = 5
"""An operator who restarts a node a few times needs no warning."""


@dataclass(slots=True)
class _Record:
    """The absences of one member since it was last steady."""

    first_at: float
    last_at: float
    count: int = 1
    reached_at: float = 0.0
    seconds: float = 0.0
    is_absent: bool = True


class Absences:
    """What one leader has seen of its members."""

    def __init__(self, lost_seconds: float) -> None:
        self._lost_seconds = lost_seconds
        self._steady_seconds = min(lost_seconds, STEADY_SECONDS_MAX)
        self._records: dict[int, _Record] = {}

    def clear(self) -> None:
        """Forget all absences."""
        self._records.clear()

    def lost(self, members: Iterable[int], reached: AbstractSet[int], now: float) -> set[int]:
        """Record who is reached now, and return the lost members. Called about once a second."""
        known, self._records = self._records, {}
        for member in members:
            record = known.get(member)
            if member not in reached:
                record = self._records[member] = record or _Record(now, now)
                if record.is_absent:
                    record.seconds += now - record.last_at
                else:
                    record.count += 1
                record.last_at, record.is_absent = now, True
            elif record is not None and now - record.last_at <= self._steady_seconds:
                record.reached_at, record.is_absent = now, False
                self._records[member] = record
        return {member for member, record in self._records.items() if self._is_lost(record)}

    def crashing(self) -> set[int]:
        """The members that keep leaving and returning, without those that now stay down."""
        return {
            member
            for member, record in self._records.items()
            if record.count >= REPORTED_ABSENCES
            and record.reached_at >= record.last_at - self._steady_seconds >= record.first_at
        }

    def _is_lost(self, record: _Record) -> bool:
        if record.count >= CRASH_LOOP_ABSENCES:
            return record.last_at - record.first_at >= self._lost_seconds
        return record.is_absent and record.seconds >= self._lost_seconds
