"""Reads a production log from the synced bytes of its simulated files.

It never asks the member's `LogStorage`, which may believe that it has written more. It draws no
random number and counts as no operation of the disk, so it does not change a run.
"""

from contextlib import closing
from pathlib import Path
from typing import Final

from raft.core import HardState
from raft.storage import format as form
from raft.storage.database import LogOptions, connect
from raft.storage.stored_entries import StoredEntries
from tests.raft.core.memory_log import MemoryLog
from tests.system.powercut.vfs import Disk as Platter
from tests.system.sim.durability import Durable

FILES: Final = ("raft.db", "raft.db-wal", "raft.db-entries")


class SyncedLog:
    """One member's log. It is read again only after a sync has changed one of its files."""

    def __init__(self) -> None:
        self._moment: tuple[Platter, int] | None = None
        self._images: dict[str, bytes] = {}
        self._durable: Durable | None = None

    def read(self, platter: Platter, home: Path) -> Durable:
        """Read the log in `home`, by way of a copy in a directory beside it."""
        if self._moment != (platter, platter.operations):
            self._moment = (platter, platter.operations)
            images = {name: platter.synced(home / name) for name in FILES}
            if images != self._images:
                self._images, self._durable = images, _load(images, home.with_name("synced"))
        assert self._durable is not None
        return self._durable


def _load(images: dict[str, bytes], directory: Path) -> Durable:
    directory.mkdir(exist_ok=True)
    for name, image in images.items():
        (directory / name).write_bytes(image)
    path, options = directory / FILES[0], LogOptions()
    with closing(connect(path, options)) as db:
        db.pragma("locking_mode", "EXCLUSIVE")  # so that no index of the WAL outlives this copy
        state = form.load_state(db, path)
        log = MemoryLog(state.compacted_index, state.compacted_term)
        with closing(StoredEntries(db, path, options)) as stored:
            log.kept.extend(stored.read(log.first_index))
    return Durable(HardState(state.term, state.vote, state.commit_index), log)
