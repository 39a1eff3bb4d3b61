"""Times as the backup commands print them, in a form that `restore --at` accepts. Pure."""

from __future__ import annotations

from typing import Final

from kvshim.base.text import utc

STEP_BACK_MS_MAX: Final = 5_000
"""A clock that goes back by more has shown times twice. Less is within a restore's precision."""


def format_time(time_ms: int) -> str:
    """To the second, rounded down."""
    return utc(time_ms // 1000)


def format_start(time_ms: int) -> str:
    """To the second, rounded up, so that `--at` with this time includes what began then."""
    return format_time(time_ms + 999)


def format_moment(time_ms: int) -> str:
    """With milliseconds."""
    return f"{format_time(time_ms)[:-1]}.{time_ms % 1000:03}Z"
