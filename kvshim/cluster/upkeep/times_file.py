"""The file in which a node notes when its store reached which revision. Any thread.

    <data-dir>/kv-times        the newest notes
    <data-dir>/kv-times.old    the file before

The node never needs the notes, so they are not synced. Each stands alone, and has a checksum that
includes the cluster's id: what a power cut has torn, or another cluster has left, is skipped.
"""

import os
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from kvshim.base.files import rename_unsynced

TIMES_NAME: Final = "kv-times"
OLD_TIMES_NAME: Final = "kv-times.old"

FILE_BYTES_MAX = 1 << 20
"""Eight hours of a note a second."""

PRECISION_MS: Final = 5_000
"""Revisions have no time if the node did not see the store for longer than this."""

_FIELDS: Final = struct.Struct("<qqqq")
_RECORD: Final = struct.Struct(f"<{_FIELDS.size}sI")


class TimeNote(NamedTuple):
    """`from_revision` was still current at `since_ms`, and `revision` was current at `time_ms`.

    A `from_revision` of 0 says that older notes, if there are any, are about other revisions.
    """

    since_ms: int
    from_revision: int
    time_ms: int
    revision: int

    @property
    def is_precise(self) -> bool:
        """Is `time_ms` about the time of all revisions after `from_revision`?"""
        return 0 <= self.time_ms - self.since_ms <= PRECISION_MS


class TimesFile:
    """One cluster's notes in a data directory."""

    def __init__(
        self, data_dir: Path, cluster_id: int, is_gone: Callable[[], bool] = lambda: False
    ) -> None:
        """While the directory `is_gone`, notes are dropped: kubeadm needs an emptied one empty."""
        self._is_gone = is_gone
        self._path, self._old_path = data_dir / TIMES_NAME, data_dir / OLD_TIMES_NAME
        self._seed = zlib.crc32(b"%x" % cluster_id)

    def append(self, note: TimeNote) -> None:
        """Raises `OSError`."""
        if self._is_gone():
            return
        fields = _FIELDS.pack(*note)
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            size = os.fstat(file).st_size
            size -= size % _RECORD.size  # overwrite a partial record
            size += os.pwrite(file, _RECORD.pack(fields, zlib.crc32(fields, self._seed)), size)
        finally:
            os.close(file)
        if size >= FILE_BYTES_MAX:
            rename_unsynced(self._path, self._old_path)

    def read(self) -> Iterator[TimeNote]:
        """The notes, newest first. A file that cannot be read has none."""
        for path in (self._path, self._old_path):
            try:
                with path.open("rb") as file:
                    data = file.read(FILE_BYTES_MAX + _RECORD.size)
            except OSError:
                continue
            for offset in reversed(range(0, len(data) - _RECORD.size + 1, _RECORD.size)):
                fields, crc = _RECORD.unpack_from(data, offset)
                if zlib.crc32(fields, self._seed) == crc:
                    yield TimeNote(*_FIELDS.unpack(fields))

    def newest(self) -> TimeNote | None:
        return next(self.read(), None)
