"""The log after a power cut at each step of one write."""

import errno
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from raft.core.types import UNKNOWN_TERM, HardState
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
from raft.storage.extents import EntriesDamaged
from raft.storage.log_storage import LogStorage
from raft.storage.salvage import find_salvage, restart_with
from tests.raft.logs import damaged_at, entries, ready
from tests.support.messages import pattern, wording
from tests.system.powercut.vfs import Disk, DiskEntryFile, Fate, PowerCut

pytestmark = [pytest.mark.long, pytest.mark.ci]

CUT_ERRORS = (PowerCut, LogError)
"""How a write ends at a cut: with the disk's own error, or the log's report of it."""

BEFORE = entries(1, 10)


@contextmanager
def machine(directory: Path, seed: int, fate: Fate | None = None) -> Iterator[Disk]:
    directory.mkdir(exist_ok=True)
    disk = Disk(random.Random(seed))
    disk.fate = fate or disk.fate
    try:
        yield disk
    finally:
        disk.unregister()


def opened(directory: Path, disk: Disk) -> LogStorage:
    return LogStorage.open(directory / "raft.db", disk.log_options())


def begun(directory: Path, disk: Disk, in_table: int, version: int = 4) -> LogStorage:
    """A log with `BEFORE`, of which so many entries are in the table, and the rest in an extent."""
    storage = opened(directory, disk)
    storage.append(BEFORE[:in_table])
    if in_table < len(BEFORE):
        storage.upgrade(version)
        storage.append(BEFORE[in_table:])
    return storage


each_format = pytest.mark.parametrize("in_table", [10, 9, 0], ids=["table", "both", "extents"])


def state(storage: LogStorage) -> tuple[list[Entry], HardState, int]:
    first, last = storage.first_index, storage.last_index
    return storage.entries(first, last, 1 << 30), storage.hard_state, storage.generation


def replace_the_tail(storage: LogStorage) -> None:
    change = Entry(Index(70), Term(2), b"", EntryKind.CONF_CHANGE)
    hard = HardState(Term(2), MemberId(3), Index(5))
    storage.write(
        [ready(1, entries(8, 69, term=2)), ready(2, [change], hard)], compact_through=Index(4)
    )


def install_a_snapshot(storage: LogStorage) -> None:
    snapshot = SnapshotMeta(Index(50), Term(3), Membership.of([1]))
    hard = HardState(Term(3), MemberId(0), Index(50))
    storage.write([ready(1, entries(51, 52, term=3), hard, snapshot)], generation=2)


@each_format
@pytest.mark.parametrize("fate", list(Fate), ids=lambda fate: fate.name.lower())
@pytest.mark.parametrize("write", [replace_the_tail, install_a_snapshot])
def test_log_write_is_atomic_at_a_power_cut(
    tmp_path: Path, write: Callable[[LogStorage], None], fate: Fate, in_table: int
) -> None:
    step, seen = 0, set()
    while "done" not in seen:
        step += 1
        root = tmp_path / str(step)
        with machine(root, step, fate) as disk:
            storage = begun(root, disk, in_table)
            before = state(storage)
            disk.cut_at = disk.operations + step
            try:
                write(storage)
                seen.add("done")
            except CUT_ERRORS:
                assert disk.is_off
            disk.is_off = True
            storage.abandon()
            disk.surviving(root / "after")
        with machine(root / "after", step) as disk:
            storage = opened(root / "after", disk)
            write_happened = state(storage) != before
            if write_happened:
                after = state(storage)
                assert after[1].term > 0
                assert after[0][-1].index in (52, 70)
                assert after[2] == (2 if write is install_a_snapshot else 1)
            assert write_happened or "done" not in seen
            storage.abandon()
    assert step > 5


@each_format
def test_log_syncs_what_a_killed_process_wrote_before_it_is_used(
    tmp_path: Path, in_table: int
) -> None:
    with machine(tmp_path / "a", 1, Fate.NONE_SURVIVE) as disk:
        storage = begun(tmp_path / "a", disk, in_table)
        disk.kill_at = disk.operations + 100
        step = 0
        while storage.last_index == 10:
            step += 1
            disk.kill_at = disk.operations + step
            with pytest.raises(CUT_ERRORS):
                storage.append(entries(11, 11))
            storage.abandon()
            assert disk.revive()
            storage = opened(tmp_path / "a", disk)
        disk.is_off = True
        storage.abandon()
        disk.surviving(tmp_path / "b")
    with machine(tmp_path / "b", 1) as disk:
        storage = opened(tmp_path / "b", disk)
        assert state(storage)[0] == entries(1, 11)
        storage.abandon()


@each_format
def test_log_on_a_full_disk_is_one_sentence_and_loses_nothing(
    tmp_path: Path, in_table: int
) -> None:
    with machine(tmp_path / "a", 1) as disk:
        storage = begun(tmp_path / "a", disk, in_table)
        disk.room = 3_000

        with pytest.raises(
            LogError,
            match=pattern(
                wording("raft_log.disk_full", path="…raft.db"),
                wording(
                    "raft_log.file_error",
                    verb="write",
                    path="…raft.db-entries",
                    reason=wording("raft_log.no_space"),
                ),
            ),
        ):
            storage.append(entries(11, 40, size=1000))
        storage.abandon()

        disk.room = None
        assert state(opened(tmp_path / "a", disk))[0] == BEFORE


@pytest.mark.parametrize("fate", list(Fate), ids=lambda fate: fate.name.lower())
@pytest.mark.parametrize(
    ("in_table", "version"), [(10, 3), (10, 4), (5, 4)], ids=["2-3", "2-4", "3-4"]
)
def test_upgrade_and_appends_lose_nothing_at_a_power_cut(
    tmp_path: Path, fate: Fate, in_table: int, version: int
) -> None:
    """The appends fill several extents, and use the space of cut ones again."""
    written = [*BEFORE, *entries(11, 30, size=4000)]
    step, acknowledged = 0, 0
    while acknowledged < len(written):
        step += 1
        root = tmp_path / str(step)
        with machine(root, step, fate) as disk:
            storage = begun(root, disk, in_table, version=3)
            disk.cut_at = disk.operations + step
            try:
                storage.upgrade(version)
                for entry in written[len(BEFORE) :]:
                    storage.append([entry], compact_through=Index(entry.index - 5))
            except CUT_ERRORS:
                assert disk.is_off
            acknowledged = storage.last_index
            disk.is_off = True
            storage.abandon()
            disk.surviving(root / "after")
        with machine(root / "after", step) as disk:
            storage = opened(root / "after", disk)
            assert storage.last_index in (acknowledged, acknowledged + 1)
            assert state(storage)[0] == written[storage.first_index - 1 : storage.last_index]
            storage.abandon()
    assert (root / "raft.db-entries").stat().st_size < 20 * 4000


def test_frame_whose_fsync_failed_is_written_again_at_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux takes the pages for clean then: they can be read, and no fsync writes them."""

    def fail(file: DiskEntryFile) -> None:
        file.disk.record(str(file.path)).pending.clear()
        raise OSError(errno.EIO, "Input/output error")

    with machine(tmp_path / "a", 1, Fate.NONE_SURVIVE) as disk:
        storage = begun(tmp_path / "a", disk, 0)
        with monkeypatch.context() as patch:
            patch.setattr(DiskEntryFile, "sync", fail)
            with pytest.raises(
                LogError,
                match=pattern(
                    wording(
                        "raft_log.file_error",
                        verb="write",
                        path="…-entries",
                        reason="Input/output error",
                    )
                ),
            ):
                storage.append(entries(11, 11))
        storage.abandon()

        storage = opened(tmp_path / "a", disk)
        assert storage.last_index == 11
        disk.is_off = True
        storage.abandon()
        disk.surviving(tmp_path / "b")
    with machine(tmp_path / "b", 1) as disk:
        assert state(opened(tmp_path / "b", disk))[0] == entries(1, 11)


@pytest.mark.parametrize("fate", list(Fate), ids=lambda fate: fate.name.lower())
def test_salvage_cut_at_any_step_never_yields_a_log_that_may_vote(
    tmp_path: Path, fate: Fate
) -> None:
    step, is_done = 0, False
    while not is_done:
        step += 1
        root = tmp_path / str(step)
        root.mkdir()
        damaged_at(root / "raft.db", 60)
        with machine(root, step, fate) as disk:
            salvage = find_salvage(root / "raft.db", Index(10), Term(2), disk.log_options())
            disk.cut_at = disk.operations + step
            try:
                restart_with(root / "raft.db", salvage, disk.log_options())
                is_done = True
            except CUT_ERRORS:
                assert disk.is_off
            disk.surviving(root / "after")
        path = root / "after" / "raft.db"
        try:
            storage = LogStorage.open(path)
        except EntriesDamaged:
            assert not is_done
            restart_with(path, find_salvage(path, Index(10), Term(2)))
            storage = LogStorage.open(path)
        assert storage.awaits_refill
        assert state(storage)[0] == entries(11, 59, term=2)
        storage.abandon()
    assert step > 5


def test_witness_is_durable_before_the_entries_of_a_new_extent_count(tmp_path: Path) -> None:
    """The power fails, and the WAL is damaged as well."""
    with machine(tmp_path / "a", 1, Fate.NONE_SURVIVE) as disk:
        storage = begun(tmp_path / "a", disk, 0)
        storage.append(entries(11, 11, term=2), hard_state=HardState(Term(2)))
        disk.is_off = True
        storage.abandon()
        disk.surviving(tmp_path / "b")
    wal = tmp_path / "b" / "raft.db-wal"
    wal.write_bytes(wal.read_bytes()[:-1] + b"?")

    with pytest.raises(EntriesDamaged, match=pattern(wording("raft_log.transactions_lost"))):
        LogStorage.open(tmp_path / "b" / "raft.db")


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize("fate", list(Fate), ids=lambda fate: fate.name.lower())
def test_refill_term_is_written_together_with_the_term(
    tmp_path: Path, fate: Fate, version: int
) -> None:
    """The two writes of a member that was rolled back."""
    states = [(0, 0), (2, UNKNOWN_TERM), (12, 12)]
    step = written = 0
    while written < 2:
        step, written = step + 1, 0
        root = tmp_path / str(step)
        with machine(root, step, fate) as disk:
            storage = begun(root, disk, 0, version)
            disk.cut_at = disk.operations + step
            with suppress(*CUT_ERRORS):
                for term, refill_term in states[1:]:
                    write = ready(1)
                    write.hard_state, write.refill_term = HardState(Term(term)), refill_term
                    storage.write([write])
                    written += 1
            assert disk.is_off or written == 2
            disk.is_off = True
            storage.abandon()
            disk.surviving(root / "after")
        storage = LogStorage.open(root / "after" / "raft.db")
        assert (storage.hard_state.term, storage.refill_term) in states[written : written + 2]
        assert state(storage)[0] == BEFORE
        storage.abandon()
