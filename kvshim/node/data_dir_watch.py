"""Notices when the data directory's path no longer leads to the files that the node has open.

If a late disk is mounted over a node, it would read one store and write to another. A member that
commits alone keeps the last copy instead of exiting. Event loop: as in
`upkeep.disk_space`, the kernel answers from memory, because the files are open.
"""

import fcntl
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.base.advice import one_line
from kvshim.base.errors import StartupError
from kvshim.base.periodic import next_tick
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.operator.self_check import restore_from_process
from kvshim.cluster.upkeep.disk_space import CHECK_SECONDS
from kvshim.logs import LogEvent, Logger
from kvshim.node.old_copy import become_waiter, has_entry, identity_of, old_copy_error
from kvshim.node.shutdown import Shutdown
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.files import wal_of
from kvshim.store.backend.own_files import LOCK_NAME
from raft.paths import exists
from raft.storage.entry_file import entries_path

_ADVICE: Final = (
    "if it was renamed or unmounted, undo that. Otherwise only this process has all writes: before"
    " it stops, run `etcdctl snapshot save FILE`"
)

_ONLY_TO_STAT: Final = getattr(os, "O_PATH", os.O_RDONLY)


class DataDirWatch:
    """Exits if other data has taken the path, unless this process holds the last copy."""

    def __init__(self, data_dir: DataDir, logger: Logger, shutdown: Shutdown) -> None:
        self._data_dir = data_dir
        self._logger = logger
        self._shutdown = shutdown
        self._has_warned = False
        self._member: MemberContext | None = None
        self._identity: tuple[int, int, int] | None = None
        self._opened: dict[Path, int] = {}
        """The directory and the files of the log, to find them when their paths no longer do."""
        self._counts_links: set[Path] = set()

    def follow(self, member: MemberContext) -> None:
        """Call it once the log is open. A front end has only a cache."""
        if not member.config.datastore_endpoint:
            self._member, self._identity = member, identity_of(self._data_dir.path)
            self._open(self._data_dir.path)
            self._check_log()
            member.registry.listeners.append(lambda _members: self._check_log())

    def close(self) -> None:
        """Call it once the log is closed: closing a descriptor may release SQLite's locks."""
        self._member = None
        while self._opened:
            os.close(self._opened.popitem()[1])

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            await next_tick(CHECK_SECONDS)
            self.check()
            self._check_log()

    async def answer_in_copy(self, reopen_admin_socket: Callable[[], Awaitable[None]]) -> None:
        """Lock a copy that has replaced the deleted directory, and answer there, until cancelled.

        After `mv` to another disk and `ln -s`, commands would otherwise find a stopped node.
        """
        data_dir = self._data_dir
        while True:
            await next_tick(CHECK_SECONDS)
            with suppress(OSError):  # as when another process uses the copy
                if data_dir.is_replaced() and data_dir.generations():
                    # NFS locks only what is open for writing, which the unit's sandbox forbids.
                    mode = "r+b" if os.access(data_dir.path, os.W_OK) else "rb"
                    with (data_dir.path / LOCK_NAME).open(mode) as lock:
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
            reason = str(refusal)
            if self._is_under_old_copy():
                with suppress(OSError, KeyError):
                    covered_fd = self._opened[data_dir.path]
                    reason = str(old_copy_error(data_dir.path, covered_fd))
                    self._shutdown.replace_process(
                        partial(become_waiter, data_dir.lock_fd, covered_fd)
                    )
            self._logger.error(LogEvent.STORAGE_FAILED, error=reason)
            self._shutdown.exit_now(reason)

    def _is_under_old_copy(self) -> bool:
        """This blocks the event loop, so no write is acknowledged after the comparison."""
        member, path = self._member, self._data_dir.path
        if member is None or not member.registry.is_indispensable or self._identity is None:
            return False
        is_own = identity_of(path) == self._identity
        return is_own and not has_entry(path, member.log.status().last_index)

    def _check_log(self) -> None:
        """Refuse writes while no other member is needed for them, and the log is deleted."""
        if (member := self._member) is None:
            return
        log, gate = self._data_dir.raft_path, member.write_gate
        deleted = tuple(filter(self._is_deleted, (log, wal_of(log), entries_path(log))))
        was_open = not gate.deleted
        gate.deleted = deleted if member.registry.is_indispensable else ()
        if gate.deleted and was_open:
            advice = one_line(list(restore_from_process(member, deleted)))
            self._logger.error(LogEvent.LOG_DELETED, data_dir=str(log.parent), advice=advice)

    def _is_deleted(self, file: Path) -> bool:
        """A rename or an unmount keeps the link count. Some file systems always report 0."""
        if file not in self._opened:  # a new member gets its file of entries later
            self._open(file)
        with suppress(OSError, KeyError):
            opened = os.fstat(self._opened[file])
            if opened.st_nlink == 0 and file in self._counts_links:
                return not exists(file) or not os.path.samestat(opened, file.stat())
        return False

    def _open(self, path: Path) -> None:
        with suppress(OSError):
            self._opened[path] = os.open(path, _ONLY_TO_STAT)
            if os.fstat(self._opened[path]).st_nlink:
                self._counts_links.add(path)

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            self._logger.warn(
                LogEvent.DATA_DIR_MISSING,
                data_dir=str(self._data_dir.path),
                advice=_ADVICE,
            )
