"""Leaves out the steps that a failure does not need. Each try is a week, so groups go first."""

from collections.abc import Callable

from tests.system.weeks.plan import Week


def shrink(week: Week, still_fails: Callable[[Week], bool], tries: int) -> Week:
    size = len(week.turns) // 2
    while size:
        end = len(week.turns)
        while end > 0 and tries and len(week.turns) > size:
            tries -= 1
            shorter = week.without(range(max(0, end - size), end))
            if still_fails(shorter):
                week = shorter
            end -= size
        size //= 2
    return week
