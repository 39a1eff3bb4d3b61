"""The whole check of a store: its pages, its rows, and that its tables agree in both directions.

SQLite checks the pages and its own indexes, in one long read. The other steps are short reads of
bounded size, and each holds within its snapshot, so writes and compactions may run between them.
A large store's rows are checked during the long read, which passes their pages anyway; the short
reads then follow only to name the damage.

A mismatch means that a disk changed or lost what was written. One thread at a time.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass
from typing import Any, Final, Protocol

from kvshim.base.errors import CorruptStore, DamagedRow, ScanCancelled, StorageError
from kvshim.store.backend import scrub_statements as sql
from kvshim.store.backend.opening import is_damage
from kvshim.store.backend.page_check import (
    INTEGRITY_CHECK,
    RunReader,
    check_pages,
    check_pages_behind,
    is_large,
)
from kvshim.store.backend.schema import HAS_AUTH, READ_STATE
from kvshim.store.backend.session import Session, carry_on
from kvshim.store.backend.statements import COUNT_VERSIONS
from kvshim.store.backend.version_ids import revision_of, sub_of
from kvshim.store.mvcc.encoding import checksum, encode_deletion, encode_put
from kvshim.store.mvcc.hashing import HashRun
from kvshim.store.mvcc.store import REVISIONS_SKIPPED
from kvshim.store.mvcc.view import ReadView

STEP_ROWS: Final = 128
STEP_BYTES: Final = 4 << 20

_WRONG_CHECKSUM: Final = "the row's checksum does not match"


@dataclass(frozen=True, slots=True)
class Damage:
    """One finding, described for the operator. `reason` names no key: notifications quote it."""

    location: str
    reason: str
    row: DamagedRow | None = None
    """Set if the damage is in one version of a key."""


class Readable(Protocol):
    """The store that a scrub reads."""

    def read_committed(self) -> AbstractContextManager[ReadView]:
        """A snapshot of what the files hold."""

    def long_read(self) -> AbstractContextManager[Session]:
        """A connection that may read for minutes."""

    def raise_if_cancelled(self) -> None:
        """Raise `ScanCancelled` if the store's user is stopping."""


class Scrub:
    """One pass over the store. Call `step` until `finished`."""

    def __init__(
        self,
        store: Readable,
        on_progress: Callable[[int], None] | None = None,
        hashes: Sequence[HashRun] = (),
    ) -> None:
        """`on_progress` is called often, with the number of versions checked. It may raise.

        The pass finishes `hashes` too if the store is large and intact, which saves reading it.
        """
        self._store = store
        self._on_progress = on_progress
        self._row_proof = RowProof(hashes)
        self._steps = self._all_steps()
        self._is_cancelled = False
        self._newest_id = 0
        """Later versions are left to the next pass, or writes could keep this one from ending."""
        self._after_id = 0
        self.finished = False
        self.versions_total = 0

    def step(self) -> list[Damage]:
        """Check a part of the store.

        Raises `StorageError` for a failure that is no sign of damage; the pass cannot continue.
        """
        try:
            found = next(self._steps, None)
        except StorageError as error:
            if not is_damage(error):
                raise
            return [Damage("the file", str(error))]
        self.finished = found is None
        if not found:
            self._on_step()
        return found or []

    def cancel(self) -> None:
        """Make a long step fail soon. Any thread."""
        self._is_cancelled = True

    def _on_step(self) -> None:
        if self._is_cancelled:
            raise ScanCancelled("the check of the store was cancelled")
        self._store.raise_if_cancelled()
        if self._on_progress is not None:
            self._on_progress(max(self.versions_total, self._row_proof.versions))

    def _check_pages(self) -> str:
        with self._store.long_read() as session:
            if is_large(session):
                return check_pages_behind(self._row_proof, session, INTEGRITY_CHECK, self._on_step)
            return check_pages(session, INTEGRITY_CHECK, self._on_step)

    def _all_steps(self) -> Iterator[list[Damage]]:
        if problem := self._check_pages():
            yield [Damage("the file", f"SQLite's integrity check failed: {problem}")]
            return
        yield self._check_small_tables()
        if self._row_proof.holds:
            self.versions_total = self._row_proof.versions
            return
        while self._after_id < self._newest_id:
            yield self._check_versions()
        for statement, reason in (
            (sql.LIVE_KEYS, "the key's row does not match its latest stored version"),
            (sql.ENDED_KEYS, "the deleted key's row does not match its stored deletion"),
        ):
            after = b""
            while True:
                last, wrong = self._row(statement, (after, STEP_ROWS))
                yield [] if wrong is None else [Damage(f"key {wrong!r}", reason)]
                if last is None or last <= after:
                    break
                after = last

    def _row(self, statement: str, parameters: tuple[Any, ...]) -> tuple[Any, ...]:
        with self._store.read_committed() as view:
            return view.rows(statement, parameters)[0]

    def _check_small_tables(self) -> list[Damage]:
        checks = [sql.SMALL_TABLES]
        with self._store.read_committed() as view:
            if view.rows(HAS_AUTH, ()):
                checks.append(sql.AUTH_TABLES)
            is_valid = all(view.rows(check, ())[0][0] for check in checks)
            self._newest_id = view.rows(sql.NEWEST_ID, ())[0][0]
            revision, compact_revision = view.revision, view.compact_revision
        if not is_valid:
            return [Damage("the small tables", "a row has an impossible value")]
        newest = max(1, revision_of(self._newest_id))
        # Every revision after the last compaction has a version, except skipped ones.
        missing = 0 if revision <= compact_revision else revision - newest
        if newest > revision or 0 < missing < REVISIONS_SKIPPED:
            reason = (
                f"the latest key version has revision {newest}, but the store is at revision"
                f" {revision}"
            )
            return [Damage("the current revision", reason)]
        return []

    def _check_versions(self) -> list[Damage]:
        found: list[Damage] = []
        after, size = self._after_id, 0
        self._after_id = self._newest_id
        with (
            self._store.read_committed() as view,
            closing(view.iterate(sql.VERSIONS, (after, STEP_ROWS))) as rows,
        ):
            for row in rows:
                version_id: int = row[0]
                self._after_id = max(version_id, after + 1)
                self.versions_total += 1
                if reason := _what_is_wrong(row):
                    found.append(_damaged_version(version_id, row[6], reason))
                size += len(row[7]) + len(row[9])
                if size >= STEP_BYTES:
                    break
        return found


class RowProof(RunReader):
    """Shows in one pass over the versions that the short reads of a scrub would find nothing.

    The last version of each life confirms one row of `kv` or `ended`, and no two the same. If those
    tables have no more rows than that, no key needs to look up its version.
    """

    def __init__(self, hashes: Sequence[HashRun] = ()) -> None:
        self._hashes = hashes
        self.holds = False
        self.versions = 0
        self._confirmed_keys = 0

    def read(self, session: Session, after_id: int, until_id: int) -> None:
        with closing(session.iterate(sql.VERSIONS_AND_KEYS, (after_id, until_id))) as rows:
            for row in rows:
                if reason := _what_is_wrong(row):
                    raise CorruptStore(reason)
                self.versions += 1
                if row[-1] == sql.CONFIRMS_KEY:
                    self._confirmed_keys += 1
        for run in self._hashes:
            state = session.all(READ_STATE)[0]
            view = ReadView(session, state[0], state[1], None, walked_id=state[6])
            run.prepend_window(view, after_id, until_id)

    def finish(self, session: Session) -> None:
        has_seen_all = self.versions == session.number(COUNT_VERSIONS)
        self.holds = has_seen_all and self._confirmed_keys == session.number(sql.COUNT_KEYS)
        if self.holds:
            for run in self._hashes:
                run.join_windows()


def first_damage(view: ReadView, on_step: Callable[[], None] = carry_on) -> Damage | None:
    """Check a database that nobody changes, up to the first finding. Raises `StorageError`."""
    scrub = Scrub(_SingleView(view, on_step))
    while not scrub.finished:
        if damage := scrub.step():
            return damage[0]
    return None


def is_readable(view: ReadView) -> bool:
    """Is all damage, if any, of the kind that a read notices? Raises `StorageError`."""
    scrub = Scrub(_SingleView(view, carry_on))
    while not scrub.finished:
        if any(damage.reason != _WRONG_CHECKSUM for damage in scrub.step()):
            return False
    return True


class _SingleView:
    def __init__(self, view: ReadView, on_step: Callable[[], None]) -> None:
        self._view = view
        self._on_step = on_step

    def read_committed(self) -> AbstractContextManager[ReadView]:
        return nullcontext(self._view)

    def long_read(self) -> AbstractContextManager[Session]:
        return nullcontext(self._view.connection())

    def raise_if_cancelled(self) -> None:
        self._on_step()


def _damaged_version(version_id: int, key: object, reason: str) -> Damage:
    """Damage may have changed even the type of the key."""
    revision = revision_of(version_id)
    row = DamagedRow(key, revision) if isinstance(key, bytes) else None
    return Damage(f"revision {revision}.{sub_of(version_id)} of key {key!r}", reason, row)


def _what_is_wrong(row: tuple[Any, ...]) -> str | None:
    version_id, create_id, version, lease, deleted, crc, key, head, tail, value, typed, linked = row
    if checksum(head, tail, value) != crc:
        return _WRONG_CHECKSUM
    if not typed:
        return "a column of the row has the wrong type"
    revision = revision_of(version_id)
    if deleted:
        expected = encode_deletion(key, revision), b""
    else:
        expected = encode_put(key, revision_of(create_id), revision, version, value, lease)
    if (head, tail) != expected:
        return "the row's columns do not match its encoded form"
    if not linked:
        return "neither the key's row nor its next version continues this version"
    return None
