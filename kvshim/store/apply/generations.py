"""Received snapshots as generations of the store: checked, kept, opened, removed.

After it was checked and synced, one rename makes a file a generation, under a number that no file
has or had. It is in use once the log names it. The log never names a generation that is older than
the applied entries; it is removed when the next snapshot comes, or at the next start. Any thread.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.errors import ScanCancelled, StorageError
from kvshim.base.files import rename_durably
from kvshim.store.apply.members import membership_of
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.copying import check_copy
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import BackendOptions
from kvshim.store.backend.session import carry_on
from kvshim.store.mvcc.integrity_check import refuse_damage
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.mvcc.view import ReadView
from raft.interface import Index, LogError, Membership, SnapshotMeta
from raft.paths import exists
from raft.types import SnapshotCancelled

REJECTED: Final = "rejected a snapshot: "
"""Tells the sender that the content was at fault, not the transfer. Released versions send these
words too."""


def check_snapshot(
    path: Path, options: BackendOptions, on_step: Callable[[], None] = carry_on
) -> tuple[int, int, Membership]:
    """Check all of a copy; returns its index, term and members. Raises `StorageError`."""

    def checked_members(view: ReadView) -> Membership:
        refuse_damage(view, on_step)
        return membership_of(view)

    return check_copy(path, options, lambda session: read_store_state(session, checked_members))


class Generations:
    """The generations in one data directory. At the start the log names `current`.

    `on_opened` is called on the apply thread with each generation that is opened for use.
    """

    def __init__(
        self,
        data_dir: DataDir,
        current: int,
        options: BackendOptions,
        on_opened: Callable[[int], None],
    ) -> None:
        self._data_dir = data_dir
        self._options = options
        self._lock = threading.Lock()
        self._newest = current
        self._accepted: dict[int, SnapshotMeta] = {}
        self._on_opened = on_opened

    def accept(
        self,
        path: Path,
        snapshot: SnapshotMeta,
        applied: Index,
        on_step: Callable[[], None] = carry_on,
    ) -> int:
        """Check a file in the same file system and make it a generation, durably.

        Returns its number. The file is moved. A snapshot that is a generation already is not added
        again. Raises `LogError` when the file is damaged or does not hold `snapshot`, and leaves it
        to the caller.
        """
        try:
            with self._lock:
                return self._accept(path, snapshot, applied, on_step)
        except ScanCancelled as cancelled:
            raise SnapshotCancelled(str(cancelled)) from cancelled
        except StorageError as error:
            raise LogError(f"{REJECTED}{error}") from error
        except OSError as error:
            raise LogError(f"cannot save the snapshot: {error.strerror or error}") from error

    def _accept(
        self, path: Path, snapshot: SnapshotMeta, applied: Index, on_step: Callable[[], None]
    ) -> int:
        self._remove_superseded(applied)
        for generation, known in self._accepted.items():
            if known == snapshot:
                remove_database(path)
                return generation
        index, term, membership = check_snapshot(path, self._options, on_step)
        if (index, term) != (snapshot.index, snapshot.term):
            raise StorageError(
                f"the file is at index {index}, term {term}; expected index {snapshot.index}, term"
                f" {snapshot.term}"
            )
        if membership != snapshot.membership:
            raise StorageError("the member list in the file does not match the snapshot's metadata")
        generation = max({self._newest, *self._data_dir.generations()}) + 1
        rename_durably(path, self._data_dir.generation_path(generation))
        self._newest = generation
        self._accepted[generation] = snapshot
        return generation

    def _remove_superseded(self, applied: Index) -> None:
        """Remove accepted generations that the log will never name.

        Between the moment in which the log names a snapshot and its use, no later entry is applied,
        so the log does not name one that is older than `applied`. One that equals `applied` may
        still replace a damaged store.
        """
        for generation, snapshot in list(self._accepted.items()):
            if snapshot.index < applied:
                remove_database(self._data_dir.generation_path(generation))
                del self._accepted[generation]

    def open(self, generation: int) -> Backend:
        """Open the generation that the log names. Raises `StorageError`."""
        path = self._data_dir.generation_path(generation)
        if not exists(path):
            raise StorageError(f"the raft log refers to {path}, which is missing")
        with self._lock:
            opened = self._accepted.pop(generation, None)
            if opened is not None:
                with suppress(OSError):  # the next start tries again
                    self._remove_superseded(opened.index)
        backend = Backend.open(path, self._options)
        try:
            backend.open_readers()
            self._on_opened(generation)
        except BaseException:
            backend.close()
            raise
        return backend
