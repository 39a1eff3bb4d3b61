"""Snapshots for clients: etcd's database file of the store, written to the disk and sent.

The file has no name, so nothing is left of it when the client leaves or the process dies. It takes
about as much space as the store. Therefore only a few snapshots run at a time, none that would fill
the disk, and none for a client that has stopped reading. Reader threads write and read the file in
steps, so that lists continue in between. Event loop.
"""

import asyncio
import hashlib
import math
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, cast

from kvshim.base.child_process import python_replaced
from kvshim.base.errors import (
    CorruptStore,
    DataDamaged,
    RequestError,
    RevisionCompacted,
    SnapshotFailed,
    SnapshotNeedsSpace,
    StorageError,
)
from kvshim.cluster.reads.reader import Reader
from kvshim.logs import LogEvent, Logger
from kvshim.store.backend.disk_reserve import disk_usage
from kvshim.store.backend.last_backup import BackupRecord, record_backup
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.store import Store
from raft.aio.futures import shielded

SNAPSHOTS_MAX: Final = 2
"""Each takes the disk space of the store. Further clients wait."""

STALL_SECONDS_MAX: Final = 60.0
"""A client that reads nothing for this long loses its snapshot, which frees the disk space."""

CATCH_UP_SECONDS_MAX: Final = 7.0
"""As long as any request waits by default, since a snapshot that is not confirmed gets a mark."""

FREE_BYTES_MIN: Final = 64 << 20
"""Free space that snapshots leave for the store: a full disk stops the node."""

_READ_BYTES: Final = 1 << 20


class Snapshots:
    """Sends snapshots.

    `store_bytes` estimates the length of the next one. `on_sent` gets the seconds that one took.
    """

    def __init__(
        self,
        store: Store,
        reader: Reader,
        directory: Path,
        store_bytes: Callable[[], int],
        logger: Logger,
        *,
        on_sent: Callable[[float], None] = lambda _: None,
    ) -> None:
        self._store = store
        self._reader = reader
        self._directory = directory
        self._store_bytes = store_bytes
        self._logger = logger
        self._on_sent = on_sent
        self._slots = asyncio.Semaphore(SNAPSHOTS_MAX)

    async def send(
        self, piece_bytes: int, to: str, deadline_seconds: float | None = None
    ) -> AsyncGenerator[tuple[bytes, int]]:
        """Yield pieces, each with the number of bytes after it.

        The last one is the SHA-256 of all. A client that receives all of them has a backup, which
        is recorded as sent `to` that client. Raises `SnapshotNeedsSpace`, `SnapshotFailed`,
        `DataDamaged`.
        """
        await self._slots.acquire()
        file: _TemporaryFile | None = None
        try:
            began = time.monotonic()
            may_lack = not await self._catch_up(deadline_seconds or math.inf)
            handle, folder = await self._reader.on_thread(self._new_file)
            file = _TemporaryFile(handle, self._reader, self._ended)
            length, revision = await self._write(file, folder, may_lack_writes=may_lack)
            self._logger.info(LogEvent.SNAPSHOT_SENDING, bytes=length, revision=revision)
            if may_lack:
                self._logger.warn(LogEvent.SNAPSHOT_UNCONFIRMED, revision=revision)
            async for piece in self._pieces(file, length, piece_bytes):
                yield piece
            record = BackupRecord(time.time(), "snapshot", f"sent to {to}", revision, may_lack)
            with suppress(StorageError):  # the backup is valid even without the record
                await file.work(lambda: record_backup(self._directory, record))
            took = time.monotonic() - began
            self._on_sent(took)
            self._logger.info(LogEvent.SNAPSHOT_SAVED, bytes=length, took_seconds=round(took, 3))
        except RevisionCompacted:
            raise SnapshotFailed(
                "the revision was compacted while the snapshot was being written: try again"
            ) from None
        except CorruptStore as error:  # etcdctl would repeat a `SnapshotFailed` without end
            raise DataDamaged(
                f"etcdserver: the snapshot failed: {error}: follow docs/recovery.md#a-damaged-store"
            ) from error
        except OSError as error:
            raise SnapshotFailed(error.strerror or str(error)) from error
        except ImportError as error:
            raise SnapshotFailed(python_replaced() or str(error)) from error
        finally:
            if file is None:
                self._ended()
            else:
                file.close()

    async def _catch_up(self, deadline_seconds: float) -> bool:
        """Wait for all acknowledged writes. False if no quorum confirms in time that they are here.

        The snapshot is sent either way, as in etcd: it may be the last copy of a lost cluster. So
        half of the client's time is left for sending it.
        """
        with suppress(RequestError, TimeoutError):
            async with asyncio.timeout(min(CATCH_UP_SECONDS_MAX, deadline_seconds / 2)):
                await self._reader.confirmed()
                return True
        return False

    def _new_file(self) -> tuple[BinaryIO, Path]:
        """The data directory may be gone, or moved to where the unit's sandbox forbids writing."""
        import tempfile  # it loads three compression libraries

        folder = self._directory
        if not os.access(folder, os.W_OK):
            folder = Path(tempfile.gettempdir())
        self._check_disk_space(folder, self._store_bytes())
        return tempfile.TemporaryFile(dir=folder), folder

    async def _write(
        self, file: _TemporaryFile, folder: Path, *, may_lack_writes: bool
    ) -> tuple[int, int]:
        export = Export(self._store, file.handle, may_lack_writes=may_lack_writes)

        def step() -> bool:
            more = export.step()
            self._check_disk_space(folder, 0)
            return more

        try:
            while await file.work(step):
                pass
        finally:
            export.close()
        return export.bytes_total, export.revision

    async def _pieces(
        self, file: _TemporaryFile, length: int, piece_bytes: int
    ) -> AsyncIterator[tuple[bytes, int]]:
        digest = hashlib.sha256()
        sent = 0

        def read() -> bytes:
            data = os.pread(file.handle.fileno(), _READ_BYTES, sent)
            digest.update(data)
            return data

        while sent < length:
            data = await file.work(read)
            for begin in range(0, len(data), piece_bytes):
                piece = data[begin : begin + piece_bytes]
                sent += len(piece)
                file.wait_for_client()
                yield piece, length - sent
        yield digest.digest(), 0

    def _check_disk_space(self, folder: Path, wanted_bytes: int) -> None:
        free = disk_usage(folder).free
        if free < wanted_bytes + FREE_BYTES_MIN:
            raise SnapshotNeedsSpace(wanted_bytes + FREE_BYTES_MIN, free)

    def _ended(self) -> None:
        self._slots.release()


class _TemporaryFile:
    """A file without a name. It is closed once: after the work on it, or when the client stalls.

    A thread closes it, and does all other work on it: freeing the space of a large file takes a
    while.
    """

    def __init__(self, handle: BinaryIO, reader: Reader, on_closed: Callable[[], None]) -> None:
        self.handle = handle
        self._reader = reader
        self._on_closed = on_closed
        self._loop = asyncio.get_running_loop()
        self._working: asyncio.Future[object] | None = None
        self._closing: asyncio.Future[None] | None = None
        self._stall_timer: asyncio.TimerHandle | None = None

    async def work[T](self, function: Callable[[], T]) -> T:
        """Run a function that uses the file on a reader thread."""
        self._cancel_stall_timer()
        if self._closing is not None:
            raise SnapshotFailed(
                f"the client did not read any data for {STALL_SECONDS_MAX:.0f} seconds"
            )
        working = asyncio.ensure_future(self._reader.on_thread(function))
        self._working = cast("asyncio.Future[object]", working)
        return await shielded(working)

    def wait_for_client(self) -> None:
        """Start the timer for a piece that is about to be sent."""
        self._cancel_stall_timer()
        self._stall_timer = self._loop.call_later(STALL_SECONDS_MAX, self.close)

    def close(self) -> None:
        """Free the disk space. A thread that uses the file finishes first."""
        self._cancel_stall_timer()
        if self._working is not None and not self._working.done():
            self._working.add_done_callback(self._close_after)
        elif self._closing is None:
            self._closing = asyncio.ensure_future(self._reader.on_thread(self.handle.close))
            self._closing.add_done_callback(self._closed)

    def _close_after(self, working: asyncio.Future[object]) -> None:
        if not working.cancelled():
            working.exception()  # mark it as retrieved: nobody waits for it
        self.close()

    def _closed(self, closing: asyncio.Future[None]) -> None:
        if closing.cancelled() or closing.exception():  # the node is stopping
            self.handle.close()
        self._on_closed()

    def _cancel_stall_timer(self) -> None:
        if self._stall_timer is not None:
            self._stall_timer.cancel()
