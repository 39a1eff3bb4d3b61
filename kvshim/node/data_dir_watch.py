"""Notices when the data directory's path no longer leads to the files that the node has open.

If a late disk is mounted over a node, it would read one store and write to another. Event loop: as
in `upkeep.disk_space`, the kernel answers from memory, because the lock file is open.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from kvshim.base.errors import StartupError
from kvshim.base.periodic import next_tick
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS
from kvshim.logs import LogEvent, Logger
from kvshim.node.shutdown import Shutdown
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.own_files import LOCK_NAME
from raft.paths import exists

_ADVICE: Final = (
    "if it was renamed or unmounted, undo that. Otherwise only this process has all writes: before"
    " it stops, recreate the directory if it is gone, and run `etcdctl snapshot save FILE`"
)


class DataDirWatch:
    """Exits if other data has taken the path. If none has, this process may hold the last copy."""

    def __init__(self, data_dir: DataDir, logger: Logger, shutdown: Shutdown) -> None:
        self._data_dir = data_dir
        self._logger = logger
        self._shutdown = shutdown
        self._has_warned = False

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await next_tick(CHECK_SECONDS)
            self.check()

    async def answer_in_copy(self, reopen_admin_socket: Callable[[], Awaitable[None]]) -> None:
        """Lock a copy that has replaced the deleted directory, and answer there, until cancelled.

        After `mv` to another disk and `ln -s`, commands would otherwise find a stopped node.
        """
        data_dir = self._data_dir
        while True:
            await next_tick(CHECK_SECONDS)
            with suppress(OSError):  # as when another process uses the copy
                if data_dir.is_replaced() and data_dir.generations():
                    with (data_dir.path / LOCK_NAME).open("r+b") as lock:
                        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                        await reopen_admin_socket()
                        while os.fstat(lock.fileno()).st_nlink:  # it may be moved again
                            await next_tick(CHECK_SECONDS)

    def check(self) -> None:
        """The exit is immediate, because an orderly stop would write to the other directory."""
        data_dir = self._data_dir
        with suppress(OSError):  # a write fails with a better message
            if data_dir.is_at_its_path():
                return
            if not exists(data_dir.path) or not data_dir.generations() or data_dir.is_replaced():
                self._warn()
        try:
            data_dir.refuse_if_covered()
        except StartupError as refusal:
            self._logger.error(LogEvent.STORAGE_FAILED, error=str(refusal))
            self._shutdown.exit_now(str(refusal))

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._logger.warn(
                LogEvent.DATA_DIR_MISSING,
                data_dir=str(self._data_dir.path),
                advice=_ADVICE,
            )
