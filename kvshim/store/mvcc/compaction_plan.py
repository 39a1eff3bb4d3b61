"""What a compaction learns without reading the history: the data's size, and what may be dead.

Both work in steps, between the writer's batches. They only save work, so on damage they give the
answer that makes the compaction read everything. Apply thread.
"""

import json
from typing import Final

from kvshim.base.errors import CorruptStore
from kvshim.base.types import KeyRange, Revision
from kvshim.store.backend import statements as sql
from kvshim.store.backend.session import Session
from kvshim.store.backend.version_ids import first_id, last_id

CANDIDATES_MAX: Final = 32_768
"""About 1 MiB of ids. Removing more versions than that visits much of the history anyway."""

_KEY_ROWS: Final = 512
_INDEX_ROWS: Final = 2048
"""Keys, and entries of the index, in a step: about a dozen pages."""


class LiveSize:
    """Finds out whether the pairs that are alive at a revision exceed a size.

    Unlike the size of the file, that is the same on all members.
    """

    def __init__(self, at: Revision, bytes_max: int) -> None:
        self._last_id = last_id(at)
        self._bytes_left = bytes_max
        self._keys = KeyRange(b"", None)

    @property
    def is_large(self) -> bool:
        """The answer, after the last step."""
        return self._bytes_left < 0

    def step(self, session: Session) -> bool:
        """Add some keys. True if another step must follow."""
        try:
            row = session.all(*sql.EXTENT_AT.bind(self._keys, self._last_id, _KEY_ROWS))[0]
        except CorruptStore:
            return False
        if not (isinstance(row[0], int) and isinstance(row[2], bytes)) or row[2] < self._keys.start:
            return False
        self._bytes_left -= row[0]
        self._keys = self._keys.after(row[2])
        return not self.is_large


class DeadCandidates:
    """Finds the versions that are dead at a revision, by the index of lives and the ended lives."""

    def __init__(self, at: Revision) -> None:
        self._at = at
        self._after_life = 0
        self._after_key = b""
        self._found: list[int] = []
        self.ids: list[int] | None = None
        """After the last step: all of them in order, or None if the history must be searched."""

    def step(self, session: Session) -> bool:
        """Visit some lives. True if another step must follow."""
        try:
            return self._add_replaced(session)
        except CorruptStore:
            return False

    def _add_replaced(self, session: Session) -> bool:
        after, last = self._after_life, last_id(self._at)
        until = session.all(sql.NTH_LIFE, (after, last, _INDEX_ROWS))[0][0]
        if until is None:
            return self._add_tombstones(session, self._after_key)
        if not isinstance(until, int) or until <= after:
            return False
        ((ids,),) = session.all(sql.REPLACED_IN_LIVES, (after, until, last, CANDIDATES_MAX + 1))
        self._after_life = until
        return self._add(ids)

    def _add_tombstones(self, session: Session, after: bytes) -> bool:
        parameters = (after, _KEY_ROWS, first_id(self._at), CANDIDATES_MAX + 1)
        ((until, ids),) = session.all(sql.ENDED_BEFORE, parameters)
        if until is None:
            self.ids = sorted(self._found)
        if not isinstance(until, bytes) or until <= after:
            return False
        self._after_key = until
        return self._add(ids)

    def _add(self, ids: str) -> bool:
        self._found += json.loads(ids)
        return len(self._found) <= CANDIDATES_MAX
