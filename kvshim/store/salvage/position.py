"""Reads the table `state`, which counts only if the versions and the log agree with it."""

from dataclasses import dataclass
from typing import Final

from kvshim.store.backend.raw_trees import TreeShape, typed
from kvshim.store.backend.version_ids import REVISION_MAX, first_id
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from kvshim.store.salvage.logged import SalvageLog
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.witnesses import Witnesses

_STATE: Final = TreeShape(0, typed(*[int] * 8))


@dataclass(frozen=True, slots=True)
class StorePosition:
    """How far the old store is."""

    revision: int
    compact_revision: int
    index: int
    term: int
    is_known: bool = True
    """If not, it stands at the end of the log: no entry may be applied twice."""


def read_position(old: OldStore, seen: Witnesses, log: SalvageLog) -> StorePosition:
    """Raises `Compacted` if the log begins after the store's last entry."""
    rows, _ = old.small_table("state", _STATE)
    newest = seen.newest_revision()
    if len(rows) == 1:
        stored = StorePosition(*rows[0][1:5])
        is_possible = stored.index >= 0 and rows[0][5] <= stored.compact_revision
        if (
            is_possible
            and _matches_versions(stored, newest, seen)
            and log.continues(stored.index, stored.term)
        ):
            return stored
    return StorePosition(newest, newest, log.last, log.last_term(), is_known=False)


def _matches_versions(stored: StorePosition, newest: int, seen: Witnesses) -> bool:
    """As in `mvcc.scrub`, a revision has a version unless it was compacted or skipped."""
    revision = stored.revision
    if not (-1 <= stored.compact_revision <= revision and newest <= revision <= REVISION_MAX):
        return False
    return (
        revision in (newest, stored.compact_revision)
        or revision - newest >= REVISIONS_SKIPPED
        or first_id(revision) in seen.history_gaps
    )
