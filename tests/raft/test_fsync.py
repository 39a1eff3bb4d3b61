"""Where the system has F_FULLFSYNC, as macOS has, every sync uses it. Here it is a stand-in."""

import errno
import fcntl
import os
import re
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.store.backend.backend import Backend
from raft.fsync import sync_path
from raft.storage.log_storage import LogStorage
from tests.raft.logs import entries
from tests.support.datastore import REPOSITORY

F_FULLFSYNC = 51


def as_on_macos(monkeypatch: pytest.MonkeyPatch, error: int = 0) -> list[str]:
    calls: list[str] = []

    def full_sync(_fd: int, command: int) -> None:
        assert command == F_FULLFSYNC
        calls.append("full")
        if error:
            raise OSError(error, os.strerror(error))

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", full_sync)
    monkeypatch.setattr(os, "fsync", lambda _: calls.append("plain"))
    monkeypatch.delattr(os, "fdatasync", raising=False)
    return calls


def test_append_flushes_the_drive(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with closing(LogStorage.open(tmp_path / "raft.db")) as log:
        log.upgrade()
        log.append(entries(1, 1))
        calls = as_on_macos(monkeypatch)
        log.append(entries(2, 2))
        assert calls == ["full"]


def test_file_system_without_it_gets_a_plain_fsync(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    calls = as_on_macos(monkeypatch, errno.ENOTSUP)
    sync_path(tmp_path)
    assert calls == ["full", "plain"]


def test_failed_flush_is_not_repeated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = as_on_macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        sync_path(tmp_path)
    assert calls == ["full"]


def test_sqlite_flushes_the_drive_too(tmp_path: Path) -> None:
    with closing(LogStorage.open(tmp_path / "raft.db")) as log:
        assert log._db.pragma("fullfsync") == 1
    with closing(Backend.open(tmp_path / "kv-1.db")) as backend:
        assert backend.writer.db.pragma("fullfsync") == 1


def test_no_other_module_syncs_by_itself() -> None:
    sources = [file for name in ("kvshim", "raft") for file in (REPOSITORY / name).rglob("*.py")]
    syncing = [file for file in sources if re.search(r"os\.f(data)?sync", file.read_text())]
    assert syncing == [REPOSITORY / "raft" / "fsync.py"]
