"""The times of restore points, printed in a form that `restore --at` accepts. Pure."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from kvshim.base.text import format_age as format_seconds
from kvshim.base.text import utc

STEP_BACK_MS_MAX: Final = 5_000
"""A clock that goes back by more has shown times twice. Less is within a restore's precision."""


def latest_time(times_ms: Sequence[int]) -> int:
    """The restore point of a state, from the times of its parts in the order of the log.

    A time that is well after the last one came from another clock, and would promise writes that
    the state may lack.
    """
    return max(each for each in times_ms if each <= times_ms[-1] + STEP_BACK_MS_MAX)


def format_time(time_ms: int) -> str:
    """To the second, rounded down."""
    return utc(time_ms // 1000)


def format_start(time_ms: int) -> str:
    """To the second, rounded up, so that `--at` with this time includes what began then."""
    return format_time(time_ms + 999)


def format_moment(time_ms: int) -> str:
    """With milliseconds."""
    return f"{format_time(time_ms)[:-1]}.{time_ms % 1000:03}Z"


def format_age(time_ms: int, now: datetime) -> str:
    """The rough age of a time, such as `5m ago`."""
    seconds = int(now.astimezone(UTC).timestamp()) - time_ms // 1000
    if seconds < -60:
        return "in the future"
    return f"{format_seconds(max(0, seconds))} ago"
