"""Collects the losses of a salvage, and the findings that lower its grade."""

from collections.abc import Iterator
from typing import Final

from kvshim.base.types import KeyRange
from kvshim.store.backend import salvage_statements as sql
from kvshim.store.backend.session import Session
from kvshim.store.salvage.report import Grade, Loss, LossKind

_LOST: Final = "the current version of a key is unreadable"
_UNCERTAIN: Final = "keys may be missing, outdated, or back after their deletion"


class SalvagePrice:
    """Single keys can be many, so they are in the scratch database."""

    def __init__(self, scratch: Session) -> None:
        self._scratch = scratch
        self._others: list[Loss] = []
        self._ranges: dict[KeyRange, str] = {}
        self.warnings: list[str] = []
        self.ceiling = Grade.WHOLE, ""
        """The grade if there are no losses, and the reason for it."""

    def limit(self, grade: Grade, reason: str) -> None:
        if grade < self.ceiling[0]:
            self.ceiling = grade, reason

    def lose(self, kind: LossKind, text: str) -> None:
        """Add a loss of something other than keys."""
        self._others.append(Loss(kind, text))

    def warn(self, kind: LossKind, text: str) -> None:
        """Like `lose`, with a warning."""
        self.lose(kind, text)
        self.warnings.append(text)

    def has_lost(self, *kinds: LossKind) -> bool:
        """True if `lose` was called with one of these."""
        return any(loss.kind in kinds for loss in self._others)

    def doubt(self, keys: KeyRange) -> None:
        """Name keys as uncertain."""
        if keys.is_single:
            self._scratch.run(sql.insert("doubted", 1), (keys.start,))
        elif not keys.is_empty:
            self._ranges.setdefault(keys, _UNCERTAIN)

    def doubt_everything(self, text: str) -> None:
        """Name all keys as uncertain, with a warning."""
        self._ranges[KeyRange(b"", None)] = text
        self.warnings.append(text)

    def doubts(self, keys: KeyRange) -> bool:
        """True if one of the keys is uncertain."""
        following = self._scratch.one(sql.NEXT_DOUBTED, (keys.start,))
        if following is not None and keys.contains(following[0]):
            return True
        return any(map(keys.overlaps, self._ranges))

    def losses(self) -> Iterator[Loss]:
        """All of them. Single keys come last, so that a shortened list hides only those."""
        yield from self._others
        for keys, text in self._ranges.items():
            yield Loss(LossKind.UNCERTAIN, text, keys)
        for (key,) in self._scratch.iterate(sql.LOST_KEYS):
            yield Loss(LossKind.KEY, _LOST, KeyRange.of(key, b""))
        for (key,) in self._scratch.iterate(sql.DOUBTED):
            yield Loss(LossKind.UNCERTAIN, _UNCERTAIN, KeyRange.of(key, b""))
