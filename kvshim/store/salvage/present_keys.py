"""Decides which keys exist, and at which version.

The newest claim about a key counts, be it its row in `kv` or an intact version. Where the two
disagree, the index of `history` decides. A key on which no two of them agree is named.
"""

from typing import Final, NamedTuple

from kvshim.base.types import KeyRange
from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.version_ids import first_id
from kvshim.store.salvage.price import SalvagePrice
from kvshim.store.salvage.report import Grade
from kvshim.store.salvage.witnesses import Witnesses

_ADD_PRESENT: Final = sql.insert("present", 6)


class _Claim(NamedTuple):
    create_id: int
    id: int
    version: int
    """0 for a deletion."""
    lease: int
    size: int
    is_listed: bool

    def follows(self, other: _Claim) -> bool:
        """Two numbers must say so, because one may be damaged."""
        is_later = (self.create_id, self.version) > (other.create_id, other.version)
        return is_later and self.id > other.id


class PresentKeys:
    """Fills the table `present`."""

    def __init__(self, seen: Witnesses, compact_revision: int, price: SalvagePrice) -> None:
        self._seen = seen
        self._price = price
        self._uncompacted_id = first_id(compact_revision)

    def decide(self) -> None:
        scratch = self._seen.scratch
        scratch.run(sql.DROP_MISSPELLED)
        is_corrected = scratch.changes() > 0
        for (key,) in self._seen.rows(sql.ALL_KEYS):
            named = self._claim(sql.NEWEST_NAMED, key)
            present, is_certain = self._judge(key, named, self._claim(sql.NEWEST_FOUND, key))
            is_corrected |= present != named
            if present:
                scratch.run(_ADD_PRESENT, (key, *present[:-1]))
            if not is_certain:
                self._price.doubt(KeyRange.of(key, b""))
        if is_corrected:
            self._price.limit(Grade.INFERRED, "the list of keys is damaged, and must be rebuilt")
        if self._may_lack_unknown_keys():
            # They need not be in a gap of `kv`, whose bounds may come from an outdated page.
            self._price.doubt(KeyRange(b"", None))

    def _claim(self, statement: str, key: bytes) -> _Claim | None:
        row = self._seen.scratch.one(statement, (key,))
        return None if row is None else _Claim(*row)

    def _judge(
        self, key: bytes, named: _Claim | None, found: _Claim | None
    ) -> tuple[_Claim | None, bool]:
        """The key's present version, if it has one, and whether that is certain."""
        seen = self._seen
        newest = named if named and (not found or named.follows(found)) else found
        assert newest is not None
        is_absent_from_kv = not named and key not in seen.kv_gaps
        is_index_readable = newest.create_id not in seen.index_gaps
        if not newest.version:
            return None, newest is found
        if seen.has(sql.IS_ENDED, key, newest.create_id):
            return None, not named
        # An entry on a torn page of the index may end in garbage.
        outvotes_index = named == found and seen.are_tables_sound and not is_index_readable
        if not outvotes_index and seen.has(sql.HAS_MISSING_SUCCESSOR, newest.create_id, newest.id):
            return None, is_absent_from_kv and key in seen.ended_gaps  # then that is its deletion
        if (key, newest.id) in seen.maybe_freed and newest.id < self._uncompacted_id:
            return newest, False  # `kv` may be outdated, and the key deleted and compacted since
        if named == found or (newest.is_listed and is_index_readable):
            # Damage can hide a version from a compaction, which still removes its deletion.
            may_be_deleted = is_absent_from_kv and newest.id < self._uncompacted_id
            return newest, not may_be_deleted
        # From here on the claim stands alone.
        if newest is named:
            is_lost = not is_index_readable and newest.id in seen.history_gaps
            return named if is_lost else None, is_lost
        if is_absent_from_kv:  # an outdated page may show a life that was compacted since
            return None, is_index_readable and newest.id < self._uncompacted_id
        return None if seen.history_gaps.reach(newest.id) else newest, False

    def _may_lack_unknown_keys(self) -> bool:
        """May there be keys of which neither `kv` nor `history` shows the name?"""
        seen = self._seen
        unknown = (version_id for (version_id,) in seen.rows(sql.OF_UNKNOWN_KEYS))
        if seen.kv_gaps:
            return any(unknown) or bool(seen.index_gaps and seen.history_gaps)
        # Unless the life has ended, some page of `kv` is outdated.
        is_lost = any(each >= self._uncompacted_id or each in seen.history_gaps for each in unknown)
        return is_lost and not seen.ended_gaps
