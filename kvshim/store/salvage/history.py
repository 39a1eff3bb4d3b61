"""Decides whether old versions are kept: all that a compaction would leave, or none."""

from typing import NamedTuple

from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.version_ids import first_id, last_id
from kvshim.store.salvage.position import StorePosition
from kvshim.store.salvage.witnesses import Witnesses


class _Link(NamedTuple):
    key: bytes
    create_id: int
    id: int
    version: int
    """0 for a deletion."""
    is_present: bool
    is_listed: bool
    is_ended: bool
    is_listed_first: bool

    def continues(self, previous: _Link) -> bool:
        is_same_life = (self.key, self.create_id) == (previous.key, previous.create_id)
        return is_same_life and self.version in (0, previous.version + 1)

    def may_begin(self, compacted_id: int) -> bool:
        """After an import, a key's oldest stored version need not be version 1."""
        is_confirmed = self.version > 0 or self.is_listed or self.is_ended
        is_oldest = self.version == 1 or self.id <= compacted_id or self.is_listed_first
        return is_confirmed and is_oldest


def choose_versions(seen: Witnesses, position: StorePosition) -> bool:
    """Fill the table `kept`, once the present keys are known. True if the history is whole."""
    compacted = first_id(position.compact_revision), last_id(position.compact_revision)
    is_whole = (
        position.is_known
        and not (seen.history_gaps and seen.index_gaps)
        and not any(seen.rows(sql.LOST_KEYS))
        and not seen.has(sql.ANY_NEEDED_MISSING, *compacted)
        and _are_lives_unbroken(seen, compacted)
    )
    if is_whole:
        seen.scratch.run(sql.KEEP_NEEDED, compacted)
    else:
        seen.scratch.run(sql.KEEP_PRESENT, (first_id(position.revision),) * 2)
    return is_whole


def _are_lives_unbroken(seen: Witnesses, compacted: tuple[int, int]) -> bool:
    """True if each life runs without a hole to its deletion or its present version."""
    previous: _Link | None = None
    for link in map(_Link._make, seen.rows(sql.NEEDED_BY_KEY, *compacted)):
        if not (link.continues(previous) if previous else link.may_begin(compacted[1])):
            return False
        if seen.history_gaps and not link.is_listed:  # then the index cannot vouch for the gaps
            return False
        previous = link if link.version and not link.is_present else None
    return previous is None
