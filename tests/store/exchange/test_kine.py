"""`kvshim import` of kine's SQLite file takes every present key, or refuses the file."""

import gzip
import itertools
import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.data import import_data
from kvshim.cli.main import main
from kvshim.store.backend import raw_pages
from kvshim.store.backend.files import FRAME_HEADER_BYTES, WAL_HEADER_BYTES, wal_of
from kvshim.store.backend.kine import NEWEST_IDS, PRESENT_ROW, KineDatabase, KineKeys, KineRow
from kvshim.store.backend.raw_pages import has_damaged_wal
from tests.store.exchange.support import run_without_root
from tests.support.importing import ACCEPT, ImportOutcome, instant_watch, try_import
from tests.support.messages import pattern, says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci, pytest.mark.tiny_limits]

TABLE = """CREATE TABLE kine (id INTEGER PRIMARY KEY AUTOINCREMENT, name INTEGER, created INTEGER,
    deleted INTEGER, create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB,
    old_value BLOB)"""
INDEX = "CREATE INDEX kine_name_index ON kine (name)"
KEYS = 200
VALUE = b"v" * 500
CHANGED = b"c" * 500
FRAME_BYTES = FRAME_HEADER_BYTES + 4096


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
    with instant_watch():
        return import_data.run([str(source), "--data-dir", str(target)])


def test_kine_values_are_not_sorted(state: Path) -> None:
    """Sorting them would take as much room in /var/tmp."""
    with opened(state) as db:
        for statement in (PRESENT_ROW.replace("?", "1"), NEWEST_IDS.format("")):
            plan = db.execute(f"EXPLAIN QUERY PLAN {statement}").fetchall()
            assert not any("TEMP B-TREE" in detail for *_, detail in plan)


def test_kine_state_of_compaction_is_not_a_key(state: Path) -> None:
    with opened(state) as db:
        db.execute("UPDATE kine SET name = 'compact_rev_key' WHERE id = 1")
        db.execute("UPDATE kine SET name = 'compact_rev_key_apiserver' WHERE id = 2")
    with KineDatabase.open(state) as kine:
        rows = kine.rows(kine.checked_keys())
        assert [row.mod_revision for row in rows] == list(range(3, KEYS + 1))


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

    def written(self: KineDatabase, keys: KineKeys) -> Iterator[KineRow]:
        found = rows(self, keys)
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
    done = run_without_root("import", state, ACCEPT, f"--data-dir={tmp_path / 'new'}")
    state.parent.chmod(0o700)
    assert (done.returncode, done.stderr) == (0, "")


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


def commit(db: sqlite3.Connection, count: int) -> None:
    """Each commit changes the next key, and takes one frame of the WAL."""
    for _ in range(count):
        first = "SELECT min(id) FROM kine WHERE value = ?"
        db.execute(f"UPDATE kine SET value = ? WHERE id = ({first})", (CHANGED, VALUE))
        db.commit()


def changes_in(done: ImportOutcome) -> int:
    assert done.keys is not None, done.stderr
    return list(done.keys.values()).count(CHANGED)


@pytest.fixture
def crashed(state: Path, tmp_path: Path) -> Path:
    """A `state.db` with six commits that only its WAL has."""
    with opened(state) as db:
        commit(db, 6)
        return shutil.copytree(state.parent, tmp_path / "crashed") / "state.db"


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


@pytest.mark.parametrize(("offset", "left"), [(0, 0), (17, 0), (30, 0), (9000, 2)])
def test_kine_wal_with_commits_after_damage_is_refused(crashed, tmp_path, offset, left) -> None:
    intact = try_import(tmp_path / "intact", crashed)
    assert (intact.stderr, changes_in(intact)) == ("", 6)
    flip(wal_of(crashed), offset)

    refused = try_import(tmp_path / "refused", crashed)
    assert refused.keys is None
    assert says(refused.stderr, wording("import.kine_wal_damaged"))
    assert says(refused.stderr, wording("import.accept_loss", option=ACCEPT))
    assert try_import(tmp_path / "entries", crashed, "--accept-lost-entries").keys is None

    for flags in ([ACCEPT], ["--strict", ACCEPT]):
        accepted = try_import(tmp_path / str(len(flags)), crashed, *flags)
        assert changes_in(accepted) == left
        assert says(accepted.stderr, wording("import.kine_wal_damaged"))


def test_kine_wal_is_damaged_by_a_flipped_bit_anywhere_before_its_last_commit(crashed) -> None:
    wal = wal_of(crashed)
    frames = range(WAL_HEADER_BYTES, wal.stat().st_size - FRAME_BYTES, FRAME_BYTES)
    in_frames = (frame + at for frame in frames for at in (*range(FRAME_HEADER_BYTES), 24, 4119))
    for offset in (*range(WAL_HEADER_BYTES), *in_frames):
        flip(wal, offset)
        assert has_damaged_wal(crashed), offset
        flip(wal, offset)
    assert not has_damaged_wal(crashed)


def test_kine_wal_without_its_first_block_is_refused(crashed, tmp_path) -> None:
    """Its salts are gone too."""
    with wal_of(crashed).open("r+b") as wal:
        wal.write(bytes(4096))
    assert says(try_import(tmp_path / "new", crashed).stderr, wording("import.kine_wal_damaged"))


@pytest.mark.parametrize("is_damaged", [False, True])
def test_kine_wal_is_checked_where_nothing_can_be_written(crashed, tmp_path, is_damaged) -> None:
    if is_damaged:
        flip(wal_of(crashed), 9000)
    for file in crashed.parent.iterdir():
        file.chmod(0o400)
    crashed.parent.chmod(0o500)
    done = run_without_root("import", crashed, ACCEPT, f"--data-dir={tmp_path / 'new'}")
    crashed.parent.chmod(0o700)
    assert done.returncode == 0, done.stderr
    assert says(done.stderr, wording("import.kine_wal_damaged")) is is_damaged


@pytest.mark.parametrize("tear", ["truncated", "first page lost", "last page lost"])
def test_kine_wal_with_a_torn_last_commit_is_imported(state, tmp_path, tear) -> None:
    with opened(state) as db:
        commit(db, 6)
        whole = wal_of(state).stat().st_size
        db.execute("UPDATE kine SET value = ?", (CHANGED,))
        db.commit()
        copy = shutil.copytree(state.parent, tmp_path / "copy") / "state.db"
    with wal_of(copy).open("r+b") as wal:
        if tear == "truncated":
            wal.truncate(whole + FRAME_BYTES + 100)
        else:
            wal.seek(*((whole,) if tear == "first page lost" else (-4096, os.SEEK_END)))
            wal.write(bytes(4096))
    done = try_import(tmp_path / "new", copy)
    assert (done.stderr, changes_in(done)) == ("", 6)


def test_kine_wal_that_was_restarted_is_imported(state, tmp_path) -> None:
    """Behind its frames lie those of earlier commits."""
    with opened(state) as db:
        commit(db, 9)
        db.execute("PRAGMA wal_checkpoint(RESTART)")
        commit(db, 2)
        done = try_import(
            tmp_path / "new", shutil.copytree(state.parent, tmp_path / "c") / state.name
        )
    assert (done.stderr, changes_in(done)) == ("", 11)


def test_kine_wal_that_grows_while_it_is_checked_is_not_damaged(state, monkeypatch) -> None:
    """The check meets an earlier frame, which is overwritten before it reads the next ones."""
    checksum, calls = raw_pages._checksum, itertools.count()

    def slow_checksum(*arguments):
        if next(calls) == 3:  # after the header and two frames
            commit(db, 20)
        return checksum(*arguments)

    with opened(state) as db:
        commit(db, 30)
        db.execute("PRAGMA wal_checkpoint(RESTART)")
        commit(db, 2)
        monkeypatch.setattr(raw_pages, "_checksum", slow_checksum)
        assert not has_damaged_wal(state)


def test_kine_import_says_if_it_has_read_no_wal(state: Path, tmp_path: Path) -> None:
    with opened(state) as db:
        db.execute("DELETE FROM kine WHERE id = 1")
        db.commit()
        copy = shutil.copytree(state.parent, tmp_path / "copy") / "state.db"
    content = copy.read_bytes()
    (alone := copy.with_name("state.db.bak")).write_bytes(content)
    (packed := copy.with_name("state.db.gz")).write_bytes(gzip.compress(content))
    for source, keys in ((copy, KEYS - 1), (alone, KEYS), (packed, KEYS)):
        done = try_import(tmp_path / f"from-{source.name}", source)
        assert len(done.keys) == keys
        assert says(done.stdout, wording("import.kine_without_wal")) is (source != copy)


def test_kine_folder_is_refused_with_the_name_of_its_file(state: Path, tmp_path: Path) -> None:
    done = try_import(tmp_path / "new", state.parent)
    assert says(done.stderr, wording("import.kine_folder", source=state.parent))


def test_kine_file_with_a_client_that_writes_every_ten_seconds_is_refused(state, tmp_path) -> None:
    with opened(state) as db:

        def write() -> None:
            db.execute("INSERT INTO kine SELECT NULL, '/lease', 1, 0, 0, 0, 0, x'00', NULL")
            db.commit()

        done = try_import(tmp_path / "new", state, meanwhile=write)
    assert done.watched_seconds > 10
    assert done.keys is None
    assert says(done.stderr, wording("import.source_changed"))
    assert says(done.stderr, wording("import.accept_loss", option=ACCEPT))


def test_kine_file_that_lacks_writes_is_still_inspected(crashed, capsys) -> None:
    flip(wal_of(crashed), 9000)
    assert main(["du", f"--from={crashed}"]) == 0
    assert says(capsys.readouterr().err, wording("import.kine_wal_damaged"))


@pytest.mark.parametrize("rehearse", [[], ["--rehearse"]], ids=["restore", "rehearsal"])
def test_restore_of_a_file_is_as_strict_as_an_import(crashed, tmp_path, capsys, rehearse) -> None:
    flip(wal_of(crashed), 9000)
    for flags, code in (([], 1), ([ACCEPT], 0), (["--allow-missing"], 0)):
        target = tmp_path / f"new{''.join(flags)}"
        with instant_watch():
            arguments = [f"--from={crashed}", f"--data-dir={target}", *rehearse, *flags]
            assert main(["restore", *arguments]) == code
        said = capsys.readouterr().err
        assert target.exists() is not bool(code)
        assert says(said, wording("import.kine_wal_damaged"))
        assert says(said, wording("import.accept_loss", option=ACCEPT)) is bool(code)
