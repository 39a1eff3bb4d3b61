"""Fills the holes in `history` with the intact versions of other members."""

from collections.abc import Sequence

from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.raw_trees import TreeGaps
from kvshim.store.backend.version_ids import first_id, last_id
from kvshim.store.salvage.inputs import Donor, Version
from kvshim.store.salvage.position import StorePosition
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.report import Unsalvageable
from kvshim.store.salvage.versions import intact_version
from kvshim.store.salvage.witnesses import Witnesses


class Donations:
    """Asks every donor for every hole, so that a disagreement between them shows."""

    def __init__(self, seen: Witnesses, position: StorePosition, progress: SalvageProgress) -> None:
        self._seen = seen
        self._position = position
        self._progress = progress
        self._silent: list[str] = []

    def collect(self, donors: Sequence[Donor]) -> tuple[str, ...]:
        """Returns the names of those that did not answer. Raises `Unsalvageable`."""
        seen, newest = self._seen, last_id(self._position.revision)
        holes, unfilled = TreeGaps(), TreeGaps()
        spans = {*seen.history_gaps.spans, *seen.rows(sql.MISSING_SPANS)}
        for low, high in sorted(spans, key=lambda span: span[0] or 0):
            holes.add(max(low or 0, 0), min(high or newest, newest))
        for first, last in holes.spans:
            answers = [self._ask(donor, first, last) for donor in self._progress.watched(donors)]
            if not any(answers):
                unfilled.add(first, last)
        if seen.history_gaps:
            seen.history_gaps = unfilled
        seen.note_missing(self._position.revision)
        return tuple(self._silent)

    def _ask(self, donor: Donor, first: int, last: int) -> bool:
        """True if the donor gave all that this store held in the span."""
        is_complete = True
        while first <= last and donor.name not in self._silent:
            given = donor.versions(first, last)
            if given is None or given.through_id < first:
                self._silent.append(donor.name)
                break
            for version in self._progress.watched(given.versions):
                if intact_version(version) != version:
                    is_complete = False
                elif first <= version.id <= last:
                    self._take(version, donor)
            is_complete &= given.is_complete and last_id(given.revision) >= last
            is_complete &= given.compact_revision <= self._position.compact_revision
            first = given.through_id + 1
        return is_complete and first > last

    def _take(self, version: Version, donor: Donor) -> None:
        seen = self._seen
        known = seen.scratch.all(sql.CHECKSUMS_AT, (version.id,))
        if known and (version.crc,) not in known:
            raise Unsalvageable(f"member {donor.name} has a different history than another member")
        if not known and not self._is_life_compacted(version):
            seen.supply(version)

    def _is_life_compacted(self, version: Version) -> bool:
        """True if this store is proven to have removed the life, which a donor may still hold."""
        seen = self._seen
        is_uncompacted = version.id >= first_id(self._position.compact_revision)
        if is_uncompacted or seen.has(sql.IS_KNOWN_LIFE, version.create_id):
            return False
        # Each life is in the index, and in either `kv` or `ended`.
        is_key_readable = version.key not in seen.kv_gaps and version.key not in seen.ended_gaps
        return is_key_readable or version.create_id not in seen.index_gaps
