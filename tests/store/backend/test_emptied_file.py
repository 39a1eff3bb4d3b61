"""SQLite deletes the WAL of an empty file, even on a read-only connection. No reader may do so."""

from contextlib import closing

import apsw
import pytest

from kvshim.store.backend.saved_store import opened_saved
from kvshim.store.backend.untouched import UntouchedFile


def read_saved(path):
    with opened_saved(path) as db:
        return db.pragma("schema_version")


def read_untouched(path):
    with closing(UntouchedFile(path)) as file:
        return file.db.pragma("schema_version")


@pytest.mark.parametrize("read", [read_saved, read_untouched])
@pytest.mark.parametrize("kept", [["-wal"], ["-wal", "-shm"]])
def test_reading_an_emptied_file_keeps_its_wal(tmp_path, read, kept):
    with closing(apsw.Connection(str(tmp_path / "running.db"))) as db:
        db.pragma("journal_mode", "wal")
        db.execute("CREATE TABLE newest (value)")
        files = {end: (tmp_path / f"running.db{end}").read_bytes() for end in kept}
    for end, content in {"": b"", **files}.items():
        (tmp_path / f"emptied.db{end}").write_bytes(content)
    assert read(tmp_path / "emptied.db") == 0
    assert (tmp_path / "emptied.db-wal").read_bytes() == files["-wal"]
