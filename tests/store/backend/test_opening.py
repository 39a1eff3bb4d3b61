"""A file that is not a complete kv.db of a known format is refused and stays unchanged."""

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.errors import StartupError
from kvshim.base.version import FORMAT_VERSION
from kvshim.store.backend.backend import Backend
from tests.store.backend.support import content, open_store, put
from tests.support.messages import pattern, wording


def make(path: Path) -> None:
    store = open_store(path)
    for number in range(200):
        put(store, b"key%03d" % number, b"v" * 500)
    store.backend.close()


def newer_format(path: Path) -> None:
    make(path)
    db = sqlite3.connect(path)
    db.execute("PRAGMA user_version = 99")
    db.close()


def other_program(path: Path) -> None:
    db = sqlite3.connect(path)
    db.execute("CREATE TABLE recipes (name TEXT)")
    db.close()


def from_a_dump(path: Path) -> None:
    make(original := path.with_name("original.db"))
    with closing(sqlite3.connect(original)) as old, closing(sqlite3.connect(path)) as new:
        new.executescript("\n".join(old.iterdump()))


def not_a_database(path: Path) -> None:
    path.write_bytes(b"#!/bin/sh\n" * 1000)


def cut_short(path: Path) -> None:
    make(path)
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size // 2)


def without_its_last_page(path: Path) -> None:
    make(path)
    with path.open("r+b") as file:
        file.truncate(path.stat().st_size - 4096)


def overwritten_schema(path: Path) -> None:
    make(path)
    with path.open("r+b") as file:
        file.seek(100)
        file.write(b"\xaa" * 3000)


@pytest.mark.parametrize(
    ("spoil", "message"),
    [
        (newer_format, wording("store.format_too_new", version=99, known=f"{FORMAT_VERSION}…")),
        (other_program, wording("store.foreign_database")),
        (from_a_dump, wording("store.from_a_dump")),
        (not_a_database, wording("store.not_a_store")),
        (cut_short, wording("store.corrupt")),
        (without_its_last_page, wording("store.corrupt")),
        (overwritten_schema, wording("store.corrupt")),
    ],
)
def test_foreign_file_is_refused_and_unchanged(
    tmp_path: Path, spoil: Callable[[Path], None], message: str
) -> None:
    path = tmp_path / "kv-1.db"
    spoil(path)
    before = content(path)
    with pytest.raises(StartupError, match=pattern(message)) as caught:
        Backend.open(path)
    assert "\n" not in str(caught.value)
    assert content(path) == before


def test_newer_format_is_refused_and_wal_unchanged(tmp_path: Path) -> None:
    """The version is in a WAL that a killed process left."""
    path = tmp_path / "kv-1.db"
    newer_format(path)
    db = sqlite3.connect(path)
    db.execute("PRAGMA wal_autocheckpoint = 0")
    db.execute("PRAGMA user_version = 100")
    copy = tmp_path / "copy" / "kv-1.db"
    copy.parent.mkdir()
    for name in ("kv-1.db", "kv-1.db-wal"):
        shutil.copy(tmp_path / name, copy.parent / name)
    db.close()
    before = content(copy)
    assert len(before["kv-1.db-wal"]) > 0
    with pytest.raises(
        StartupError, match=pattern(wording("store.format_too_new", version="100…"))
    ):
        Backend.open(copy)
    assert content(copy) == before


def test_interrupted_creation_is_repeated(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    path.touch()
    open_store(path).backend.close()
    path.unlink()
    db = sqlite3.connect(path)
    db.execute("PRAGMA journal_mode = WAL")
    db.close()
    store = open_store(path)
    assert store.revision == 1
    store.backend.close()


def test_new_store_has_page_size_and_incremental_vacuum(tmp_path: Path) -> None:
    path = tmp_path / "kv-1.db"
    open_store(path, page_size=16384).backend.close()
    db = sqlite3.connect(path)
    assert db.execute("PRAGMA page_size").fetchone() == (16384,)
    assert db.execute("PRAGMA auto_vacuum").fetchone() == (2,)
    assert db.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    db.close()


def test_every_connection_syncs(tmp_path: Path) -> None:
    """NORMAL is 1. OFF on any connection could lose data that counts as durable."""
    store = open_store(tmp_path / "kv-1.db")
    backend = store.backend
    with store.read() as pooled, store.read_short() as short:
        for session in (
            backend.writer,
            backend._checkpoint_session,
            pooled._session,
            short._session,
        ):
            assert session.one("PRAGMA synchronous") == (1,)
            assert session.one("PRAGMA wal_autocheckpoint") == (0,)
    backend.close()


def test_missing_directory_is_reported_in_one_sentence(tmp_path: Path) -> None:
    with pytest.raises(StartupError, match="unable to open"):
        Backend.open(tmp_path / "absent" / "kv-1.db")
