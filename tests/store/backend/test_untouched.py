"""A WAL that has no frames for SQLite is read as an empty one, and no file changes."""

from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.store.backend.untouched import UntouchedFile

HEADER_BYTES = 32
WITHOUT_FRAMES = {
    "only its header": lambda wal: wal[:HEADER_BYTES],
    "half of its header": lambda wal: wal[:16],
    "half of a frame": lambda wal: wal[:2000],
    "a wrong magic number": lambda wal: b"x" + wal[1:],
    "a wrong page size": lambda wal: wal[:11] + b"x" + wal[12:],
}


@pytest.fixture
def writer(tmp_path):
    """Its file has one row, and its WAL a second."""
    with closing(apsw.Connection(str(tmp_path / "running.db"))) as db:
        db.pragma("journal_mode", "wal")
        db.execute("CREATE TABLE rows (value); INSERT INTO rows VALUES (1)")
        db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        db.execute("INSERT INTO rows VALUES (2)")
        yield db


def crashed(writer: apsw.Connection, folder: Path, change) -> Path:
    folder.mkdir()
    for end in ("", "-wal", "-shm"):
        content = Path(writer.filename + end).read_bytes()
        (folder / f"crashed.db{end}").write_bytes(change(content) if end == "-wal" else content)
    return folder / "crashed.db"


def count(file: UntouchedFile) -> int:
    return file.db.execute("SELECT count(*) FROM rows").get


@pytest.mark.parametrize("wal", [*WITHOUT_FRAMES, "whole"])
def test_crashed_database_is_read_with_the_frames_that_are_left(writer, tmp_path, wal):
    path = crashed(writer, tmp_path / "copy", WITHOUT_FRAMES.get(wal, bytes))
    before = {each: each.read_bytes() for each in path.parent.iterdir()}
    with closing(UntouchedFile(path)) as file:
        assert count(file) == (2 if wal == "whole" else 1)
    assert {each: each.read_bytes() for each in path.parent.iterdir()} == before


def test_first_frame_outdates_the_reader_of_a_wal_without_frames(writer, tmp_path):
    path = crashed(writer, tmp_path / "copy", WITHOUT_FRAMES["only its header"])
    with closing(UntouchedFile(path)) as file, closing(apsw.Connection(str(path))) as node:
        assert file.is_current()
        node.execute("INSERT INTO rows VALUES (3)")
        assert not file.is_current()
