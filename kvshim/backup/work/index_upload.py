"""Makes the index of a full backup while that is verified, and uploads it afterwards.

Runs in `kvshim.backup.worker`. No failure here may fail the backup: without an index, readers
replay the changes.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import Cipher
from kvshim.backup.layout.index_format import IndexName
from kvshim.backup.layout.markers import ABOUT, TimelineOwner
from kvshim.backup.layout.names import CHANGES, EntryName
from kvshim.backup.restore.change_recorder import ChangeRecorder
from kvshim.store.mvcc.store import Store

BYTES_MAX = 16 << 20
"""An index is made in memory, and given up as soon as it is larger."""

SMALL_BYTES = 16 << 10
"""A larger index must not exceed the files of changes that it covers."""

UPLOAD_SECONDS_MAX: Final = 30.0


class IndexUpload:
    """The `ReplayObserver` of a verification. Its methods raise no error."""

    def __init__(self, store: Store, before: FullBackup, last: EntryName, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._store = store
        self._first, self._last = before.index, last
        self._revisions = store.revision, store.revision
        self._data = io.BytesIO()  # which gives up its content without a copy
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
            async with asyncio.timeout(UPLOAD_SECONDS_MAX):
                if await _is_marked(destination, timeline):
                    data = self._data.getvalue()
                    self._data.close()
                    data = data if cipher is None else cipher.encrypt(data)
                    await destination.put(timeline.folder + name.file, data)

    def _append(self, data: bytes) -> None:
        if self._data.tell() + len(data) > self._bytes_max:
            raise OverflowError
        self._data.write(data)

    @contextmanager
    def _giving_up(self) -> Iterator[None]:
        try:
            yield
        except Exception:
            assert self._recorder is not None
            self._recorder.release()
            self._recorder = None
            self._data.close()


async def index_bytes_max(
    destination: Destination, timeline: Timeline, before: FullBackup, last: EntryName
) -> int:
    """The limit for an index, which at most doubles the space that its changes take."""
    first, end = f"{before.index + 1:020}", f"{last.index + 1:020}"
    size = 0
    with suppress(Exception):
        async with asyncio.timeout(UPLOAD_SECONDS_MAX):
            files = await destination.files(timeline.folder + CHANGES, first, end)
            size = sum(file.size for file in files)
    return min(BYTES_MAX, max(SMALL_BYTES, size))


async def _is_marked(destination: Destination, timeline: Timeline) -> bool:
    """Is the timeline's owner known? Otherwise retention deletes nothing in it."""
    files = await destination.files(timeline.folder + ABOUT)
    return any(TimelineOwner.parse(file.name.removeprefix(timeline.folder)) for file in files)
