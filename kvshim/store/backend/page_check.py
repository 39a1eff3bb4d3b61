"""SQLite's check of the pages, with a reader that goes ahead of it.

SQLite walks a tree from its last page to its first. The kernel reads ahead only forwards, so each
page would be a request to the disk. A second connection therefore reads `history` in runs, the last
run first but each one forwards, and the walk finds their pages in the system's cache. The pace
affects only the cost: the runs always cover all ids. One thread at a time.
"""

from collections.abc import Callable
from contextlib import closing
from typing import Final

from kvshim.base.errors import ScanCancelled, StorageError
from kvshim.store.backend import scrub_statements as sql
from kvshim.store.backend.session import Session
from kvshim.store.backend.statements import COUNT_VERSIONS
from kvshim.store.backend.version_ids import REVISION_MAX, last_id

INTEGRITY_CHECK: Final = "PRAGMA integrity_check(1)"
QUICK_CHECK: Final = "PRAGMA quick_check(1)"
"""The same without comparing the indexes with their tables."""

LARGE_BYTES: Final = 16 << 20
"""A smaller store is likely to stay in the system's cache during a job."""

RUN_BYTES: Final = 2 << 20

_SAMPLES_PER_RUN: Final = 8
_WALKED_PAGES_MAX: Final = 256
"""Between two calls of the progress handler. SQLite does not count overflow pages."""


class RunReader:
    """Reads the runs, all in one snapshot. This one only brings them into the cache."""

    def read(self, session: Session, after_id: int, until_id: int) -> None:
        """Read the versions in a window of ids. Raises `StorageError`."""
        session.one(sql.READ_VALUES, (after_id, until_id))

    def finish(self, session: Session) -> None:
        """Called if all runs were read, and the pages are intact. Raises `StorageError`."""


def is_large(session: Session) -> bool:
    """True if the order of reads matters. Raises `StorageError`."""
    return session.number(sql.BYTES_IN_USE) >= LARGE_BYTES


def check_pages(session: Session, check: str, on_step: Callable[[], None]) -> str:
    """The first error that a check finds, or "". Raises `StorageError`, and what `on_step` does."""
    return _run_check(session, check, on_step, 10 * _WALKED_PAGES_MAX)


def check_pages_behind(
    reader: RunReader, session: Session, check: str, on_step: Callable[[], None]
) -> str:
    """As `check_pages`. If the reader fails, the check continues without it."""
    with closing(session.open_another()) as second:
        runs = _Runs(second, reader, on_step)
        runs.attempt(runs.plan)
        problem = _run_check(session, check, runs.on_walked, runs.stride)
        if not problem:
            runs.attempt(runs.finish)
        return problem


def _run_check(session: Session, check: str, on_step: Callable[[], None], steps: int) -> str:
    found = str(session.all_watched(check, (), on_step, steps)[0][0])
    return "" if found == "ok" else found.splitlines()[-1]


class _Runs:
    """Keeps a reader ahead of the walk, by counting the pages of the tree that each has passed."""

    def __init__(self, session: Session, reader: RunReader, on_step: Callable[[], None]) -> None:
        self._session = session
        self._reader = reader
        self._on_step = on_step
        self._has_failed = False
        self._bounds: list[int] = []
        self._pages_ahead = 0
        self.stride = _WALKED_PAGES_MAX

    def attempt(self, work: Callable[[], None]) -> None:
        if self._has_failed:
            return
        try:
            work()
        except ScanCancelled:
            raise
        except StorageError:  # the pages are not checked yet, and their check names the damage
            self._has_failed = True

    def plan(self) -> None:
        session = self._session
        session.run("BEGIN")
        versions = session.number(COUNT_VERSIONS)
        rows = max(1, versions * RUN_BYTES // max(1, session.number(sql.BYTES_IN_USE)))
        self.stride = min(rows, _WALKED_PAGES_MAX)
        one_in = max(1, rows // _SAMPLES_PER_RUN)
        sample: list[int] = [row[0] for row in session.all(sql.SOME_IDS, (one_in,))]
        self._bounds = [0, *sorted(sample)[:: rows // one_in], last_id(REVISION_MAX)]
        self._keep_ahead()

    def on_walked(self) -> None:
        self._on_step()
        self._pages_ahead -= self.stride
        self.attempt(self._keep_ahead)

    def finish(self) -> None:
        while len(self._bounds) > 1:
            self._read_run()
        self._reader.finish(self._session)

    def _keep_ahead(self) -> None:
        while len(self._bounds) > 1 and self._pages_ahead < self.stride:
            self._read_run()

    def _read_run(self) -> None:
        self._on_step()
        session, until_id = self._session, self._bounds.pop()
        after_id = self._bounds[-1]
        self._reader.read(session, after_id, until_id)
        pages = session.pages_read_by(sql.COUNT_WINDOW, (after_id, until_id))
        path_from_root = session.pages_read_by(sql.COUNT_WINDOW, (after_id, after_id))
        self._pages_ahead += pages - path_from_root
