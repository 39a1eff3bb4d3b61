"""A store's history, in the form in which models keep theirs."""

from kvshim.base.types import EventKind, KeyRange, Revision
from kvshim.store.mvcc.view import ReadView


def changes_since(view: ReadView, start: Revision) -> list[tuple[int, bytes, bool]]:
    """The revision and the key of each change, and whether it is a deletion."""
    changes = []
    while start <= view.revision:
        events, start = view.history(KeyRange(b"", None), start, view.revision, 1 << 30)
        changes += [(each.revision, each.key, each.kind is EventKind.DELETE) for each in events]
    return changes
