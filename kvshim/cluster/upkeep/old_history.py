"""Decides how far a store at its quota compacts by itself. Pure."""

from collections import deque
from typing import Final

from kvshim.cluster.upkeep.reserve_rules import Level
from kvshim.cluster.upkeep.usage import StoreUsage

KEPT_SECONDS: Final = 30.0
"""Watches that reconnect, and lists in pages, need this much history."""

GOAL_SHARE: Final = 0.78
"""Of the quota: just below the warning."""

MUCH_SHARE: Final = 0.05
LEAST_SHARE: Final = 0.005
"""Of the quota. A compaction reads the whole store, so it has to free much, unless less ends a
refusal."""

_PAGE_BYTES_PER_BYTE_MAX: Final = 2.0


class OldHistory:
    """Knows which revisions are old enough to go. After a start, none is for `KEPT_SECONDS`."""

    def __init__(self) -> None:
        self._recent: deque[tuple[float, int]] = deque()
        self._old_revision = 0
        self._full_revision = 0
        """The last revision at which the store was full. Later history is the clients' matter."""
        self._page_bytes_per_byte = 1.0

    def note(self, now: float, revision: int, *, is_full: bool) -> None:
        """Record the store's revision, about once a second."""
        self._recent.append((now, revision))
        while now - self._recent[0][0] >= KEPT_SECONDS:
            _, self._old_revision = self._recent.popleft()
        if is_full:
            self._full_revision = revision

    def relieved(self) -> None:
        """The store is below the warning: compact nothing until it is full again."""
        self._full_revision = 0

    def makes_room(self, level: Level, usage: StoreUsage) -> bool:
        """True if the store is below its quota without its old history, and that is much."""
        old = max((size for at, size in usage.freed if at <= self._old_revision), default=0)
        size = (usage.total_bytes - old) * self._page_bytes_per_byte
        return old > MUCH_SHARE * level.quota and size < level.quota

    def choose(self, level: Level, usage: StoreUsage) -> int | None:
        """The revision to compact to now, if any. No compaction may be under way."""
        self._page_bytes_per_byte = level.in_use / max(1, usage.total_bytes)
        scale = min(self._page_bytes_per_byte, _PAGE_BYTES_PER_BYTE_MAX)
        newest = min(self._old_revision, self._full_revision)
        target, freed = None, 0.0
        for revision, size in usage.freed:
            if revision > newest:
                break
            target, freed = revision, size * scale
            if level.in_use - freed <= GOAL_SHARE * level.quota:
                return target
        wanted = min(MUCH_SHARE * level.quota, level.history_allowed / 2)
        if level.in_use >= level.quota:
            wanted = min(wanted, level.in_use - level.quota)
        return target if freed > max(wanted, LEAST_SHARE * level.quota) else None
