"""Format 4 of the log: whatever a torn write can leave is dropped, and anything else is damage."""

import itertools
import os
import random
import shutil
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest

from raft.interface import Index, LogDamaged, LogError, Term
from raft.storage.entry_file import EntryFile, entries_path
from raft.storage.entry_layout import SECTOR_BYTES, LogEnd
from raft.storage.extents import EntriesDamaged
from raft.storage.log_storage import LogStorage
from raft.storage.salvage import find_salvage, restart_with
from raft.storage.summary import summarize
from raft.storage.unreadable import erase_unreadable
from tests.raft.logs import (
    OPTIONS,
    append_each,
    damaged_at,
    entries,
    files,
    hard,
    read_all,
    replaced,
)
from tests.support.bad_page import PAGE_BYTES, BadPage
from tests.support.messages import pattern, says, wording

pytestmark = pytest.mark.ci

WAL_FRAME_BYTES = 4096 + 24


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "log").mkdir()
    return tmp_path / "log" / "raft.db"


def in_reused_space(path: Path, old_format: int = 4) -> LogStorage:
    """A log of the entries 101..103, whose open extent is where the cut ones were."""
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade(old_format)
    append_each(storage, entries(1, 100, size=700))
    storage.upgrade()
    storage.compact(Index(100))
    size = entries_path(path).stat().st_size
    append_each(storage, entries(101, 103))
    assert entries_path(path).stat().st_size == size
    return storage


def last_write(path: Path, storage: LogStorage, size: int) -> tuple[bytes, bytes, list[int]]:
    """Append entry 104 and crash. Returns the file before and after, and the changed sectors."""
    before = entries_path(path).read_bytes()
    storage.append(entries(104, 104, size=size))
    storage.abandon()
    after = entries_path(path).read_bytes()
    sectors = range(0, len(after), SECTOR_BYTES)
    changed = [at for at in sectors if before[at:][:SECTOR_BYTES] != after[at:][:SECTOR_BYTES]]
    return before, after, changed


def crashed_with(path: Path, content: bytes) -> Path:
    """A copy of the log, with this content of the entries file."""
    copy = path.parent.with_name("copy")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(path.parent, copy)
    entries_path(copy / path.name).write_bytes(content)
    return copy / path.name


@pytest.mark.parametrize("old_format", [3, 4])
def test_tear_at_every_sector_of_a_frame_in_reused_space_is_dropped(
    path: Path, old_format: int
) -> None:
    before, after, changed = last_write(path, in_reused_space(path, old_format), size=2_600)
    assert len(changed) == 6
    for count in range(len(changed)):
        for written in itertools.combinations(changed, count):
            content = before
            for at in written:
                content = replaced(content, at, after[at : at + SECTOR_BYTES])

            storage = LogStorage.open(crashed_with(path, content), OPTIONS)

            assert read_all(storage) == entries(101, 103), written
            assert storage.end is (LogEnd.TORN if written else LogEnd.WHOLE)
            assert not storage.awaits_refill
            storage.abandon()


def test_each_unreadable_page_is_damage_that_the_salvage_removes(path: Path) -> None:
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade()
    append_each(storage, entries(1, 40))
    storage.abandon()
    content = entries_path(path).read_bytes()
    for offset in range(0, len(content), PAGE_BYTES):
        copy = crashed_with(path, content)
        page = BadPage(entries_path(copy), offset)
        with patch.multiple(os, pread=page.pread, pwrite=page.pwrite):
            with pytest.raises(EntriesDamaged):
                LogStorage.open(copy, OPTIONS)

            restart_with(copy, find_salvage(copy, Index(0), Term(0), OPTIONS), OPTIONS)

            storage = LogStorage.open(copy, OPTIONS)
            assert storage.awaits_refill
            assert storage.last_index == min(40, max(0, offset // SECTOR_BYTES - 1))
            assert not page.is_bad
            storage.abandon()


def test_crash_after_erasing_an_unreadable_page_leaves_the_log_damaged(path: Path) -> None:
    _, after, changed = last_write(path, in_reused_space(path), size=600)
    page = BadPage(entries_path(path), changed[-1])
    file = EntryFile(entries_path(path), os.O_RDWR)
    with patch.multiple(os, pread=page.pread, pwrite=page.pwrite):
        erase_unreadable(file, len(after))
    file.close()
    with pytest.raises(EntriesDamaged):
        LogStorage.open(path, OPTIONS)


def test_unreadable_page_of_format_3_is_not_taken_for_a_torn_write(path: Path) -> None:
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade(3)
    append_each(storage, entries(1, 40))
    storage.abandon()
    page = BadPage(entries_path(path), entries_path(path).stat().st_size - 1)
    with patch.object(os, "pread", page.pread), pytest.raises(LogError) as refused:
        LogStorage.open(path, OPTIONS)
    assert not isinstance(refused.value, LogDamaged)


@pytest.mark.long
def test_every_changed_byte_of_the_last_frame_is_damage_or_harmless(path: Path) -> None:
    _, after, changed = last_write(path, in_reused_space(path), size=600)
    copy, refused = crashed_with(path, after), 0
    for at in range(changed[0], changed[-1] + SECTOR_BYTES):
        entries_path(copy).write_bytes(replaced(after, at, bytes([after[at] ^ 1])))
        log = summarize(copy, OPTIONS)
        assert log is not None
        refused += bool(log.damage)
        assert (
            says(log.damage, wording("raft_log.entries_damaged", index="104…"))
            or log.last_index == 104
        ), at
    assert refused == 28 + 13 + 600  # the frame; the rest is padding and the sectors' own headers


def noise(size: int) -> bytes:
    return random.Random(size).randbytes(size)


DAMAGES: dict[str, Callable[[bytes, int], bytes]] = {
    "noise in a sector": lambda data, at: replaced(data, at, noise(512)),
    "zeros in a sector": lambda data, at: replaced(data, at, bytes(512)),
    "noise in a block": lambda data, at: replaced(data, at & ~4095, noise(4096)),
    "zeros in a block": lambda data, at: replaced(data, at & ~4095, bytes(4096)),
    "the file ends there": lambda data, at: data[:at],
}


@pytest.mark.long
@pytest.mark.parametrize("damage", DAMAGES)
@pytest.mark.parametrize("size", [100, 6_000])
def test_damage_to_any_sector_of_the_last_frame_is_refused_unchanged(
    path: Path, damage: str, size: int
) -> None:
    _, after, changed = last_write(path, in_reused_space(path), size)
    for at in changed:
        copy = crashed_with(path, DAMAGES[damage](after, at))
        before = files(copy)

        with pytest.raises(
            EntriesDamaged,
            match=pattern(wording("raft_log.entries_damaged", path="raft.db-entries", index="10…")),
        ):
            LogStorage.open(copy, OPTIONS)

        assert files(copy) == before


def test_lost_frame_before_a_later_one_is_damage(path: Path) -> None:
    storage = in_reused_space(path)
    old = entries_path(path).read_bytes()
    storage.append(entries(104, 104))
    storage.append(entries(105, 105))
    storage.abandon()
    new = entries_path(path).read_bytes()
    at = next(at for at in range(len(new)) if new[at] != old[at]) & ~511

    with pytest.raises(
        EntriesDamaged, match=pattern(wording("raft_log.entries_damaged", index="104…"))
    ):
        LogStorage.open(crashed_with(path, replaced(new, at, old[at : at + 512])), OPTIONS)


def test_damage_in_free_space_is_overwritten_before_it_is_used(path: Path) -> None:
    _, after, changed = last_write(path, in_reused_space(path), size=100)
    far = changed[0] + 3 * SECTOR_BYTES
    copy = crashed_with(path, replaced(after, far, noise(4096)))
    for index in range(105, 115):
        storage = LogStorage.open(copy, OPTIONS)
        assert (storage.last_index, storage.end) == (index - 1, LogEnd.WHOLE)
        storage.append(entries(index, index))
        storage.abandon()


def test_damage_to_any_page_of_the_wal_is_found(path: Path) -> None:
    """SQLite itself drops the transactions from that page on, with the rows of their extents."""
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade()
    append_each(storage, [*entries(1, 40), *entries(41, 42, term=2)])
    storage.abandon()
    wal = path.with_name("raft.db-wal").read_bytes()
    assert len(wal) > 5 * WAL_FRAME_BYTES
    for at in (20, *range(200, len(wal), WAL_FRAME_BYTES)):
        copy = crashed_with(path, entries_path(path).read_bytes())
        copy.with_name("raft.db-shm").unlink()
        copy.with_name("raft.db-wal").write_bytes(replaced(wal, at, bytes([wal[at] ^ 1])))

        with pytest.raises(
            EntriesDamaged, match=pattern(wording("raft_log.transactions_lost", log_name="raft.db"))
        ):
            LogStorage.open(copy, OPTIONS)

        salvage = find_salvage(copy, Index(0), Term(0), OPTIONS)
        assert salvage.state.term == 3  # although raft.db has forgotten term 2
        restart_with(copy, salvage, OPTIONS)
        LogStorage.open(copy, OPTIONS).close()


def test_salvage_reads_on_in_extents_whose_rows_were_lost(path: Path) -> None:
    storage = LogStorage.open(path, OPTIONS)
    storage.upgrade()
    append_each(storage, [*entries(1, 100), *entries(101, 102, term=2)])
    storage.abandon()
    path.with_name("raft.db-wal").write_bytes(b"")

    assert find_salvage(path, Index(10), Term(1), OPTIONS).entries == entries(11, 100)
    assert find_salvage(path, Index(101), Term(2), OPTIONS).entries == entries(102, 102, term=2)


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize(
    ("damaged", "applied", "last"), [(50, 10, 49), (11, 10, 10), (10, 10, 60), (5, 58, 60)]
)
def test_salvage_keeps_the_intact_entries_that_follow_the_store(
    path: Path, damaged: int, applied: int, last: int, version: int
) -> None:
    damaged_at(path, damaged, version)

    restart_with(path, find_salvage(path, Index(applied), Term(2), OPTIONS), OPTIONS)

    storage = LogStorage.open(path, OPTIONS)
    assert (storage.first_index, storage.last_term) == (applied + 1, 2)
    assert read_all(storage) == entries(applied + 1, last, term=2)
    assert storage.hard_state == hard(3, max(applied, min(55, last)))
    assert storage.awaits_refill


def test_refill_ends_with_an_entry_of_a_later_term(path: Path) -> None:
    damaged_at(path, 60)
    restart_with(path, find_salvage(path, Index(10), Term(2), OPTIONS), OPTIONS)
    for entry, awaits_refill in ((entries(60, 60, term=2), True), (entries(61, 61, term=4), False)):
        storage = LogStorage.open(path, OPTIONS)
        storage.append(entry, hard_state=hard(4, 55))
        storage.close()
        log = summarize(path, OPTIONS)
        assert log is not None
        assert storage.awaits_refill is log.awaits_refill is awaits_refill


@pytest.mark.parametrize("applied_term", [1, 3])
def test_salvage_refuses_the_store_of_another_log(path: Path, applied_term: int) -> None:
    damaged_at(path, 60)
    with pytest.raises(
        LogDamaged, match=pattern(wording("raft_log.store_of_other_log", applied=10))
    ):
        find_salvage(path, Index(10), Term(applied_term), OPTIONS)
