"""A copy of the store leaves out free pages, hides no damage, and does not fill the disk."""

from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StorageError
from kvshim.store.backend import copying, disk_reserve
from kvshim.store.backend.disk_reserve import DiskUsage
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.integrity_check import find_damage
from tests.store.backend.support import open_store, put
from tests.support.messages import pattern, wording


def test_copy_that_would_fill_the_disk_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = open_store(tmp_path / "kv-1.db")
    put(store, b"key", bytes(3 << 20))
    copy = tmp_path / "copy.db"
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(5 << 20, 1 << 30))
    with pytest.raises(
        StorageError, match=pattern(wording("store.no_space_for_copy", needed=7, free=5))
    ):
        store.copy(copy, lambda _: None)
    assert not copy.exists()
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(8 << 20, 1 << 30))
    store.copy(copy, lambda _: None)
    assert copy.exists()
    store.close()


SETTINGS = ("journal_mode", "auto_vacuum", "page_size", "application_id", "user_version")


@pytest.fixture
def mostly_free(tmp_path: Path) -> Path:
    """A closed store with three keys, and 8 MiB of free pages."""
    path = tmp_path / "kv-1.db"
    with closing(open_store(path)) as store:
        for index in (1, 2, 3):
            put(store, b"key%d" % index, b"value", index)
    with closing(apsw.Connection(str(path))) as db:
        db.execute("CREATE TABLE gone AS SELECT zeroblob(8 << 20); DROP TABLE gone")
    return path


def layout(path: Path) -> list[object]:
    with closing(apsw.Connection(str(path))) as db:
        return [*map(db.pragma, SETTINGS), set(db.execute("SELECT sql FROM sqlite_schema"))]


def test_copy_needs_no_space_for_free_pages(
    mostly_free: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    copy = tmp_path / "copy.db"
    monkeypatch.setattr(disk_reserve, "disk_usage", lambda _: DiskUsage(1 << 20, 1 << 30))
    with closing(open_store(mostly_free)) as store:
        put(store, b"not committed yet", b"", 4, stays_open=True)
        found = store.copy(copy, hash_all)
        with store.read() as view:
            assert found == (4, 1, hash_all(view))
    assert list(tmp_path.glob("copy*")) == [copy]
    assert copy.stat().st_size < 100_000
    assert copy.stat().st_mode & 0o777 == 0o600
    assert layout(copy) == layout(mostly_free)


def test_copy_reports_its_own_index_while_writes_continue(
    mostly_free: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(open_store(mostly_free)) as store:
        monkeypatch.setattr(copying, "require_space", lambda *_: put(store, b"early", b"", 4))
        index, _, _ = store.copy(tmp_path / "copy.db", lambda _: put(store, b"late", b"", 5))
    with closing(open_store(tmp_path / "copy.db")) as copy:
        assert copy.applied_index == index


@pytest.mark.parametrize(("tree", "page_is_valid"), [("kv", False), ("history_life", True)])
def test_copy_does_not_hide_a_lost_row(
    mostly_free: Path, tmp_path: Path, tree: str, page_is_valid: bool
) -> None:
    with closing(apsw.Connection(str(mostly_free))) as db:
        page = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", (tree,)).get
    with mostly_free.open("r+b") as file:
        file.seek((page - 1) * 4096 + 3)  # the number of cells, and where their content begins
        file.write(b"\0\0\x10\0" if page_is_valid else b"\0\2")
    with closing(open_store(mostly_free)) as store:
        damage = find_damage(store)
        store.copy(tmp_path / "copy.db", lambda _: None)
    with closing(open_store(tmp_path / "copy.db")) as copy:
        assert find_damage(copy) == damage != ""
