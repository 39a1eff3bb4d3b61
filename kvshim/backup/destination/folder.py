"""Backups in a folder, for example on a mounted disk or a network share.

The folder must exist: if nothing is mounted, creating it would fill the wrong disk. Written files
survive a power cut. A file is written in `unfinished/` and then renamed, so readers never see a
partial file.
"""

import errno
import os
import secrets
import time
from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import BinaryIO, Final, Self

from kvshim.advice.detection import own_pod, own_runner
from kvshim.advice.machine import Machine
from kvshim.backup.destination.access import naming_cure
from kvshim.backup.destination.batched_delete import delete_in_batches
from kvshim.backup.destination.destinations import (
    PAGE_FILES,
    DeleteRefused,
    DestinationError,
    LostFile,
    ProgressCallback,
    StoredFile,
)
from kvshim.backup.destination.folder_owner import ID_NAME as ID_NAME  # noqa: PLC0414
from kvshim.backup.destination.folder_owner import as_owner
from kvshim.backup.destination.local_files import created, received, size_of
from kvshim.base.blocking_calls import BlockingCalls, CallTimeout, stop_if_abandoned
from kvshim.base.files import rename_unsynced, sync
from kvshim.base.write_out import prepare_rename
from kvshim.store.backend.disk_reserve import disk_usage
from raft.paths import exists, is_dir

DRAFTS: Final = "unfinished"

SPARE_BYTES: Final = 64 << 20
SECONDS_MAX: Final = 60.0
"""Timeout for a small file."""

LIST_SECONDS_MAX: Final = 300.0
"""Timeout for listing a folder or sizing a page: on a network share each file is a request."""

BYTES_PER_SECOND_MIN: Final = 100 << 10
"""Slowest rate at which a large file may be copied."""

_DRAFT_SECONDS_MAX: Final = 24 * 3600
"""A temporary file older than this was left by a process that was killed."""

_CHUNK_BYTES: Final = 1 << 20
_DELETED_AT_ONCE: Final = 1000
_SAMPLE_STEP: Final = 23
"""A prime, so that the sample does not align with periodic writes."""

_READ_ONLY: Final = (errno.EROFS, errno.EACCES, errno.EPERM)
_LOST: Final = (errno.ENOENT, errno.EIO)
_PROTECTED: Final = "permission denied, or the files are immutable"
_ADVICE: Final = {
    errno.ENOSPC: "no space left on device",
    errno.EDQUOT: "the disk quota is exceeded",
    errno.EROFS: "the file system is read-only",
    errno.EACCES: "permission denied for this user",
    errno.EPERM: "permission denied for this user",
    errno.ESTALE: "stale file handle; remount the share",
    errno.EIO: "I/O error on its disk or server",
}


class Folder:
    """The `Destination` for a folder. With a node's `data_dir`, a denied access names its cure."""

    def __init__(self, path: Path, data_dir: Path | None = None) -> None:
        self.path = path
        self._data_dir = data_dir
        self._id = ""
        self._calls = BlockingCalls("backup folder", path)

    @classmethod
    async def open(cls, path: Path, known_id: str = "", data_dir: Path | None = None) -> Self:
        """Open an existing folder, with the id `known_id` if given. Raises `DestinationError`."""
        folder = cls(path, data_dir)
        folder._id = known_id
        if known_id:
            await folder._call(folder._check_mounted)
            if folder._id != known_id:
                raise DestinationError(
                    f"{path} is no longer the same directory: check what is mounted there"
                )
        else:
            read_only = _READ_ONLY if data_dir is None else (errno.EROFS,)
            folder._id = await folder._call(lambda: _read_or_create_id(path, read_only))
        return folder

    @property
    def id(self) -> str:
        return self._id

    async def put(self, name: str, data: bytes) -> None:
        await self._call(lambda: self._write(name, [data], len(data)))

    async def put_file(self, name: str, path: Path) -> None:
        size = await self._run(lambda: size_of(path))

        def copy() -> None:
            with path.open("rb") as source, self._as_owner():
                _remove_old_drafts(self.path / DRAFTS)
                self._write(name, _chunks(source), size)

        await self._run(copy, size)

    async def get(self, name: str) -> bytes:
        def read() -> bytes:
            self._check_mounted()
            return (self.path / name).read_bytes()

        return await self._call(read)

    async def get_file(self, name: str, path: Path, on_progress: ProgressCallback) -> None:
        """Calls `on_progress` on a thread."""
        await self._read(name, received(path), on_progress)

    async def stream(
        self, name: str, write: Callable[[bytes], None], on_progress: ProgressCallback
    ) -> None:
        await self._read(name, nullcontext(write), on_progress)

    async def _read(
        self,
        name: str,
        target: AbstractContextManager[Callable[[bytes], None]],
        on_progress: ProgressCallback,
    ) -> None:
        def query() -> int:
            self._check_mounted()
            return (self.path / name).stat().st_size

        size = await self._call(query)

        def copy() -> None:
            done = 0
            with self._as_owner():
                source = (self.path / name).open("rb")
            with source, target as write:
                while chunk := self._next_chunk(source):
                    write(chunk)
                    done += len(chunk)
                    on_progress(done, size)

        await self._run(copy, size)

    async def exists(self, name: str) -> bool:
        def query() -> bool:
            try:
                (self.path / name).stat()
            except FileNotFoundError:
                return False
            finally:
                self._check_mounted()
            return True

        return await self._call(query)

    def pages(
        self, folder: str, after: str = "", until: str = ""
    ) -> AsyncIterator[list[StoredFile]]:
        return self._pages(_names_in, folder, after, until, _with_sizes)

    def estimated_pages(self, folder: str) -> AsyncIterator[list[StoredFile]]:
        """Like `pages`, with sizes estimated from a sample: a stat of each file is slower than
        listing."""
        return self._pages(_names_in, folder, "", "", _with_estimated_sizes)

    async def files(self, folder: str, after: str = "", until: str = "") -> list[StoredFile]:
        pages = self._pages(_names_below, folder, after, until, _with_sizes)
        return [file async for page in pages for file in page]

    async def _pages(
        self,
        names_of: Callable[[Path], list[str]],
        folder: str,
        after: str,
        until: str,
        with_sizes: Callable[[Path, str, list[str]], list[StoredFile]],
    ) -> AsyncIterator[list[StoredFile]]:
        """List a range of names in pages.

        The mount is checked after each step, since a lost one looks like deleted files.
        """

        def in_range() -> list[str]:
            names = sorted(names_of(self.path / folder))
            self._check_mounted()
            return names[bisect_right(names, after) : bisect_left(names, until) if until else None]

        def measure(some: list[str]) -> list[StoredFile]:
            page = with_sizes(self.path, folder, some)
            self._check_mounted()
            return page

        left = iter(await self._call(in_range, seconds=LIST_SECONDS_MAX))
        while some := list(islice(left, PAGE_FILES)):
            if page := await self._call(partial(measure, some), seconds=LIST_SECONDS_MAX):
                yield page

    async def folders(self, folder: str = "") -> list[str]:
        def query() -> list[str]:
            self._check_mounted()
            with suppress(FileNotFoundError), os.scandir(self.path / folder) as entries:
                names = sorted(entry.name for entry in entries if entry.is_dir())
                return [f"{name}/" for name in names if folder or name != DRAFTS]
            return []

        return await self._call(query)

    async def refresh(self, names: Iterable[str]) -> None:
        await self._call(partial(self._refresh, names), seconds=LIST_SECONDS_MAX)

    async def delete(self, names: Iterable[str]) -> None:
        await delete_in_batches(
            names, _DELETED_AT_ONCE, lambda some: self._call(partial(self._remove, some))
        )

    async def _call[T](
        self, work: Callable[[], T], size: int = 0, seconds: float | None = None
    ) -> T:
        """For work that touches no file outside the folder."""

        def as_its_owner() -> T:
            with self._as_owner():
                return work()

        return await self._run(as_its_owner, size, seconds)

    async def _run[T](
        self, work: Callable[[], T], size: int = 0, seconds: float | None = None
    ) -> T:
        if seconds is None:
            seconds = SECONDS_MAX + size / BYTES_PER_SECOND_MIN
        if self._data_dir is not None:
            work = naming_cure(self.path, self._data_dir)(work)
        with folder_errors(self.path):
            return await self._calls.run(work, seconds)

    # -- on a thread

    def _as_owner(self) -> AbstractContextManager[None]:
        """A node keeps its uid, and names the cure instead."""
        return as_owner(self.path) if self._data_dir is None else nullcontext()

    def _next_chunk(self, source: BinaryIO) -> bytes:
        """A FUSE share may check each read."""
        with self._as_owner():
            return source.read(_CHUNK_BYTES)

    def _check_mounted(self) -> None:
        """Raise `DestinationError` if the volume was unmounted, leaving an empty mount point."""
        if not self._id:
            return
        file = self.path / ID_NAME
        if not exists(file):
            raise unmounted(self.path)
        current_id = file.read_text(errors="replace").strip()
        stop_if_abandoned()
        self._id = current_id or self._id  # the disk may have changed

    def _refresh(self, names: Iterable[str]) -> None:
        self._check_mounted()
        if not _touch(self.path / ID_NAME):
            with suppress(OSError):
                _read_id(self.path / ID_NAME)  # replaces the empty file that `sudo touch` has made
        for name in names:
            with suppress(OSError):
                for file in _names_below(self.path / name) if name.endswith("/") else [""]:
                    _touch(self.path / name / file)

    def _remove(self, names: list[str]) -> None:
        self._check_mounted()
        reason = ""
        for name in names:
            stop_if_abandoned()
            try:
                (self.path / name).unlink(missing_ok=True)
            except OSError as error:
                if error.errno not in _READ_ONLY:
                    raise
                reason = _ADVICE[error.errno] if error.errno == errno.EROFS else _PROTECTED
        for parent in {(self.path / name).parent for name in names}:
            _remove_empty(parent, self.path)
        if reason:
            raise DeleteRefused(f"cannot delete files in {self.path}: {reason}")

    def _write(self, name: str, chunks: Iterable[bytes], size: int) -> None:
        self._check_mounted()
        # Retention writes empty files before it deletes, also on a full disk.
        if size and disk_usage(self.path).free < size + SPARE_BYTES:
            raise DestinationError(
                f"{self.path} is full: the backup needs {(size >> 20) + 1} MiB, plus a reserve of "
                f"{SPARE_BYTES >> 20} MiB"
            )
        target = self.path / name
        self._make_folder(self.path / DRAFTS)
        draft = self.path / DRAFTS / secrets.token_hex(16)
        try:
            with created(draft) as file:
                file.writelines(chunks)
            prepare_rename(draft)
            self._move(draft, target)
        except BaseException:
            with suppress(OSError):
                draft.unlink(missing_ok=True)
            raise
        sync(target.parent)

    def _move(self, draft: Path, target: Path) -> None:
        """Rename a draft into its folder.

        Retry, since another member may remove a new folder while it is still empty.
        """
        for _ in range(10):
            with suppress(FileNotFoundError):
                self._make_folder(target.parent)
                stop_if_abandoned()
                rename_unsynced(draft, target)
                return
        raise FileNotFoundError(
            errno.ENOENT, "another process keeps removing its directories", str(target)
        )

    def _make_folder(self, path: Path) -> None:
        """Create a folder and its parents durably, unless the volume was unmounted meanwhile."""
        if not is_dir(path):
            self._check_mounted()
            self._make_folder(path.parent)
            with suppress(FileExistsError):
                path.mkdir(mode=0o700)
            sync(path.parent)


def _names_in(directory: Path) -> list[str]:
    try:
        with os.scandir(directory) as entries:
            return [entry.name for entry in entries if not entry.is_dir()]
    except FileNotFoundError:
        return []


def _names_below(directory: Path) -> list[str]:
    names = []
    for parent, _, files in os.walk(directory, onerror=_raise_unless_missing):
        prefix = "".join(f"{part}/" for part in Path(parent).relative_to(directory).parts)
        names += [prefix + file for file in files]
    return names


def _with_sizes(top: Path, folder: str, names: list[str]) -> list[StoredFile]:
    """The files with their sizes, except those deleted since they were listed."""
    try:
        directory = os.open(top / folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError:
        return []
    files = []
    try:
        for name in names:
            try:
                about = os.stat(name, dir_fd=directory)
            except FileNotFoundError:
                continue
            files.append(StoredFile(folder + name, about.st_size))
    finally:
        os.close(directory)
    return files


def _with_estimated_sizes(top: Path, folder: str, names: list[str]) -> list[StoredFile]:
    """The files, each with the mean size of a sample.

    Sizes are exact for a partial page, and for one whose files are being deleted.
    """
    sampled = names[::_SAMPLE_STEP]
    if len(names) != PAGE_FILES:
        return _with_sizes(top, folder, names)
    sample = _with_sizes(top, folder, sampled)
    if len(sample) == len(sampled):
        size = sum(file.size for file in sample) // len(sample)
        return [StoredFile(folder + name, size) for name in names]
    return _with_sizes(top, folder, names)


@contextmanager
def folder_errors(path: Path) -> Iterator[None]:
    """Raise the errors of `BlockingCalls` on a destination as `DestinationError`."""
    try:
        yield
    except CallTimeout:
        raise DestinationError(
            f"{path} is not responding: check that its server is reachable"
        ) from None
    except OSError as error:
        reason = _ADVICE.get(error.errno or 0, error.strerror or error)
        if isinstance(error, FileNotFoundError):
            reason = f"{error.filename} does not exist"
        kind = LostFile if error.errno in _LOST else DestinationError
        raise kind(f"cannot use {path}: {reason}") from error


def not_a_directory(path: Path) -> DestinationError:
    return DestinationError(
        f"{path} is not a directory: create it, or mount the backup volume there"
    )


def unmounted(path: Path) -> DestinationError:
    """The error for a previously used folder that has lost its id file."""
    command = Machine(runner=own_runner(), pod=own_pod()).create_file(str(path / ID_NAME))
    return DestinationError(
        f"{path} no longer contains the marker file {ID_NAME}: mount its disk. Only if it is "
        f"mounted, and you emptied or replaced it, run: {command}"
    )


def _read_or_create_id(path: Path, read_only: tuple[int, ...]) -> str:
    """The id of a folder; empty if it is read-only and has none, like some copies of backups."""
    if not is_dir(path):
        raise not_a_directory(path)
    file = path / ID_NAME
    try:
        with created(file) as made:
            made.write(_new_id())
        sync(file)
        sync(path)
    except FileExistsError:
        return _read_id(file)
    except OSError as error:
        if error.errno not in read_only:
            raise
        return _read_id(file) if exists(file) else ""
    return file.read_text().strip()


def _read_id(file: Path) -> str:
    for _ in range(10):
        if known := file.read_text(errors="replace").strip():
            return known
        time.sleep(0.1)  # another member writes it
    draft = file.with_name(f"{ID_NAME}.{secrets.token_hex(4)}")
    with created(draft) as made:  # a power cut or a full disk left the file empty
        made.write(_new_id())
    stop_if_abandoned()
    rename_unsynced(draft, file)
    return file.read_text().strip()


def _new_id() -> bytes:
    return secrets.token_hex(16).encode() + b"\n"


def _touch(file: Path) -> bool:
    try:
        os.utime(file, follow_symlinks=False)  # other machines can write here
    except OSError:
        return False
    return True


def _remove_empty(folder: Path, top: Path) -> None:
    with suppress(OSError):  # the folder is not empty
        while folder != top:
            folder.rmdir()
            folder = folder.parent


def _remove_old_drafts(folder: Path) -> None:
    with suppress(OSError):  # another member removes them too
        for draft in folder.iterdir():
            if draft.stat().st_mtime < time.time() - _DRAFT_SECONDS_MAX:
                draft.unlink()


def _raise_unless_missing(error: OSError) -> None:
    """Fail on an unreadable folder: an incomplete list would look like a gap in the backups."""
    if not isinstance(error, FileNotFoundError):
        raise error


def _chunks(file: BinaryIO) -> Iterable[bytes]:
    return iter(lambda: file.read(_CHUNK_BYTES), b"")
