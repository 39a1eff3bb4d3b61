"""Rotates one log file by size, as etcd's `--log-rotation-config-json` describes it.

A full file is renamed, with the time before its suffix, and a new one is started. A thread deletes
old files by count or age, and may compress them. The caller serialises calls of `write`. Only the
log file and its own backups are touched.
"""

import glob
import gzip
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from kvshim.base.files import rename_unsynced
from kvshim.config.model import LogRotation
from raft.paths import is_file

_DAY_S = 86_400


class RotatingFile:
    """An append-only log file that exceeds its limit by at most one line."""

    def __init__(self, path: Path, rotation: LogRotation) -> None:
        self._path = path
        self._rotation = rotation
        path.parent.mkdir(parents=True, exist_ok=True)
        self._file = path.open("ab")
        self._size = path.stat().st_size
        self._rotates = is_file(path)
        """A device, such as /dev/null, is never replaced by a file."""
        self._cleaner: threading.Thread | None = None
        self._lock = threading.Lock()
        self._cleanup_due = False

    def write(self, lines: Sequence[bytes]) -> None:
        """Append lines. Raises `OSError`."""
        if self._file.closed:  # a rotation could not open the new file
            self._file = self._path.open("ab")
        for line in lines:
            full = self._size + len(line) > self._rotation.size_bytes_max
            if self._size and full and self._rotates:
                self._rotate()
            self._file.write(line)
            self._size += len(line)
        self._file.flush()

    def _rotate(self) -> None:
        self._file.close()
        try:
            rename_unsynced(self._path, self._backup_path())
        finally:  # the log continues in the file of this name, even if renaming failed
            self._file = self._path.open("ab")
            self._size = self._path.stat().st_size
        with self._lock:
            self._cleanup_due = True
            if self._cleaner is None:
                cleaner = threading.Thread(target=self._clean_up, name="logrotate", daemon=True)
                with suppress(RuntimeError):  # the system has no more threads
                    cleaner.start()
                    self._cleaner = cleaner

    def _backup_path(self) -> Path:
        now = datetime.now() if self._rotation.local_time else datetime.now(UTC)
        stamp = now.strftime("%Y-%m-%dT%H-%M-%S.%f")
        return self._path.with_name(f"{self._path.stem}-{stamp}{self._path.suffix}")

    def wait_for_cleanup(self) -> None:
        """Wait for the thread that deletes and compresses old files."""
        cleaner = self._cleaner
        if cleaner is not None:
            cleaner.join()

    def _clean_up(self) -> None:
        """Delete and compress old files. A rotation meanwhile causes another round."""
        while True:
            with self._lock:
                if not self._cleanup_due:
                    self._cleaner = None
                    return
                self._cleanup_due = False
            try:
                self._delete_old_files()
            except OSError:  # the next rotation tries again
                continue

    def _delete_old_files(self) -> None:
        backups = self._backups()
        kept = backups[-self._rotation.backups_max :] if self._rotation.backups_max else backups
        oldest = time.time() - self._rotation.age_days_max * _DAY_S
        for backup in backups:
            too_old = self._rotation.age_days_max and backup.stat().st_mtime < oldest
            if backup not in kept or too_old:
                backup.unlink(missing_ok=True)
            elif self._rotation.compress and backup.suffix != ".gz":
                _compress(backup)

    def _backups(self) -> list[Path]:
        """Rotated files, the oldest first: the time in their names sorts them."""
        pattern = f"{glob.escape(self._path.stem)}-????-??-??T*{glob.escape(self._path.suffix)}"
        directory = self._path.parent
        return sorted({*directory.glob(pattern), *directory.glob(pattern + ".gz")})


def _compress(backup: Path) -> None:
    packed = backup.with_name(backup.name + ".gz")
    partial = packed.with_name(packed.name + ".tmp")
    with backup.open("rb") as source, gzip.open(partial, "wb") as target:
        while data := source.read(1 << 16):
            target.write(data)
    rename_unsynced(partial, packed)
    backup.unlink()
