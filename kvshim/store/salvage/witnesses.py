"""Gathers what four trees say about the keys: `kv`, `history`, its index, and `ended`.

It goes into the scratch database (`backend.salvage_statements`). Values stay in the old file.
"""

from collections.abc import Iterator
from typing import Final

from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.raw_trees import TreeGaps, TreeShape, typed
from kvshim.store.backend.session import Row, Session
from kvshim.store.backend.version_ids import last_id, revision_of
from kvshim.store.salvage.inputs import Version
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.report import Interrupted
from kvshim.store.salvage.versions import deletion, intact_version

_ADD_FOUND: Final = sql.insert("found", 9)
_SUPPLIED_PAGE: Final = 0


class Witnesses:
    """Reads the four trees."""

    def __init__(self, old: OldStore, scratch: Session, progress: SalvageProgress) -> None:
        self._old = old
        self._progress = progress
        self.scratch = scratch
        self.kv_gaps = self._read("kv", "named", 1, (bytes, int, int, int, int, int))
        self.ended_gaps = self._read("ended", "ended", 2, (bytes, int, int))
        self.index_gaps = self._read("history_life", "listed", 2, (int, int))
        self._history = old.tree("history", TreeShape(0, intact_version))
        self.history_gaps = self._history.gaps
        self._read_history()
        self.maybe_freed = set[tuple[bytes, int]]()
        """Key and id of each version that is in the file, but not in `history` or its index."""
        lacks_named = self.has(sql.ANY_NAMED_NOT_FOUND)
        self.are_tables_sound = not (self.kv_gaps or self.history_gaps or lacks_named)
        """True if `kv` and `history` have no gap, and the latter has all that the former names."""
        if lacks_named:
            self._scan_file()
        scratch.many(sql.RENUMBER, scratch.all(sql.MISNUMBERED))
        for row in self.rows(sql.LOST_DELETIONS):
            self.supply(deletion(*row))

    def rows(self, statement: str, *parameters: object) -> Iterator[Row]:
        """Query the scratch database. Raises `Interrupted`."""
        return self._progress.watched(self.scratch.iterate(statement, parameters))

    def has(self, statement: str, *parameters: object) -> bool:
        """True if the query finds a row."""
        return self.scratch.one(statement, parameters) is not None

    def newest_revision(self) -> int:
        """The highest one that a checksum or two trees attest."""
        return max(1, revision_of(self.scratch.all(sql.NEWEST_ATTESTED)[0][0]))

    def note_missing(self, revision: int) -> None:
        """Fill the table `missing`, for a store at this revision."""
        self.scratch.run(sql.NOTE_MISSING, (last_id(revision),))

    def supply(self, version: Version) -> None:
        """Add an intact version that the file lacks."""
        self.scratch.run(sql.insert("supplied", len(version)), version)
        self._add(version, _SUPPLIED_PAGE, 0)

    def kept_versions(self) -> Iterator[Version]:
        """Read the versions of the table `kept` again, in order. Raises `Interrupted`."""
        for version_id, create_id, crc, page, offset in self.rows(sql.KEPT):
            if page == _SUPPLIED_PAGE:
                row = self.scratch.one(sql.SUPPLIED, (version_id,))
            else:
                row = self._history.row_at(page, offset)
            if row is None or (version := Version(version_id, create_id, *row[2:])).crc != crc:
                raise Interrupted(f"page {page} of the store changed between two reads")
            yield version

    def _read(self, name: str, into: str, key_columns: int, kinds: tuple[type, ...]) -> TreeGaps:
        tree = self._old.tree(name, TreeShape(key_columns, typed(*kinds)))
        rows = (row.columns for row in self._progress.watched(tree.rows()))
        self.scratch.many(sql.insert(into, len(kinds)), rows)
        return tree.gaps

    def _read_history(self) -> None:
        done, file_bytes = 0, self._old.pages.count * self._old.pages.size
        for columns, page, offset in self._history.rows():
            done += self._add(Version(*columns), page, offset)
            self._progress.at(done, file_bytes)

    def _scan_file(self) -> None:
        """Find present versions below a broken interior page. Freed pages hold other ones too."""
        for number in self._progress.watched(range(1, self._old.pages.count + 1)):
            for columns, page, offset in self._history.strays(number):
                version = Version(*columns)
                if self.has(sql.IS_NAMED, version.key, version.id, version.version):
                    self._add(version, page, offset)
                    if self.scratch.changes() and not self._may_be_in_trees(version):
                        self.maybe_freed.add((version.key, version.id))

    def _may_be_in_trees(self, version: Version) -> bool:
        return (
            version.id in self.history_gaps
            or version.create_id in self.index_gaps
            or self.has(sql.IS_LISTED, version.create_id, version.id)
        )

    def _add(self, row: Version, page: int, offset: int) -> int:
        """Returns the size of the pair."""
        size = len(row.head) + len(row.value) + len(row.tail)
        numbers = (row.create_id, row.id, row.version, row.lease, size, row.crc)
        self.scratch.run(_ADD_FOUND, (row.key, *numbers, page, offset))
        return size
