"""Entries in `raft.db-entries`: space is used again, and format 3 keeps its rule for torn ends.

test_damage.py has the rule of format 4.
"""

import os
import random
import sqlite3
from pathlib import Path

import pytest

from raft.core.types import HardState
from raft.interface import Entry, EntryKind, Index, LogError, Membership, SnapshotMeta, Term
from raft.storage.database import LogOptions
from raft.storage.entry_frames import encode_frame, frame_bytes
from raft.storage.entry_layout import LogEnd
from raft.storage.log_storage import LogStorage
from tests.raft.logs import entries, files, hard, read_all, ready, transactions
from tests.support.messages import pattern, wording
from tests.support.seeds import seeds

pytestmark = pytest.mark.ci

FRAME_BYTES = frame_bytes(entries(1, 1))


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "raft.db"


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "raft.db-entries"


each_format = pytest.mark.parametrize("version", [3, 4])


def written(
    path: Path, count: int = 10, extent_bytes: int = 1 << 20, version: int = 3
) -> LogStorage:
    """A log with a frame for each entry."""
    storage = LogStorage.open(path, LogOptions(extent_bytes=extent_bytes))
    storage.upgrade(version)
    for entry in entries(1, count):
        storage.append([entry])
    return storage


def flip(file: Path, offset: int) -> None:
    data = bytearray(file.read_bytes())
    data[offset] ^= 1
    file.write_bytes(data)


@each_format
def test_upgrade_keeps_the_entries_of_the_table_until_they_are_cut(
    path: Path, file: Path, version: int
) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10))
    assert not file.exists()

    storage.upgrade(version)
    storage.append(entries(11, 20))

    assert file.stat().st_mode & 0o777 == 0o600
    assert read_all(storage) == entries(1, 20)
    storage.append(entries(21, 21), compact_through=Index(15))
    storage.close()
    with sqlite3.connect(path) as db:
        assert db.execute("PRAGMA user_version").fetchone() == (version,)
        assert db.execute("SELECT count(*) FROM entries").fetchone() == (0,)
    assert read_all(LogStorage.open(path)) == entries(16, 21)


@each_format
def test_appends_and_their_cuts_need_no_transaction(path: Path, version: int) -> None:
    storage = written(path, version=version)

    def append() -> None:
        for entry in entries(11, 50):
            storage.append([entry], hard_state=hard(0, 10), compact_through=Index(entry.index - 10))

    assert transactions(path, storage, append) == 0
    assert storage.first_index == 41
    storage.abandon()
    assert read_all(LogStorage.open(path)) == entries(1, 50)


@pytest.mark.long
@pytest.mark.parametrize(("version", "stored_bytes"), [(3, FRAME_BYTES), (4, 512)])
def test_file_stays_as_long_as_the_entries_that_are_kept(
    path: Path, file: Path, version: int, stored_bytes: int
) -> None:
    storage = written(path, 100, extent_bytes=10 * stored_bytes, version=version)

    for entry in entries(101, 1000):
        storage.append([entry], compact_through=Index(entry.index - 100))

    assert file.stat().st_size <= 120 * stored_bytes + (512 if version == 4 else 0)  # the witness
    assert read_all(storage) == entries(901, 1000)


@pytest.mark.parametrize("offset", [0, 9, 13, 21, 25, 30, FRAME_BYTES - 1])
def test_torn_last_frame_yields_a_shorter_log(path: Path, file: Path, offset: int) -> None:
    written(path).abandon()
    flip(file, 9 * FRAME_BYTES + offset)

    again = LogStorage.open(path)

    assert (read_all(again), again.end) == (entries(1, 9), LogEnd.UNKNOWN)
    again.append(entries(10, 10, term=2, size=1))
    again.abandon()
    assert read_all(LogStorage.open(path)) == entries(1, 9) + entries(10, 10, term=2, size=1)


@pytest.mark.parametrize("offset", [0, 9, 13, 21, 25, 30, FRAME_BYTES - 1])
@pytest.mark.parametrize(
    ("count", "index", "end"),
    [(10, 4, "abandon"), (10, 9, "abandon"), (1, 1, "abandon"), (10, 10, "close")],
    ids=["middle", "last but one", "first", "last after a clean stop"],
)
def test_damaged_frame_is_refused_unchanged(
    path: Path, count: int, index: int, end: str, offset: int
) -> None:
    getattr(written(path, count), end)()
    flip(path.with_name("raft.db-entries"), (index - 1) * FRAME_BYTES + offset)
    before = files(path)

    with pytest.raises(
        LogError,
        match=pattern(wording("raft_log.entries_damaged", path="raft.db-entries", index=index)),
    ):
        LogStorage.open(path)

    assert files(path) == before


def test_frame_inside_a_value_is_no_entry(path: Path, file: Path) -> None:
    """An old value lies right behind the last frame, and has the form of the next one."""
    storage = written(path, 0)
    planted = encode_frame(bytes(8), entries(4, 4))
    storage.append([Entry(Index(1), Term(1), bytes(100) + planted)])
    storage.append(entries(2, 2, size=2 << 20))
    storage.compact(Index(2))
    storage.append(entries(3, 3))
    storage.abandon()

    assert file.read_bytes()[FRAME_BYTES:].startswith(planted)
    assert read_all(LogStorage.open(path)) == entries(3, 3)


@each_format
def test_missing_file_is_refused(path: Path, file: Path, version: int) -> None:
    written(path, version=version).close()
    file.unlink()

    with pytest.raises(
        LogError,
        match=pattern(
            wording("raft_log.advice_restore", finding=wording("raft_log.entries_missing"))
        ),
    ):
        LogStorage.open(path)

    assert not file.exists()


@pytest.mark.parametrize(
    ("sql", "sentence"),
    [
        (
            "UPDATE extents SET last_index = 9 WHERE first_index = 7",
            wording("raft_log.extent_checksum"),
        ),
        ("UPDATE extents SET last_index = NULL", wording("raft_log.extent_checksum")),
        ("UPDATE extents SET tag = 'text'", wording("raft_log.extent_checksum")),
        ("UPDATE extents SET offset = -1", wording("raft_log.extent_checksum")),
        (
            "DELETE FROM extents WHERE first_index = 1",
            wording("raft_log.entry_out_of_place", index=7, expected=1),
        ),
    ],
)
def test_changed_rows_are_refused(path: Path, sql: str, sentence: str) -> None:
    written(path, extent_bytes=6 * FRAME_BYTES).close()
    with sqlite3.connect(path) as db:
        db.execute(sql)
    db.close()

    with pytest.raises(LogError, match=pattern(sentence)):
        LogStorage.open(path)


def test_reading_a_shortened_file_does_not_settle_its_end(path: Path, file: Path) -> None:
    """An operator looks at an older copy of the file, and puts the right one back."""
    written(path).abandon()
    right = file.read_bytes()
    file.write_bytes(right[: 5 * FRAME_BYTES])
    LogStorage.open(path).close()

    file.write_bytes(right)

    assert read_all(LogStorage.open(path)) == entries(1, 10)


def test_short_writes_of_the_system_are_completed(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, offset: pwrite(fd, data[:50], offset))

    written(path).abandon()

    assert read_all(LogStorage.open(path)) == entries(1, 10)


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(10))
def test_log_equals_a_list_after_random_writes_and_restarts(path: Path, seed: int) -> None:
    rng, options = random.Random(seed), LogOptions(extent_bytes=2_000)
    storage = LogStorage.open(path, options)
    model: dict[int, Entry] = {}
    term, last, cut = Term(1), 0, 0
    for step in range(150):
        action = rng.choices(["append", "replace", "snapshot", "restart"], [20, 3, 1, 3])[0]
        if step in (seed * 3, seed * 9 + 1):
            storage.upgrade(3 if step == seed * 3 else 4)
        if action == "restart":
            rng.choice([storage.close, storage.abandon])()
            storage = LogStorage.open(path, options)
        elif action == "snapshot":
            term, last = Term(term + 1), cut + rng.randrange(1, 30)
            cut, snapshot = last, SnapshotMeta(Index(last), term, Membership.of([1]))
            storage.write([ready(1, None, hard(term, last), snapshot)], generation=step)
        else:
            if action == "replace":
                term, last = Term(term + 1), rng.randint(cut, last)
            new = [
                Entry(Index(index), term, rng.randbytes(rng.choice([0, 9, 300, 2500])), kind)
                for index in range(last + 1, last + rng.randint(2, 5))
                for kind in rng.choices(list(EntryKind), [20, 1])
            ]
            model |= {entry.index: entry for entry in new}
            cut, last = max(cut, last - rng.randrange(40)), new[-1].index
            storage.append(new, hard_state=HardState(term), compact_through=Index(cut))
        assert storage.first_index <= cut + 1, f"seed {seed}"
        kept = [model[index] for index in range(storage.first_index, last + 1)]
        assert read_all(storage) == kept, f"seed {seed}"
        assert [storage.term_at(entry.index) for entry in kept] == [entry.term for entry in kept]
        assert storage.entries_bytes == sum(len(entry.data) for entry in kept)
