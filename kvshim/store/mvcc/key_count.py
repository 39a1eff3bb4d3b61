"""The number of live keys, without a read for each scrape of the metrics. Any thread."""

from kvshim.base.types import KeyRange
from kvshim.store.mvcc.view import ReadView


class KeyCount:
    """Counts the keys of one database once, and then follows its batches."""

    def __init__(self) -> None:
        self._growth = (-1, 0)
        """The revision after the last batch, and how many keys all batches have added."""
        self._initial: int | None = None

    def add(self, revision: int, keys: int) -> None:
        """Count a batch that has ended at `revision`."""
        self._growth = (revision, self._growth[1] + keys)

    def known(self) -> int | None:
        """The number, or None if it takes a `count`."""
        return None if self._initial is None else self._initial + self._growth[1]

    def count(self, view: ReadView) -> int:
        """Count the keys of a snapshot that has just begun. Takes tens of milliseconds."""
        revision, added = self._growth
        keys = view.count(KeyRange(b"", None))
        if revision == view.revision:
            self._initial = keys - added
        return keys
