"""Finds damage: reads every stored version again, slowly, and compares it with its checksum.

A scrub goes through `history` and then `kv` in steps, each a short read of its own. Every version
must have the checksum that it was written with, encode to the stored bytes, and be found through
the index. Every live key must name a version that agrees with it. A mismatch means that this
member's disk changed what was written; `kvshim.cluster.integrity` handles it. A reader thread.
"""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Final, Protocol

from kvshim.store.backend import statements as sql
from kvshim.store.backend.version_ids import revision_of, sub_of
from kvshim.store.mvcc.encoding import checksum, encode_deletion, encode_put
from kvshim.store.mvcc.view import ReadView

STEP_ROWS: Final = 128


@dataclass(frozen=True, slots=True)
class Damage:
    """One damaged row, described for the operator."""

    location: str
    reason: str


class Readable(Protocol):
    """The store that a scrub reads."""

    def read(self) -> AbstractContextManager[ReadView]:
        """A snapshot."""


class Scrub:
    """One pass over the store. Call `step` until `finished`, with pauses in between."""

    def __init__(self, store: Readable) -> None:
        self._store = store
        self._after_id: int | None = 0
        self._after_key: bytes | None = b""
        self.rows_total = 0
        self.damage_total = 0

    @property
    def finished(self) -> bool:
        """True when all rows were checked."""
        return self._after_id is None and self._after_key is None

    @property
    def location(self) -> str:
        """The position of the next step, for the operator."""
        if self._after_id is not None:
            return f"key versions starting at revision {revision_of(self._after_id)}"
        return f"live keys starting at {self._after_key!r}"

    def step(self) -> list[Damage]:
        """Check some rows. Raises `StorageError` where SQLite itself finds damage."""
        if self._after_id is not None:
            damage = self._step_versions(self._after_id)
        elif self._after_key is not None:
            damage = self._step_live(self._after_key)
        else:
            damage = []
        self.damage_total += len(damage)
        return damage

    def _step_versions(self, after_id: int) -> list[Damage]:
        with self._store.read() as view:
            rows = view.rows(sql.SCRUB_VERSIONS, (after_id, STEP_ROWS))
        self.rows_total += len(rows)
        self._after_id = rows[-1][0] if len(rows) == STEP_ROWS else None
        damage = []
        for row in rows:
            reason = _what_is_wrong(row)
            if reason:
                location = f"revision {revision_of(row[0])}.{sub_of(row[0])}"
                damage.append(Damage(location, reason))
        return damage

    def _step_live(self, after_key: bytes) -> list[Damage]:
        with self._store.read() as view:
            rows = view.rows(sql.SCRUB_LIVE, (after_key, STEP_ROWS))
        self.rows_total += len(rows)
        self._after_key = rows[-1][0] if len(rows) == STEP_ROWS else None
        return [
            Damage(f"key {key!r}", "the key's row does not match its latest stored version")
            for key, agrees in rows
            if not agrees
        ]


def first_damage(view: ReadView) -> Damage | None:
    """Check all rows of a database in one snapshot, up to the first damaged one."""
    scrub = Scrub(_SingleView(view))
    while not scrub.finished:
        if damage := scrub.step():
            return damage[0]
    return None


@dataclass(frozen=True, slots=True)
class _SingleView:
    view: ReadView

    def read(self) -> AbstractContextManager[ReadView]:
        return nullcontext(self.view)


def _what_is_wrong(row: tuple[Any, ...]) -> str | None:
    version_id, create_id, version, lease, deleted, crc, key, head, tail, value, indexed = row
    if checksum(head, tail, value) != crc:
        return "the row's checksum does not match"
    revision = revision_of(version_id)
    if deleted:
        expected = encode_deletion(key, revision), b""
    else:
        expected = encode_put(key, revision_of(create_id), revision, version, value, lease)
    if (head, tail) != expected:
        return "the row's columns do not match its encoded form"
    if not indexed:
        return "the row is missing from the index"
    return None
