"""Checks a complete store that may have been copied during writes, or may have lost its WAL.

Such a file may mix pages of different moments. The check reads all of it. The calling thread is the
store's only user.
"""

from __future__ import annotations

from collections.abc import Callable

from kvshim.store.backend import statements as sql
from kvshim.store.backend.version_ids import REVISION_MAX, last_id, revision_of
from kvshim.store.mvcc.scrub import Scrub
from kvshim.store.mvcc.store import REVISIONS_SKIPPED, Store


def find_damage(store: Store, on_progress: Callable[[int], None] = lambda _: None) -> str:
    """The first problem found, or "". Calls `on_progress` with the number of versions checked."""
    if problem := store.backend.quick_check():
        return problem
    with store.read() as view:
        ((found,),) = view.rows(sql.NEWEST_AT, (0, last_id(REVISION_MAX)))
        newest = 1 if found is None else revision_of(found)
        # Every revision after the last compaction has a version, except skipped ones.
        missing = 0 if view.revision <= view.compact_revision else view.revision - newest
        if newest > view.revision or 0 < missing < REVISIONS_SKIPPED:
            return (
                f"the latest key version has revision {newest}, but the store is at revision"
                f" {view.revision}"
            )
    scrub = Scrub(store)
    while not scrub.finished:
        if damage := scrub.step():
            return f"{damage[0].location}: {damage[0].reason}"
        on_progress(scrub.rows_total)
    return ""
