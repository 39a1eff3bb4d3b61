"""The data directory: created, locked against a second process, and the names of its files.

    <data-dir>/lock             held while the process runs
    <data-dir>/raft.db          the log's state (owned by `raft.storage`)
    <data-dir>/raft.db-entries  the log's entries (likewise)
    <data-dir>/kv-<n>.db        the state machine, generation n
    <data-dir>/kv-times         when the store had which revision (`upkeep.times_file`)
    <data-dir>/member.json      what the member records of itself (`backend.member_file`)
    <data-dir>/reserve          disk space for a start on a full disk (`backend.disk_reserve`)

`backend.own_files` has all names, and distinguishes them from those of other programs. The thread
that starts the node uses this module once.
"""

import errno
import fcntl
import os
import re
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.advice import Step
from kvshim.base.errors import StartupError
from kvshim.store.backend import disk_reserve
from kvshim.store.backend.files import remove_database, side_files
from kvshim.store.backend.own_files import (
    KEPT_ETCD_PREFIX,
    LOCK_NAME,
    STORE,
    chown_own,
    inside,
    refuse_conflicts,
)
from raft.paths import exists
from raft.storage.entry_file import entries_path

RAFT_NAME: Final = "raft.db"
FIRST_GENERATION: Final = 1

_HARMLESS: Final = re.compile(
    rf"lost\+found|saved-at-[0-9]+\.snapshot|{re.escape(KEPT_ETCD_PREFIX)}.+"
)
"""Not kvshim's, but expected: from a new file system, the advice for a full store, and etcd."""


class InUse(StartupError):
    """A node runs on the directory, or another command uses it."""


class DataDir:
    """An open, locked data directory."""

    def __init__(self, path: Path, lock_fd: int, logs: Sequence[str], foreign: list[str]) -> None:
        self.path = path
        self.foreign = foreign
        """Entries that are not kvshim's, relative to the directory."""
        self._lock_fd: int | None = lock_fd
        self._lock_path = path.absolute() / LOCK_NAME
        self._logs = logs

    @classmethod
    def open(cls, path: Path, logs: Sequence[str] = (), *, allows_etcd: bool = False) -> DataDir:
        """Create the directory (mode 0700) if needed, and lock it. It may hold the node's `logs`.

        Raises `StartupError` if another file has a name that kvshim needs, or if the directory is
        in use or cannot be used.
        """
        try:
            require_mounted(path)
            _make(path)
            foreign = unrelated_files(path, logs, allows_etcd=allows_etcd)
            lock_fd = _lock(path / LOCK_NAME)
            disk_reserve.release_if_full(path)
        except OSError as error:
            raise StartupError(
                f"cannot use data directory {path}: {error.strerror or error}"
            ).with_advice(_owner_steps(path, error)) from error
        return cls(path, lock_fd, logs, foreign)

    @property
    def raft_path(self) -> Path:
        """The replicated log's database."""
        return self.path / RAFT_NAME

    def log_files(self) -> list[Path]:
        """All files that the replicated log may have."""
        return [self.raft_path, entries_path(self.raft_path), *side_files(self.raft_path)]

    @property
    def kv_path(self) -> Path:
        """The state machine's database, in its first generation."""
        return self.generation_path(FIRST_GENERATION)

    def generation_path(self, generation: int) -> Path:
        """The state machine's database of one generation.

        Each installed snapshot is a new generation.
        """
        return self.path / f"kv-{generation}.db"

    def generations(self) -> set[int]:
        """Every generation that has a file. Raises `OSError`."""
        found = map(STORE.fullmatch, os.listdir(self.path))
        return {int(match[1]) for match in found if match is not None}

    def disk_usage(self) -> disk_reserve.DiskUsage:
        """Of the disk with the open files, also after a move to another one. Raises `OSError`.

        While the path leads there, it asks by the path: only a directory reports its project quota.
        """
        assert self._lock_fd is not None
        with suppress(OSError):  # as after a chown, which leaves the open files usable
            if self.is_at_its_path():
                return disk_reserve.disk_usage(self.path)
        return disk_reserve.disk_usage(self._lock_fd)

    def is_at_its_path(self) -> bool:
        """Does the path still lead to the file that was locked? Raises `OSError`."""
        assert self._lock_fd is not None
        with suppress(FileNotFoundError):
            return os.path.samestat(os.fstat(self._lock_fd), self._lock_path.stat())
        return False

    def is_replaced(self) -> bool:
        """Was the locked file deleted, and has another one taken its path? Raises `OSError`."""
        assert self._lock_fd is not None
        return os.fstat(self._lock_fd).st_nlink == 0 and exists(self._lock_path)

    def is_covered(self) -> bool:
        """Has another directory taken the path, while this one still exists? Raises `OSError`.

        Not every file system has stable inode numbers, so the proof is that its lock is free.
        """
        with self._lock_path.open("rb") as other, suppress(BlockingIOError):
            fcntl.flock(other, fcntl.LOCK_SH | fcntl.LOCK_NB)
            return not self.is_replaced()
        return False

    def is_gone(self) -> bool:
        """Would a new file land in an emptied directory, or in another one? Raises `OSError`."""
        return not exists(self._lock_path) or self.is_hidden()

    def is_hidden(self) -> bool:
        """Does the path lead to another directory's data, as after a mount?"""
        with suppress(OSError):  # a write fails with a better message
            return not self.is_at_its_path() and bool(self.generations()) and self.is_covered()
        return False

    def refuse_if_covered(self) -> None:
        """Raise `StartupError` if the directory `is_hidden`.

        A start calls this between opening a file by its path and writing to it.
        """
        if self.is_hidden():
            raise StartupError(
                f"another directory was mounted or moved onto {self.path} while the node ran:"
                " start the node again to use that data. Writes since the last start are only"
                " in the earlier directory"
            )

    @property
    def lock_fd(self) -> int:
        """The descriptor that holds the lock."""
        assert self._lock_fd is not None
        return self._lock_fd

    def close(self) -> None:
        """Release the lock. What root has made in another user's directory becomes that user's."""
        if self._lock_fd is not None:
            _give_to_owner(self.path, self._logs)
            os.close(self._lock_fd)
            self._lock_fd = None


def remove_other_generations(data_dir: DataDir, generation: int) -> list[Path]:
    """Remove the stores that the log does not name, before any is opened. Raises `StartupError`.

    An interrupted installation of a snapshot, or an interrupted removal of an old store, leaves
    them. Returns their paths.
    """
    try:
        others = list(map(data_dir.generation_path, sorted(data_dir.generations() - {generation})))
        for other in others:
            remove_database(other)
    except OSError as error:
        raise StartupError(
            f"cannot remove an old store in {data_dir.path}: {error.strerror or error}"
        ) from error
    return others


def _owner_steps(path: Path, error: OSError) -> list[Step]:
    """For another user's directory, as `sudo etcdutl snapshot restore` makes it."""
    with suppress(OSError):
        owner, user = path.stat().st_uid, os.geteuid()
        if isinstance(error, PermissionError) and owner != user:
            return [
                Step(
                    "make that user the owner of the directory and all files in it",
                    condition=f"if the node should run as user ID {user}",
                ),
                Step(f"run kvshim as its owner, user ID {owner}", condition="otherwise"),
            ]
    return []


def require_mounted(path: Path) -> None:
    """Raise `StartupError` before data that is only out of reach can be taken for lost."""
    log = path / RAFT_NAME
    stores = [each for each in path.glob("kv-*") if STORE.fullmatch(each.name)]
    for each in (path, log, entries_path(log), *stores):
        if problem := _mount_problem(each):
            raise StartupError(f"cannot use data directory {path}: {problem}")


def _mount_problem(path: Path) -> str:
    """What a mount would fix about this path, and how; else empty."""
    with suppress(OSError):
        nearest = next(filter(os.path.lexists, (path.absolute(), *path.absolute().parents)))
        if not exists(nearest):
            return (
                f"{nearest} is a link to {nearest.readlink()}, which is missing: mount its disk. If"
                " that is permanently lost, remove the link, and try again"
            )
        if disk_reserve.is_read_only(nearest):
            return (
                f"{os.strerror(errno.EROFS)} at {nearest}: check the kernel log for disk errors,"
                " and mount it read-write"
            )
    return ""


def _make(path: Path) -> None:
    if not exists(path):
        path.mkdir(mode=0o700, parents=True)
    if not stat.S_ISDIR(path.stat().st_mode):
        raise StartupError(f"data directory {path} is not a directory")


def unrelated_files(
    path: Path, logs: Sequence[str] = (), *, allows_etcd: bool = False
) -> list[str]:
    """The entries of other programs. Raises `OSError`, and `StartupError` for one in the way."""
    logged = [name.partition(os.sep)[0] for name in inside(path, logs)]
    rotated = tuple(f"{Path(name).stem}-" for name in logged)
    return [
        name
        for name in refuse_conflicts(path, allows_etcd=allows_etcd).foreign
        if not _HARMLESS.fullmatch(name) and name not in logged and not name.startswith(rotated)
    ]


def _give_to_owner(path: Path, logs: Sequence[str]) -> None:
    """Give kvshim's files to the directory's owner, if root has worked on them.

    A service with a user of its own could not use its data otherwise, after an operator's command
    or a node that was started by hand.
    """
    if os.geteuid() != 0:
        return
    with suppress(OSError):  # an unfinished import removes its directory
        owner = path.stat()
        if owner.st_uid != 0:
            chown_own(path, owner.st_uid, owner.st_gid, logs)


def _lock(path: Path) -> int:
    lock_fd = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock_fd)
        raise InUse(f"data directory {path.parent} is in use by another kvshim process") from None
    except OSError:
        os.close(lock_fd)
        raise
    return lock_fd
