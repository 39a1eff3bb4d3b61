"""Leaves out the steps and variants that a failure does not need.

Each try is a week, so groups go first.
"""

from collections.abc import Callable

from tests.system.weeks.plan import Week


def shrink(week: Week, still_fails: Callable[[Week], bool], tries: int) -> Week:
    tried = {week}

    def attempt(shorter: Week) -> None:
        nonlocal week
        if shorter not in tried and len(tried) <= tries:
            tried.add(shorter)
            if still_fails(shorter):
                week = shorter

    attempt(week.without_variants(week.variants))
    size = len(week.turns) // 2
    while size:
        for end in range(len(week.turns), 0, -size):
            if len(week.turns) > size:
                attempt(week.without(range(max(0, end - size), end)))
        size //= 2
    for variant in week.variants:
        attempt(week.without_variants([variant]))
    return week
