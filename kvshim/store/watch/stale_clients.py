"""Recognizes the watches that resume with what a damaged store has served. Event loop.

On an idle store, a client that has listed again starts at the same revision as before. So each
client is told only once for each range.
"""

from typing import Final

from kvshim.store.watch.watcher import WatchSpec

RECONNECT_SECONDS: Final = 600.0
"""Clients retry within two minutes. Later, such a watch only reads the history, which is intact."""

TOLD_MAX: Final = 20_000

_FIRST_EVENT: Final = 2
"""A watch from this revision on gets every change, so its client has read nothing."""


class StaleClients:
    """The clients of a store that may have been wrong up to `revision`."""

    def __init__(self, revision: int, now: float) -> None:
        self.last_start = revision + 1
        self._ends_at = now + RECONNECT_SECONDS
        self._told: set[int] = set()

    def must_list_again(self, peer: str, spec: WatchSpec, present: int, now: float) -> bool:
        """True if this new watch must end as compacted. The store is at revision `present`."""
        if now > self._ends_at or len(self._told) >= TOLD_MAX:
            return False
        if not _FIRST_EVENT < spec.start_revision <= self.last_start:
            return False
        # A script makes a new connection each time, and must not be told for ever.
        may_be_fresh = spec.start_revision > present
        client = peer.rpartition(":")[0] if may_be_fresh else peer
        watch = hash((client, spec.keys.start, spec.keys.end))
        is_new = watch not in self._told
        self._told.add(watch)
        return is_new
