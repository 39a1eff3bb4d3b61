"""`kvshim import` of kine's SQLite file takes every present key, or refuses the file."""

from __future__ import annotations

import gzip
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.data import import_data
from kvshim.store.backend.kine import COUNT_PRESENT, PRESENT_ROWS, KineDatabase, KineRow
from tests.store.exchange.support import run_without_root
from tests.support.importing import try_import
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

TABLE = """CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name INTEGER, created INTEGER,
    deleted INTEGER, create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB,
    old_value BLOB)"""
INDEX = "CREATE INDEX kine_name_index ON kine (name)"
KEYS = 200
VALUE = b"v" * 500


@contextmanager
def opened(path: Path) -> Iterator[sqlite3.Connection]:
    """Commits at the end."""
    with closing(sqlite3.connect(path)) as db, db:
        yield db


@pytest.fixture
def state(tmp_path: Path) -> Path:
    """A `state.db` in a folder of its own, in WAL mode and cleanly closed."""
    path = tmp_path / "k3s" / "state.db"
    path.parent.mkdir()
    with opened(path) as db:
        db.execute("PRAGMA journal_mode = WAL")
        db.execute(TABLE)
        db.execute(INDEX)
        db.executemany(
            """INSERT INTO kine (name, created, deleted, create_revision, lease, value)
            VALUES (?, 1, 0, 0, 0, ?)""",
            [(f"/k{number}", VALUE) for number in range(KEYS)],
        )
    return path


def run(source: Path, target: Path) -> int:
    return import_data.run([str(source), "--data-dir", str(target)])


def test_kine_values_are_not_sorted(state: Path) -> None:
    """Sorting them would take as much room in /var/tmp."""
    with opened(state) as db:
        for statement in (PRESENT_ROWS, COUNT_PRESENT):
            plan = db.execute(f"EXPLAIN QUERY PLAN {statement}").fetchall()
            assert not any("TEMP B-TREE" in detail for *_, detail in plan)


def test_kine_state_of_compaction_is_not_a_key(state: Path) -> None:
    with opened(state) as db:
        db.execute("UPDATE kine SET name = 'compact_rev_key' WHERE id = 1")
        db.execute("UPDATE kine SET name = 'compact_rev_key_apiserver' WHERE id = 2")
    with KineDatabase.open(state) as kine:
        assert [row.mod_revision for row in kine.rows()] == list(range(3, KEYS + 1))


def test_kine_file_copied_during_writes_is_refused(state: Path, tmp_path: Path) -> None:
    """The copy has the table before a change of the last key, and the index after it."""
    before = state.read_bytes()
    with opened(state) as db:
        (size,) = db.execute("PRAGMA page_size").fetchone()
        db.execute("UPDATE kine SET name = '/k0' WHERE id = ?", (KEYS,))
    mixed = bytearray(state.read_bytes())
    for at in range(0, len(mixed), size):
        if VALUE in mixed[at : at + size]:
            mixed[at : at + size] = before[at : at + size]
    state.write_bytes(mixed)
    with pytest.raises(KvshimError, match=pattern(wording("import.kine_damaged"))):
        run(state, tmp_path / "new")


def test_kine_file_that_is_written_during_the_import_is_refused(
    state: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a WAL, nothing keeps SQLite's other users from writing."""
    with opened(state) as db:
        db.execute("PRAGMA journal_mode = DELETE")
    rows = KineDatabase.rows

    def written(self: KineDatabase) -> Iterator[KineRow]:
        found = rows(self)
        yield next(found)
        with opened(state) as db:
            db.execute("DELETE FROM kine WHERE id > 100")
        yield from found

    monkeypatch.setattr(KineDatabase, "rows", written)
    with pytest.raises(
        KvshimError, match=pattern(wording("import.source_in_use"), wording("import.kine_damaged"))
    ):
        run(state, tmp_path / "new")
    assert not (tmp_path / "new" / "raft.db").exists()


def test_kine_import_leaves_no_file_beside_its_source(state: Path, tmp_path: Path) -> None:
    assert run(state, tmp_path / "new") == 0
    assert list(state.parent.iterdir()) == [state]


def test_kine_file_in_read_only_folder_is_imported(state: Path, tmp_path: Path) -> None:
    state.parent.chmod(0o500)
    done = run_without_root("import", state, f"--data-dir={tmp_path / 'new'}")
    state.parent.chmod(0o700)
    assert done.returncode == 0, done.stderr


def test_kine_file_with_wal_in_read_only_folder_says_to_copy_both(
    state: Path, tmp_path: Path
) -> None:
    copy = tmp_path / "copy"
    copy.mkdir()
    with opened(state) as db:
        db.execute("DELETE FROM kine WHERE id = 1")
        db.commit()
        for name in ("state.db", "state.db-wal"):
            shutil.copy(state.with_name(name), copy)
    copy.chmod(0o500)
    done = run_without_root("import", copy / "state.db", f"--data-dir={tmp_path / 'new'}")
    copy.chmod(0o700)
    assert says(done.stderr, wording("import.wal_in_read_only_folder", wal="state.db-wal"))


@pytest.mark.parametrize(("offset", "warns"), [(0, True), (17, True), (9000, True), (-1, False)])
def test_kine_wal_with_commits_after_damage_is_reported(state, tmp_path, offset, warns) -> None:
    """Damage in the last commit looks like an unfinished write."""
    with opened(state) as db:
        for number in range(1, 7):
            db.execute("UPDATE kine SET value = x'00' WHERE id = ?", (number,))
            db.commit()
        copy = shutil.copytree(state.parent, tmp_path / "copy")
    assert try_import(tmp_path / "intact", copy / "state.db").stderr == ""
    wal = bytearray((copy / "state.db-wal").read_bytes())
    wal[offset] ^= 1
    (copy / "state.db-wal").write_bytes(wal)
    done = try_import(tmp_path / "new", copy / "state.db")
    assert says(done.stderr, wording("import.kine_wal_damaged")) is warns


def test_kine_import_says_if_it_has_read_no_wal(state: Path, tmp_path: Path) -> None:
    with opened(state) as db:
        db.execute("DELETE FROM kine WHERE id = 1")
        db.commit()
        copy = shutil.copytree(state.parent, tmp_path / "copy") / "state.db"
    content = copy.read_bytes()
    (alone := copy.with_name("state.db.bak")).write_bytes(content)
    (packed := copy.with_name("state.db.gz")).write_bytes(gzip.compress(content))
    for source, keys in ((copy, KEYS - 1), (alone, KEYS), (packed, KEYS)):
        done = try_import(tmp_path / f"from-{source.name}", source, "--strict")
        assert len(done.keys) == keys
        assert says(done.stdout, wording("import.kine_without_wal")) is (source != copy)


def test_kine_folder_is_refused_with_the_name_of_its_file(state: Path, tmp_path: Path) -> None:
    done = try_import(tmp_path / "new", state.parent)
    assert says(done.stderr, wording("import.kine_folder", source=state.parent))
