"""The log on disk: appended entries survive, damaged and foreign files are refused unchanged."""

import sqlite3
import struct
import zlib
from pathlib import Path

import apsw
import pytest

from raft.core.log import LogView
from raft.core.types import Compacted, HardState
from raft.interface import (
    Entry,
    EntryKind,
    Index,
    LogError,
    MemberId,
    Membership,
    SnapshotMeta,
    Term,
)
from raft.storage.log_storage import LogStorage
from tests.raft.logs import entries, files, hard, path, read_all, ready, table, transactions
from tests.support.messages import pattern, wording

__all__ = ["path", "table"]


def test_new_log_is_empty(path: Path) -> None:
    storage = LogStorage.open(path)

    assert (storage.first_index, storage.last_index, storage.last_term) == (1, 0, 0)
    assert (storage.cluster_id, storage.member_id, storage.generation) == (0, 0, 1)
    assert storage.hard_state == HardState()
    storage.close()
    with apsw.Connection(str(path)) as db:
        assert (db.pragma("page_size"), db.pragma("auto_vacuum")) == (4096, 0)


def test_commits_wait_for_the_disk_and_never_checkpoint(path: Path) -> None:
    storage = LogStorage.open(path)

    assert storage._db.pragma("synchronous") == 2  # FULL
    assert storage._db.pragma("journal_mode") == "wal"
    assert storage._db.pragma("wal_autocheckpoint") == 0


@pytest.mark.parametrize("count", [1, 64, 65, 200])
def test_appended_entries_survive_a_process_crash(path: Path, count: int) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, count))
    storage.abandon()

    again = LogStorage.open(path)

    assert read_all(again) == entries(1, count)
    assert (again.first_index, again.last_index, again.last_term) == (1, count, 1)


def test_state_with_64_bit_ids_survives_reopening(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.set_identity(2**64 - 1, 2**63 + 5)
    storage.save_hard_state(HardState(Term(7), MemberId(2**63 + 5), Index(0)))
    storage.set_generation(3)
    storage.close()

    again = LogStorage.open(path)

    assert (again.cluster_id, again.member_id, again.generation) == (2**64 - 1, 2**63 + 5, 3)
    assert again.hard_state == HardState(Term(7), MemberId(2**63 + 5), Index(0))


def test_hard_state_and_cut_ride_along_with_an_append(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 100))
    storage.append(
        entries(101, 110, term=4),
        hard_state=HardState(Term(4), MemberId(9), Index(100)),
        compact_through=Index(60),
    )
    storage.abandon()

    again = LogStorage.open(path)

    assert (again.first_index, again.last_index) == (61, 110)
    assert again.term_at(Index(60)) == 1
    assert again.hard_state == HardState(Term(4), MemberId(9), Index(100))
    assert read_all(again) == entries(61, 100) + entries(101, 110, term=4)


def test_completely_cut_log_keeps_its_last_index_and_term(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10, term=3))
    storage.compact(Index(10))
    storage.close()

    again = LogStorage.open(path)

    assert (again.first_index, again.last_index, again.last_term) == (11, 10, 3)
    again.append(entries(11, 11, term=3))
    assert read_all(again) == entries(11, 11, term=3)


def test_entries_of_a_newer_term_replace_the_tail(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10))
    storage.append(entries(6, 7, term=2))

    assert (storage.last_index, storage.last_term) == (7, 2)
    storage.abandon()
    assert read_all(LogStorage.open(path)) == entries(1, 5) + entries(6, 7, term=2)


def test_entries_are_limited_by_bytes_but_never_empty(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10, size=1000))

    assert storage.entries(Index(3), Index(9), 2500) == entries(3, 4, size=1000)
    assert storage.entries(Index(3), Index(9), 10) == entries(3, 3, size=1000)


def test_append_with_a_gap_is_refused(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 3))

    with pytest.raises(
        ValueError, match=pattern(wording("raft_log.append_gap", index=5, last_index=3))
    ):
        storage.append(entries(5, 5))


def test_cut_stops_at_the_durable_index_and_keeps_the_newest_entries(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 100))

    assert storage.compactable(Index(100), entries_kept=50, bytes_kept=1 << 20, slice_max=20) == 20
    assert storage.compactable(Index(7), entries_kept=50, bytes_kept=1 << 20, slice_max=20) == 7
    assert storage.compactable(Index(100), entries_kept=90, bytes_kept=1 << 20, slice_max=20) == 0
    assert storage.compactable(Index(100), entries_kept=85, bytes_kept=1 << 20, slice_max=15) == 15
    assert storage.compactable(Index(100), entries_kept=99, bytes_kept=4_000, slice_max=500) == 60
    assert storage.compactable(Index(100), entries_kept=0, bytes_kept=0, slice_max=500) == 99


def test_truncated_wal_yields_a_shorter_log(table: Path) -> None:
    storage = LogStorage.open(table)
    storage.checkpoint()
    for index in range(1, 11):
        storage.append(entries(index, index))
    storage.abandon()
    wal = table.with_name("raft.db-wal")
    torn = wal.read_bytes()[:-1000]
    wal.write_bytes(torn)

    again = LogStorage.open(table)

    assert read_all(again) == entries(1, 9)


def test_log_reads_the_same_after_a_checkpoint(table: Path) -> None:
    storage = LogStorage.open(table)
    storage.append(entries(1, 500, size=600))
    assert storage.wal_bytes > 300_000

    assert storage.checkpoint()

    assert storage.wal_bytes == 0
    storage.append(entries(501, 510, size=600))
    storage.abandon()
    assert read_all(LogStorage.open(table)) == entries(1, 510, size=600)


def tampered(path: Path, sql: str) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10))
    storage.close()
    with sqlite3.connect(path) as db:
        db.execute(sql)
        db.commit()
    db.close()


@pytest.mark.parametrize(
    ("sql", "sentence"),
    [
        (
            "UPDATE entries SET data = x'00' WHERE idx = 4",
            wording("raft_log.entry_checksum", index=4),
        ),
        (
            "UPDATE entries SET data = x'00' WHERE idx = 10",
            wording("raft_log.entry_checksum", index=10),
        ),
        (
            "UPDATE entries SET kind = 1 WHERE idx = 10",
            wording("raft_log.entry_checksum", index=10),
        ),
        (
            "UPDATE entries SET term = 2 WHERE idx = 10",
            wording("raft_log.entry_checksum", index=10),
        ),
        (
            "DELETE FROM entries WHERE idx = 4",
            wording("raft_log.entry_out_of_place", index=5, expected=4),
        ),
        (
            "DELETE FROM entries WHERE idx < 4",
            wording("raft_log.entry_out_of_place", index=4, expected=1),
        ),
        ("UPDATE state SET term = 9", wording("raft_log.state_checksum")),
        ("UPDATE state SET term = 'torn'", wording("raft_log.state_checksum")),
        ("UPDATE state SET vote = 'torn'", wording("raft_log.state_checksum")),
        ("DELETE FROM state", wording("raft_log.no_state_row")),
        ("PRAGMA user_version = 5", wording("raft_log.format_too_new", version=5, known="4…")),
        ("PRAGMA user_version = 0", wording("raft_log.no_format_version")),
        ("PRAGMA application_id = 5", wording("raft_log.foreign_database")),
    ],
)
def test_damaged_and_foreign_files_are_refused_unchanged(
    table: Path, sql: str, sentence: str
) -> None:
    tampered(table, sql)
    before = files(table)

    with pytest.raises(LogError, match=pattern(sentence)) as caught:
        LogStorage.open(table)

    assert "\n" not in str(caught.value)
    after = files(table)
    assert after["raft.db"] == before["raft.db"]
    assert not after.get("raft.db-wal")


@pytest.mark.parametrize("offset", [0, 5, 17])
def test_damaged_header_is_refused_unchanged(table: Path, offset: int) -> None:
    tampered(table, "PRAGMA user_version = 2")
    damaged = bytearray(table.read_bytes())
    damaged[offset] ^= 0xFF
    table.write_bytes(damaged)

    with pytest.raises(LogError, match=pattern(wording("raft_log.bad_header"))):
        LogStorage.open(table)

    assert table.read_bytes() == damaged


def test_file_that_is_no_database_is_refused_unchanged(table: Path) -> None:
    table.write_bytes(b"a diary\n" * 1000)

    with pytest.raises(LogError, match=pattern(wording("raft_log.bad_header"))):
        LogStorage.open(table)

    assert table.read_bytes() == b"a diary\n" * 1000


def test_identity_can_be_set_only_once(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.set_identity(1, 2)
    storage.set_identity(1, 2)

    with pytest.raises(
        LogError,
        match=pattern(
            wording("raft_log.other_member", found_member=2, found_cluster=1, member_id="3…")
        ),
    ):
        storage.set_identity(1, 3)


def test_directory_in_place_of_the_file_is_refused(table: Path) -> None:
    table.mkdir()

    with pytest.raises(LogError, match=pattern(wording("file.cannot_open"))):
        LogStorage.open(table)


def change(index: int, term: int = 1) -> Entry:
    return Entry(Index(index), Term(term), b"a member comes", EntryKind.CONF_CHANGE)


SNAPSHOT = SnapshotMeta(Index(50), Term(3), Membership.of([1, 2, 3]))

VERSION_1 = """
PRAGMA page_size=4096; PRAGMA auto_vacuum=INCREMENTAL; PRAGMA journal_mode=WAL;
CREATE TABLE entries(
  idx INTEGER PRIMARY KEY, term INTEGER NOT NULL, crc INTEGER NOT NULL, data BLOB NOT NULL);
CREATE TABLE state(
  id INTEGER PRIMARY KEY CHECK (id = 1),
  cluster_id TEXT NOT NULL, member_id TEXT NOT NULL, generation INTEGER NOT NULL,
  term INTEGER NOT NULL, vote TEXT NOT NULL, commit_index INTEGER NOT NULL,
  cut_index INTEGER NOT NULL, cut_term INTEGER NOT NULL, crc INTEGER NOT NULL);
PRAGMA application_id=0x6B767266; PRAGMA user_version=1;
INSERT INTO state VALUES (
  1, '0000000000000005', '0000000000000006', 1, 2, '0000000000000006', 3, 1, 1, {state_crc});
INSERT INTO entries VALUES (2, 1, {crc_2}, x'6f6e65'), (3, 2, {crc_3}, x'');
"""


def version_1(path: Path, sql: str = "") -> None:
    """Create a log of format version 1, with correct checksums."""
    numbers = {
        "state_crc": zlib.crc32(struct.pack(">8Q", 5, 6, 1, 2, 6, 3, 1, 1)),
        "crc_2": zlib.crc32(b"one", zlib.crc32(struct.pack(">QQ", 2, 1))),
        "crc_3": zlib.crc32(struct.pack(">QQ", 3, 2)),
    }
    db = sqlite3.connect(path)
    db.executescript(VERSION_1.format(**numbers) + sql)
    db.close()


def test_log_of_version_1_is_upgraded_in_place(table: Path) -> None:
    version_1(table)

    LogStorage.open(table).abandon()
    storage = LogStorage.open(table)

    assert (storage.cluster_id, storage.member_id, storage.generation) == (5, 6, 1)
    assert storage.hard_state == hard(2, 3, vote=6)
    old = [Entry(Index(2), Term(1), b"one"), Entry(Index(3), Term(2), b"")]
    assert read_all(storage) == old
    storage.append([change(4, term=2)])
    storage.close()
    assert read_all(LogStorage.open(table)) == [*old, change(4, term=2)]


def test_damaged_log_of_version_1_stays_unchanged(table: Path) -> None:
    version_1(table, "UPDATE entries SET data = x'00' WHERE idx = 3;")
    before = table.read_bytes()

    with pytest.raises(LogError, match=pattern(wording("raft_log.entry_checksum", index=3))):
        LogStorage.open(table)

    assert files(table) in ({"raft.db": before}, {"raft.db": before, "raft.db-wal": b""})


def test_bootstrap_starts_the_log_behind_a_cut(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.bootstrap(5, 6, compacted_index=Index(1), compacted_term=Term(1), term=Term(1))
    storage.abandon()

    again = LogStorage.open(path)

    assert (again.cluster_id, again.member_id) == (5, 6)
    assert (again.first_index, again.last_index, again.last_term) == (2, 1, 1)
    assert again.term_at(Index(1)) == 1
    assert again.hard_state == hard(1, 1)
    with pytest.raises(LogError, match=pattern(wording("raft_log.exists"))):
        again.bootstrap(5, 6, compacted_index=Index(1), compacted_term=Term(1), term=Term(1))
    again.append(entries(2, 3))
    assert read_all(again) == entries(2, 3)


def test_cut_entries_raise_compacted(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10, term=3))
    storage.compact(Index(4))
    view: LogView = storage

    assert view.term_at(Index(4)) == 3
    assert view.entries(Index(5), Index(6), 1 << 20) == entries(5, 6, term=3)
    with pytest.raises(Compacted):
        view.term_at(Index(3))
    with pytest.raises(Compacted):
        view.entries(Index(4), Index(6), 1 << 20)


def test_several_readies_are_one_transaction(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10))
    readies = [
        ready(1, entries(9, 12, term=2), hard(2, 5)),
        ready(2),
        ready(3, [*entries(11, 80, term=3), change(81, term=3)], hard(3, 8, vote=1)),
    ]

    assert (
        transactions(path, storage, lambda: storage.write(readies, compact_through=Index(6))) == 1
    )
    storage.abandon()

    again = LogStorage.open(path)
    assert read_all(again) == [
        *entries(7, 8),
        *entries(9, 10, term=2),
        *entries(11, 80, term=3),
        change(81, term=3),
    ]
    assert again.hard_state == hard(3, 8, vote=1)
    assert again.term_at(Index(6)) == 1


def test_snapshot_replaces_log_and_generation_in_one_transaction(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10), hard_state=hard(1, 9))
    readies = [
        ready(1, entries(11, 12)),
        ready(2, hard_state=hard(3, 50), snapshot=SNAPSHOT),
        ready(3, entries(51, 53, term=3)),
    ]

    assert transactions(path, storage, lambda: storage.write(readies, generation=2)) == 1
    storage.abandon()

    again = LogStorage.open(path)
    assert (again.first_index, again.last_index, again.generation) == (51, 53, 2)
    assert again.hard_state == hard(3, 50)
    assert again.term_at(Index(50)) == 3
    assert read_all(again) == entries(51, 53, term=3)


def test_snapshot_removes_all_entries_of_a_longer_log(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 200))
    storage.write([ready(1, hard_state=hard(3, 50), snapshot=SNAPSHOT)], generation=2)

    assert (storage.first_index, storage.last_index, storage.last_term) == (51, 50, 3)
    assert storage.compactable(Index(200), 0, 0, 500) == 50
    storage.abandon()
    again = LogStorage.open(path)
    assert (again.first_index, again.last_index, again.last_term) == (51, 50, 3)


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(hard(2, 0), hard(2, 0, vote=7), id="vote in a saved term"),
        pytest.param(hard(2, 0), hard(3, 0), id="term without a vote"),
        pytest.param(hard(2, 0, vote=7), hard(3, 0, vote=7), id="same vote in a new term"),
    ],
)
@pytest.mark.parametrize("appended", [None, entries(3, 4)], ids=["alone", "with entries"])
def test_change_of_term_or_vote_survives_a_crash(
    path: Path, before: HardState, after: HardState, appended: list[Entry] | None
) -> None:
    storage = LogStorage.open(path)
    storage.write([ready(1, entries(1, 2), before)])

    storage.write([ready(2, appended, after)])
    storage.abandon()

    assert LogStorage.open(path).hard_state == after


def test_commit_index_alone_causes_no_write(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.write([ready(1, entries(1, 5), hard(1, 0, vote=1))])

    assert transactions(path, storage, lambda: storage.write([ready(2, None, hard(1, 5, 1))])) == 0
    assert storage.hard_state == hard(1, 5, vote=1)
    storage.write([ready(3, entries(6, 6), hard(1, 5, vote=1))])
    storage.abandon()
    again = LogStorage.open(path)
    assert again.hard_state == hard(1, 0, vote=1)
    again.write([ready(1, None, hard(1, 6, vote=1))])
    again.close()
    assert LogStorage.open(path).hard_state == hard(1, 6, vote=1)


def test_conf_change_is_written_with_the_commit_index(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.write([ready(1, entries(1, 5), hard(1, 0))])
    storage.write([ready(2, None, hard(1, 5))])
    storage.write([ready(3, [change(6)])])
    storage.abandon()

    assert LogStorage.open(path).hard_state == hard(1, 5)


@pytest.mark.parametrize("setting", ["set_generation", "set_identity", "compact"])
def test_delayed_commit_index_is_written_with_the_next_state(path: Path, setting: str) -> None:
    storage = LogStorage.open(path)
    storage.write([ready(1, entries(1, 5))])
    storage.write([ready(2, None, hard(0, 5))])
    match setting:
        case "set_generation":
            storage.set_generation(2)
        case "set_identity":
            storage.set_identity(5, 6)
        case _:
            storage.compact(Index(3))
    storage.abandon()

    assert LogStorage.open(path).hard_state == hard(0, 5)


def test_readies_that_do_not_fit_the_log_are_refused(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 3))

    with pytest.raises(
        ValueError, match=pattern(wording("raft_log.append_gap", index=5, last_index=3))
    ):
        storage.write([ready(1, entries(5, 5))])
    with pytest.raises(
        ValueError, match=pattern(wording("raft_log.append_gap", index=6, last_index=4))
    ):
        storage.write([ready(1, entries(4, 4)), ready(2, entries(6, 6))])
    with pytest.raises(ValueError, match=pattern(wording("raft_log.snapshot_without_generation"))):
        storage.write([ready(1, snapshot=SNAPSHOT)])
    with pytest.raises(ValueError, match=pattern(wording("raft_log.snapshot_with_truncation"))):
        storage.write([ready(1, snapshot=SNAPSHOT)], generation=2, compact_through=Index(50))
    with pytest.raises(ValueError, match=pattern(wording("raft_log.invalid_truncation", index=4))):
        storage.write([ready(1)], compact_through=Index(4))
    assert read_all(storage) == entries(1, 3)


def test_opening_a_closed_log_writes_nothing(path: Path) -> None:
    storage = LogStorage.open(path)
    storage.append(entries(1, 10))
    storage.close()
    before = files(path)

    LogStorage.open(path).abandon()

    assert files(path) in (before, {**before, "raft.db-wal": b""})
