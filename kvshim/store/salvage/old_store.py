"""Finds the tables of a damaged store, and refuses a file from which nothing can be trusted."""

from typing import Final

from kvshim.base.version import FORMAT_VERSION
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.opening import has_foreign_wal
from kvshim.store.backend.raw_pages import FIRST_ROOT, RawPages
from kvshim.store.backend.raw_trees import RawTree, TreeShape, typed
from kvshim.store.backend.session import Row
from kvshim.store.salvage.inputs import SalvageSource
from kvshim.store.salvage.report import Interrupted, Unsalvageable
from raft.storage.database import has_content

_SCHEMA: Final = TreeShape(0, typed(int, bytes, bytes, int, bytes))
_TABLES: Final = {"kv", "history", "history_life", "ended", "leases", "alarms", "meta", "state"}
_AUTH_TABLES: Final = {"auth", "auth_users", "auth_roles"}


class OldStore:
    """Raises `Unsalvageable`."""

    def __init__(self, source: SalvageSource, pages: RawPages) -> None:
        self.source = source
        self._opened_stamp = self._stamp()
        self.ignores_wal = source.may_ignore_wal and has_foreign_wal(source.path)
        self.pages = pages.without_wal() if self.ignores_wal else pages
        self._pages_with_wal = pages
        self._roots = _roots_in(self.pages)
        self.has_auth = not _AUTH_TABLES.isdisjoint(self._roots)
        self.format_version = self.pages.user_version
        if not self._has_whole_schema() or not self.format_version:
            raise Unsalvageable(
                f"the first page of {source.path}, which lists its tables, is damaged, or the file"
                " is not a kvshim store"
            )
        if self.format_version > FORMAT_VERSION:
            raise Unsalvageable(
                f"{source.path} has format version {self.format_version}, but this binary only"
                f" supports up to {FORMAT_VERSION}"
            )
        if not source.may_ignore_wal and has_foreign_wal(source.path):
            raise Unsalvageable(f"{source.path} does not match its WAL file")

    def tree(self, name: str, shape: TreeShape) -> RawTree:
        return RawTree(self.pages, self._roots[name], shape)

    def small_table(self, name: str, shape: TreeShape) -> tuple[list[Row], bool]:
        """The valid rows, and whether those are all. A node has these tables in memory too."""
        tree = self.tree(name, shape)
        return [row.columns for row in tree.rows()], not tree.gaps

    def rows_with_wal(self, name: str, shape: TreeShape) -> list[Row] | None:
        """A small table's valid rows if even an ignored WAL counts; None without such a table."""
        pages = self._pages_with_wal
        root = _roots_in(pages).get(name)
        return None if root is None else [row.columns for row in RawTree(pages, root, shape).rows()]

    def require_unchanged(self) -> None:
        """Raise `Interrupted` if the pages that were read may be of different moments."""
        if self._stamp() != self._opened_stamp:
            raise Interrupted(f"{self.source.path} was modified while it was being read")

    def _stamp(self) -> list[tuple[int, int]]:
        files = filter(has_content, (self.source.path, wal_of(self.source.path)))
        return [(file.stat().st_mtime_ns, file.stat().st_size) for file in files]

    def _has_whole_schema(self) -> bool:
        """A schema that has lost the tables of users would turn authentication off."""
        end = FIRST_ROOT + len(self._roots)
        if sorted(self._roots.values()) != list(range(FIRST_ROOT, end)):
            return False
        if self.has_auth:
            return self._roots.keys() >= _TABLES | _AUTH_TABLES
        has_more_roots = all(map(self.pages.is_root, range(end, end + len(_AUTH_TABLES))))
        return self._roots.keys() >= _TABLES and not has_more_roots


def _roots_in(pages: RawPages) -> dict[str, int]:
    rows = [row.columns for row in RawTree(pages, 1, _SCHEMA).rows()]
    return {name.decode("latin-1"): root for _, name, _, root, _ in rows if root}
