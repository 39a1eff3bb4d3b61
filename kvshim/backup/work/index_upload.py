"""Makes the index of a full backup while that is verified, and uploads it afterwards.

Runs in `kvshim.backup.worker`. No failure here may fail the backup: without an index, readers
replay the changes.
"""

import asyncio
import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.destination.local_files import created
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import Cipher
from kvshim.backup.layout.index_format import IndexName
from kvshim.backup.layout.markers import ABOUT, TimelineOwner
from kvshim.backup.layout.names import CHANGES, EntryName, FullBackupName
from kvshim.backup.restore.change_recorder import ChangeRecorder
from kvshim.store.mvcc.store import Store

BYTES_MAX = 16 << 20
HOURS_MAX: Final = 6
"""An index is given up as soon as it exceeds `BYTES_MAX` for each hour, up to this many."""

SMALL_BYTES = 16 << 10
"""A larger index must not exceed the files of changes that it covers."""

UPLOAD_SECONDS_MAX: Final = 30.0
"""For each `BYTES_MAX`."""


class IndexUpload:
    """The `ReplayObserver` of a verification. Its methods raise no error.

    It writes the new file `path`, which the caller removes.
    """

    def __init__(
        self, store: Store, before: FullBackup, last: EntryName, bytes_max: int, path: Path
    ) -> None:
        self._bytes_max = bytes_max
        self._store = store
        self._first, self._last = before.index, last
        self._revisions = store.revision, store.revision
        self._path = path
        self._size = 0
        self._recorder: ChangeRecorder | None = ChangeRecorder(store, self._append)

    def at_moment(self, time_ms: int) -> None:
        if self._recorder is not None:
            with self._giving_up():
                self._recorder.at_moment(time_ms)

    def after_file(self) -> None:
        if self._recorder is not None:
            with self._giving_up():
                self._recorder.after_file()

    def finish(self) -> None:
        """End the recording, while the store is still open."""
        if self._recorder is not None:
            with self._giving_up():
                self._recorder.finish()
                self._revisions = self._revisions[0], self._store.revision

    async def upload(
        self, destination: Destination, timeline: Timeline, cipher: Cipher | None
    ) -> None:
        """Upload the index, once the replay has reproduced the new full backup."""
        if self._recorder is None:
            return
        name = IndexName(self._first, self._last, *self._revisions, encrypted=cipher is not None)
        with suppress(Exception):
            if cipher is not None:
                self._encrypt(cipher)
            async with asyncio.timeout(UPLOAD_SECONDS_MAX * math.ceil(self._size / BYTES_MAX)):
                if await _is_marked(destination, timeline):
                    await destination.put_file(timeline.folder + name.file, self._path)

    def _encrypt(self, cipher: Cipher) -> None:
        with self._path.open("rb") as plain:
            self._path.unlink()
            with created(self._path) as encrypted:
                cipher.encrypt_file(plain, encrypted)

    def _append(self, data: bytes) -> None:
        if self._size + len(data) > self._bytes_max:
            raise OverflowError
        with self._path.open("ab") if self._size else created(self._path) as file:
            self._size += file.write(data)

    @contextmanager
    def _giving_up(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            assert self._recorder is not None
            self._recorder.release()
            self._recorder = None


async def index_bytes_max(
    destination: Destination, timeline: Timeline, before: FullBackup, new: FullBackupName
) -> int:
    """The limit for an index, which at most doubles the space that its changes take."""
    first, end = f"{before.index + 1:020}", f"{new.at.index + 1:020}"
    size = 0
    with suppress(Exception):
        async with asyncio.timeout(UPLOAD_SECONDS_MAX):
            files = await destination.files(timeline.folder + CHANGES, first, end)
            size = sum(file.size for file in files)
    hours = round((new.time_ms - before.name.time_ms) / 3_600_000)
    return min(BYTES_MAX * min(HOURS_MAX, max(1, hours)), max(SMALL_BYTES, size))


async def _is_marked(destination: Destination, timeline: Timeline) -> bool:
    """Is the timeline's owner known? Otherwise retention deletes nothing in it."""
    files = await destination.files(timeline.folder + ABOUT)
    return any(TimelineOwner.parse(file.name.removeprefix(timeline.folder)) for file in files)
