"""Ballots in a folder on a network share. Event loop; each file system call runs on a thread.

NFS clients cache names, missing ones too, but ask the server about whatever is opened. So each
folder of a path is opened in turn, and a file is overwritten in place: after a rename, the other
machine could still read the old file. A partly overwritten ticket is not valid, which is safe.
"""

import os
import secrets
import shutil
import stat
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from errno import EINVAL, EMLINK, ENOSYS, ENOTSUP, EPERM
from pathlib import Path
from typing import Final

from kvshim.backup.ballots.locality import is_local_device
from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.destination.folder import ID_NAME, folder_errors, not_a_directory, unmounted
from kvshim.backup.layout.names import ballot_folder, ballots_named
from kvshim.base.blocking_calls import BlockingCalls
from kvshim.base.threads import start_thread
from kvshim.cluster.tie_breaker.ballots import CLAIM, BallotBox, BallotFiles
from raft.fsync import sync_file
from raft.paths import is_dir

SECONDS_MAX: Final = 8.0
"""A call that takes longer still wakes the server's disks for the next attempt."""


class FolderBallotBox(BallotBox):
    """The ballots in `folder`, which is relative to the destination at `path`."""

    def __init__(self, path: Path, folder: str, data_dir: Path) -> None:
        self._path, self._folder, self._data_dir = path, folder, data_dir
        self._calls = BlockingCalls("ballots", path)

    async def is_local(self) -> bool:
        def query(handles: ExitStack) -> bool:
            device = os.fstat(self._mounted(handles)).st_dev
            if device == self._data_dir.stat().st_dev:
                raise DestinationError(
                    f"{self._path} is on the same disk as the data directory: mount a share of a "
                    "third machine there, or set --backup-to to an object store"
                )
            return is_local_device(device)

        return await self.call(query)

    async def add(self, ballot: int) -> None:
        def create(handles: ExitStack) -> None:
            parent = self._mounted(handles)
            for name in Path(self._folder, ballot_folder(ballot)).parts:
                with suppress(FileExistsError):
                    os.mkdir(name, 0o700, dir_fd=parent)
                child = _descend(handles, parent, name)
                _inherit_access(child, parent, 0o2777)
                _sync_folder(parent)
                parent = child

        await self.call(create)

    @asynccontextmanager
    async def open(self, ballot: int) -> AsyncIterator[BallotFiles]:
        files = _OpenBallot(self)
        try:
            await files.open(self._path, self._folder + ballot_folder(ballot))
            yield files
        finally:
            start_thread(files.close, "backup folder")

    async def ballots(self) -> list[int]:
        def query(handles: ExitStack) -> list[str]:
            with suppress(FileNotFoundError):
                return os.listdir(_descend(handles, self._mounted(handles), self._folder))
            return []

        return ballots_named(await self.call(query))

    async def delete(self, ballot: int) -> None:
        def remove(handles: ExitStack) -> None:
            with suppress(FileNotFoundError):
                box = _descend(handles, self._mounted(handles), self._folder)
                folder = _descend(handles, box, ballot_folder(ballot))
                for name in set(os.listdir(folder)) - {CLAIM}:
                    with suppress(FileNotFoundError, IsADirectoryError):  # a NAS adds its index
                        os.unlink(name, dir_fd=folder)
                _sync_folder(folder)
                # A check may have added a file meanwhile; then the next renewal deletes the rest.
                shutil.rmtree(ballot_folder(ballot), ignore_errors=True, dir_fd=box)

        await self.call(remove)

    async def call[T](self, work: Callable[[ExitStack], T]) -> T:
        """Run `work` on a thread, and close its handles there."""

        def run() -> T:
            with ExitStack() as handles:
                return work(handles)

        with folder_errors(self._path):
            return await self._calls.run(run, SECONDS_MAX)

    def _mounted(self, handles: ExitStack) -> int:
        """Open the destination, unless it is a bare mount point."""
        if not is_dir(self._path):
            raise not_a_directory(self._path)
        top = _open(handles, None, self._path, os.O_DIRECTORY)
        try:
            os.stat(ID_NAME, dir_fd=top)
        except FileNotFoundError:
            raise unmounted(self._path) from None
        return top


class _OpenBallot(BallotFiles):
    def __init__(self, box: FolderBallotBox) -> None:
        self._box = box
        self._handles: ExitStack | None = ExitStack()
        self._folder: int | None = None
        self._lock = threading.Lock()
        """Keeps the handle open for a call that has timed out: its number would be reused."""

    async def open(self, path: Path, folder: str) -> None:
        def find(_: ExitStack) -> None:
            with self._lock, suppress(FileNotFoundError):
                if self._handles is not None:
                    top = _open(self._handles, None, path, os.O_DIRECTORY)
                    self._folder = _descend(self._handles, top, folder)

        await self._box.call(find)

    def close(self) -> None:
        with self._lock, suppress(OSError), self._handles or ExitStack():
            self._handles = self._folder = None

    async def read(self, name: str) -> bytes | None:
        def read(handles: ExitStack, folder: int) -> bytes | None:
            with suppress(FileNotFoundError):
                return os.read(_open(handles, folder, name, os.O_RDONLY), 4096)
            return None

        return None if self._folder is None else await self._call(read)

    async def create(self, name: str, data: bytes) -> bool:
        return await self._call(lambda _, folder: _create(folder, name, data))

    async def overwrite(self, name: str, data: bytes) -> None:
        def write(_: ExitStack, folder: int) -> None:
            _write(folder, name, data, os.O_CREAT)
            _sync_folder(folder)

        await self._call(write)

    async def sync(self, name: str) -> None:
        def sync(handles: ExitStack, folder: int) -> None:
            sync_file(_open(handles, folder, name, os.O_RDONLY))
            _sync_folder(folder)

        await self._call(sync)

    async def rehearse(self, name: str, data: bytes, tickets: Sequence[str]) -> None:
        def write(handles: ExitStack, folder: int) -> None:
            _write(folder, name, data, os.O_CREAT)
            _create(folder, name, data)  # a full disk may still overwrite a file
            for ticket in tickets:
                _require_writable(handles, folder, ticket)

        await self._call(write)

    async def _call[T](self, work: Callable[[ExitStack, int], T]) -> T:
        def run(handles: ExitStack) -> T:
            with self._lock, suppress(FileNotFoundError):
                if self._folder is not None:
                    return work(handles, self._folder)
            raise DestinationError(
                "the ballot's folder is missing: check that the backup destination is mounted"
            )

        return await self._box.call(run)


def _require_writable(handles: ExitStack, folder: int, ticket: str) -> None:
    """Raise unless this user could void the ticket.

    Only opens the ticket: a write could undo a void.
    """
    try:
        with suppress(FileNotFoundError):
            _open(handles, folder, ticket, os.O_WRONLY)
    except PermissionError:
        raise DestinationError(
            "this user may not overwrite the other node's files there: run both nodes with the "
            "same uid, or map them to one user on the server"
        ) from None


def _create(folder: int, name: str, data: bytes) -> bool:
    """Create a file durably; False if it exists.

    Links a synced draft if the share has hard links: a crash can leave a new file empty.
    """
    draft = f"draft-{secrets.token_hex(8)}"
    try:
        _write(folder, draft, data, os.O_CREAT | os.O_EXCL)
        with _ignoring(EPERM, ENOTSUP, ENOSYS, EMLINK, EINVAL):
            os.link(draft, name, src_dir_fd=folder, dst_dir_fd=folder)
            return True
        _write(folder, name, data, os.O_CREAT | os.O_EXCL)
    except FileExistsError:
        return False
    finally:
        with suppress(OSError):
            os.unlink(draft, dir_fd=folder)
        _sync_folder(folder)
    return True


def _write(folder: int, name: str, data: bytes, flags: int) -> None:
    with ExitStack() as handles:
        handle = _open(handles, folder, name, os.O_WRONLY | flags)
        if os.fstat(handle).st_size > len(data):  # some FUSE clients lack ftruncate
            handle = _open(handles, folder, name, os.O_WRONLY | os.O_TRUNC)
        _inherit_access(handle, folder, 0o666)
        with os.fdopen(handle, "wb", closefd=False) as file:
            file.write(data)
        sync_file(handle)


def _open(handles: ExitStack, parent: int | None, name: str | Path, flags: int) -> int:
    """Open a file until `handles` closes.

    Follows no link inside the destination, where other machines can write.
    """
    handle = os.open(name, flags if parent is None else flags | os.O_NOFOLLOW, 0o600, dir_fd=parent)
    handles.callback(os.close, handle)
    return handle


def _descend(handles: ExitStack, parent: int, folder: str) -> int:
    for name in Path(folder).parts:
        parent = _open(handles, parent, name, os.O_DIRECTORY)
    return parent


def _inherit_access(handle: int, parent: int, bits: int) -> None:
    """Give a file its folder's owner and permissions, as far as that is allowed.

    The nodes may run as different users. Whoever may replace a file anyway may write it.
    """
    own, about = os.fstat(handle), os.fstat(parent)
    if about.st_mode & stat.S_ISVTX:
        return
    # Each step may be refused: the file is the other user's, or the share has no owners.
    if about.st_mode & ~own.st_mode & 0o022:  # a needless chmod can damage a share's ACLs
        mode = (about.st_mode | stat.S_IRWXU) & bits
        with suppress(OSError):
            os.fchmod(handle, mode & ~stat.S_ISGID)
            if mode & stat.S_ISGID:  # the unit forbids this bit; then chown passes the group on
                os.fchmod(handle, mode)
    with suppress(OSError):
        if own.st_gid != about.st_gid:
            os.fchown(handle, -1, about.st_gid)
        if own.st_uid != about.st_uid and os.geteuid() == 0:
            os.fchown(handle, about.st_uid, -1)


def _sync_folder(folder: int) -> None:
    with _ignoring(EINVAL, ENOTSUP):  # some shares leave that to their server
        sync_file(folder)


@contextmanager
def _ignoring(*codes: int) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in codes:
            raise
