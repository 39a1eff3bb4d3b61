"""The running log of one member: order, group commit, replay, limits, cuts, failures."""

import asyncio
import errno
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.core import HardState
from raft.interface import (
    ConfChange,
    ConfChangeRefused,
    Entry,
    Index,
    LogError,
    MemberId,
    NoLeader,
    Term,
    TooManyProposals,
)
from raft.member import RetentionOptions
from raft.options import NodeHooks, NodeOptions
from raft.raft_log import RaftLog
from raft.storage.database import LogOptions
from raft.storage.entry_file import EntryFile
from raft.storage.log_storage import LogStorage
from raft.types import ChangeKind
from tests.raft.members import Machine
from tests.support.messages import pattern, wording
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.ci


def node_on(
    path: Path,
    options: NodeOptions | None = None,
    hooks: NodeHooks | None = None,
    wal_bytes_max: int = 8 << 20,
) -> RaftLog:
    storage = LogStorage.open(path, LogOptions(wal_bytes_max=wal_bytes_max))
    return RaftLog(storage, cluster_id=1, member_id=2, options=options, hooks=hooks)


def fill(node: RaftLog, command: bytes) -> int:
    """Propose until the queue is full; returns how many commands were accepted."""
    for taken in range(1_000):
        try:
            node.propose(command)
        except TooManyProposals:
            return taken
    raise AssertionError("the queue has no end")


class OutsideReader:
    """A read in another process, since SQLite's locks belong to processes."""

    PROGRAM = """
import sqlite3, sys
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("BEGIN")
print(db.execute("SELECT count(*) FROM entries").fetchone(), flush=True)
sys.stdin.read()
"""

    def __init__(self, path: Path) -> None:
        command = [sys.executable, "-c", self.PROGRAM, str(path)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert self.process.stdout is not None
        assert self.process.stdout.readline()

    def leave(self) -> None:
        """End the transaction."""
        self.process.communicate()


async def write_bytes(node: RaftLog, machine: Machine, size: int) -> None:
    """Propose so many bytes in small batches, each applied before the next."""
    for _ in range(0, size, 32_000):
        before = node.status().last_index
        for _ in range(8):
            node.propose(b"x" * 4_000)
        await machine.wait_for(before + 8)


@pytest.fixture
def path(tmp_path: Path, thread_rules: None) -> Path:
    return tmp_path / "raft.db"


async def test_state_machine_gets_durable_commands_in_order(path: Path) -> None:
    machine, node = Machine(), node_on(path)
    await node.start(machine)
    for number in range(1000):
        node.propose(b"%d" % number)
    await node.stop()

    assert machine.commands == [b"%d" % number for number in range(1000)]
    storage = LogStorage.open(path)
    stored = storage.entries(Index(1), storage.last_index, 1 << 30)
    assert stored == [entry for batch in machine.batches for entry in batch]


@pytest.mark.long
async def test_applied_entries_wake_the_log_only_for_a_change_of_members(path: Path) -> None:
    machine, node = Machine(), node_on(path)
    machine.durable = Index(1)
    await node.start(machine)
    changed = Index(node.status().last_index + 1)

    async def add_learner() -> bool:
        """Refused until the term's first entry is applied."""
        await node.propose_change(ConfChange(ChangeKind.ADD_LEARNER, MemberId(3)))
        return True

    await async_wait_until(add_learner, 5, ignoring=ConfChangeRefused)
    await machine.wait_for(changed)
    node.applied(changed)

    async def is_applied() -> bool:
        return (await node.core_status()).applied >= changed

    await async_wait_until(is_applied, 5)
    woken = 0

    def wake() -> None:
        nonlocal woken
        woken += 1

    node._engine.mailbox.wake = wake  # type: ignore[method-assign]
    node.applied(Index(changed + 1))
    assert woken == 0
    await node.stop()


async def test_each_start_begins_a_term_with_an_empty_entry(path: Path) -> None:
    machine = Machine()
    for term in (1, 2, 3):
        node = node_on(path)
        await node.start(machine)
        status = node.status()
        assert (status.term, status.leader_id, status.commit_index) == (term, 2, term)
        assert machine.batches[-1] == [Entry(Index(term), Term(term), b"")]
        await node.stop()


async def test_waiting_commands_share_one_fsync(path: Path) -> None:
    machine, fsyncs = Machine(), list[float]()
    node = node_on(path, hooks=NodeHooks(on_fsync=fsyncs.append))
    await node.start(machine)
    for number in range(300):
        node.propose(b"%d" % number)
    await node.stop()

    assert len(machine.commands) == 300
    assert 1 <= len(fsyncs) < 60


async def test_commands_of_one_turn_of_the_loop_are_one_batch(path: Path) -> None:
    machine, node = Machine(), node_on(path)
    await node.start(machine)
    before = machine.applied

    for command in (b"a", b"b", b"c"):
        node.propose(command)
        time.sleep(0.02)  # noqa: ASYNC251 - the raft thread could run meanwhile

    await machine.wait_for(before + 3)
    assert [entry.data for entry in machine.batches[-1]] == [b"a", b"b", b"c"]
    await node.stop()


async def test_batch_is_limited_by_entries_and_bytes(path: Path) -> None:
    machine = Machine()
    node = node_on(path, NodeOptions(batch_entries_max=10, batch_bytes_max=1_000))
    await node.start(machine)
    machine.gate.clear()
    for _ in range(100):
        node.propose(b"x")
    for _ in range(20):
        node.propose(b"x" * 400)
    machine.gate.set()
    await node.stop()

    assert max(len(batch) for batch in machine.batches) == 10
    assert max(sum(len(entry.data) for entry in batch) for batch in machine.batches) == 1_200


async def test_read_index_covers_entries_handed_to_the_machine(path: Path) -> None:
    machine, node = Machine(), node_on(path)
    await node.start(machine)
    before = machine.applied_index()
    node.propose(b"a")
    await machine.wait_for(before + 1)
    assert await node.read_index() == before + 1
    await node.stop()


async def test_restart_replays_only_unapplied_entries(path: Path) -> None:
    first, node = Machine(), node_on(path)
    await node.start(first)
    for number in range(100):
        node.propose(b"%d" % number)
    await node.stop()

    late = Machine(applied=41)
    again = node_on(path, NodeOptions())
    await again.start(late)

    assert late.commands == [b"%d" % number for number in range(40, 100)]
    assert late.applied == 102
    await again.stop()


async def test_state_machine_ahead_of_the_log_is_refused_without_a_write(path: Path) -> None:
    node = node_on(path)
    await node.start(Machine())
    await node.stop()
    before = path.read_bytes()  # noqa: ASYNC240

    with pytest.raises(
        LogError, match=pattern(wording("raft_log.log_older_than_store", applied=2, last="1…"))
    ):
        await node_on(path).start(Machine(applied=2))

    assert path.read_bytes() == before  # noqa: ASYNC240


async def test_state_machine_behind_the_cut_is_refused(path: Path) -> None:
    storage = LogStorage.open(path)
    entries = [Entry(Index(n), Term(1), b"x") for n in range(1, 11)]
    storage.append(entries, hard_state=HardState(Term(1), MemberId(2), Index(10)))
    storage.compact(Index(5))
    storage.close()

    with pytest.raises(
        LogError, match=pattern(wording("raft_log.store_older_than_log", applied=4, first="6…"))
    ):
        await node_on(path).start(Machine(applied=4))

    machine = Machine(applied=5)
    node = node_on(path)
    await node.start(machine)
    assert machine.applied == 11
    await node.stop()


async def test_log_of_another_member_is_refused(path: Path) -> None:
    node = node_on(path)
    await node.start(Machine())
    await node.stop()
    other = RaftLog(LogStorage.open(path), cluster_id=1, member_id=3)

    with pytest.raises(
        LogError, match=pattern(wording("raft_log.other_member", found_member="2…"))
    ):
        await other.start(Machine(applied=1))
    await other.stop()


async def test_proposal_queue_is_limited_and_drains(path: Path) -> None:
    machine = Machine()
    node = node_on(path, NodeOptions(queue_entries_max=50, batch_entries_max=5))
    await node.start(machine)
    machine.gate.clear()
    taken = fill(node, b"x")
    assert 50 <= taken <= 60

    machine.gate.set()
    await machine.wait_for(1 + taken)
    node.propose(b"again")
    await node.stop()
    assert machine.commands == [b"x"] * taken + [b"again"]


async def test_proposal_queue_is_limited_by_bytes(path: Path) -> None:
    machine = Machine()
    node = node_on(path, NodeOptions(queue_bytes_max=10_000, batch_entries_max=1))
    await node.start(machine)
    machine.gate.clear()
    assert 10 <= fill(node, b"x" * 1_000) <= 11
    machine.gate.set()
    await node.stop()


async def test_log_is_cut_only_up_to_the_durable_index(path: Path) -> None:
    machine = Machine()
    keep = RetentionOptions(entries_kept=100, slice_entries_max=20)
    node = node_on(path, NodeOptions(retention=keep, batch_entries_max=7))
    await node.start(machine)
    for _ in range(500):
        node.propose(b"x")
    await machine.wait_for(501)
    assert node.status().first_index == 1

    machine.durable = Index(333)
    for _ in range(500):
        node.propose(b"x")
    await machine.wait_for(1001)
    assert node.status().first_index == 334

    machine.durable = Index(10_000)
    for _ in range(700):
        node.propose(b"x")
    await node.stop()
    status = node.status()
    assert 100 <= status.last_index - status.first_index + 1 <= 130
    assert len(machine.commands) == 1_700


async def test_wal_stays_small_during_writes(path: Path) -> None:
    machine = Machine()
    node = node_on(path, wal_bytes_max=256 << 10)
    await node.start(machine)
    wal = path.with_name("raft.db-wal")
    highest = 0
    for _ in range(100):
        await write_bytes(node, machine, 64_000)
        highest = max(highest, wal.stat().st_size)
    await node.stop()

    # Without any checkpoint it would be 6.4 MB or more. On a busy machine checkpoints are late.
    assert highest < 3 << 20
    assert not wal.exists() or wal.stat().st_size == 0


async def test_foreign_reader_pins_the_wal_without_blocking_writes(path: Path) -> None:
    machine = Machine()
    reports: list[int] = []
    hooks = NodeHooks(on_wal_pinned=reports.append, on_wal_released=lambda: reports.append(0))
    node = node_on(path, wal_bytes_max=128 << 10, hooks=hooks)
    await node.start(machine)
    await write_bytes(node, machine, 1 << 20)
    assert reports == [], "nothing is reported without a reader"
    reader = OutsideReader(path)
    wal = path.with_name("raft.db-wal")

    await write_bytes(node, machine, 3 << 20)
    pinned = wal.stat().st_size
    reader.leave()
    await write_bytes(node, machine, 6 << 20)
    freed = wal.stat().st_size
    reader = OutsideReader(path)
    await node.stop()
    reader.leave()

    assert pinned > 3 << 20
    assert len(reports) == 2, "the pinned WAL is reported once, and then its release"
    assert reports[0] > 128 << 10
    assert reports[1] == 0
    assert freed < 1 << 20, "the WAL started over and shrank once the reader had left"
    assert LogStorage.open(path).last_index == machine.applied


async def test_full_disk_stops_the_log_and_apply(path: Path) -> None:
    machine, fatal = Machine(), list[LogError]()
    storage = LogStorage.open(path)
    failed = threading.Event()

    def on_fatal(error: LogError) -> None:
        fatal.append(error)
        failed.set()

    node = RaftLog(storage, cluster_id=1, member_id=2, hooks=NodeHooks(on_fatal=on_fatal))
    await node.start(machine)
    storage._db.pragma("max_page_count", storage._db.pragma("page_count") + 2)
    applied = machine.applied
    node.propose(b"x" * 100_000)
    assert await asyncio.to_thread(failed.wait, 5)

    assert machine.applied == applied
    assert str(fatal[0]) == wording("raft_log.disk_full", path=path)
    with pytest.raises(NoLeader):
        node.propose(b"y")
    with pytest.raises(NoLeader):
        await node.read_index()
    await node.stop()
    assert LogStorage.open(path).last_index == applied


async def test_log_that_cannot_begin_says_why(path: Path, monkeypatch) -> None:
    def fail(*_: int) -> None:
        raise ValueError("planted")

    node = node_on(path)
    monkeypatch.setattr(LogStorage, "set_identity", fail)

    with pytest.raises(LogError, match=pattern(wording("raft_log.start_failed") + ": planted")):
        await asyncio.wait_for(node.start(Machine()), 5)


async def test_question_to_a_log_that_fails_meanwhile_is_refused(path: Path, monkeypatch) -> None:
    may_fail = threading.Event()

    class Failing(Machine):
        def apply(self, entries: Sequence[Entry]) -> None:
            if entries[0].data:
                may_fail.wait(5)
                raise RuntimeError("out of order")
            super().apply(entries)

    node = node_on(path)
    await node.start(Failing())
    node.propose(b"x")
    await asyncio.sleep(0.05)
    asked = asyncio.create_task(node.core_status())
    await asyncio.sleep(0.05)
    may_fail.set()
    with pytest.raises(NoLeader):
        await asyncio.wait_for(asked, 5)
    await node.stop()


async def test_failing_state_machine_stops_the_log(path: Path) -> None:
    class Failing(Machine):
        def apply(self, entries: Sequence[Entry]) -> None:
            if entries[0].data:
                raise RuntimeError("out of order")
            super().apply(entries)

    fatal = list[LogError]()
    node = node_on(path, hooks=NodeHooks(on_fatal=fatal.append))
    await node.start(Failing())
    node.propose(b"x")
    await node.stop()

    assert [str(error) for error in fatal] == [wording("raft_log.stopped") + ": out of order"]


async def test_slow_fsyncs_are_reported(path: Path) -> None:
    slow = list[float]()
    options = NodeOptions(slow_fsync_seconds=0.0)
    node = node_on(path, options, NodeHooks(on_slow_fsync=slow.append))
    await node.start(Machine())
    node.propose(b"x")
    await node.stop()

    assert len(slow) == 1


async def test_log_that_never_started_can_stop(path: Path) -> None:
    node = node_on(path)
    with pytest.raises(NoLeader):
        node.propose(b"x")
    await node.stop()


async def test_event_loop_does_not_use_the_core_after_a_failed_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """Its next Ready would count the failed write as durable, and acknowledge the command."""
    failed = threading.Event()
    node = node_on(tmp_path / "raft.db", hooks=NodeHooks(on_fatal=lambda _: failed.set()))
    machine = Machine()
    await node.start(machine)
    await machine.wait_for(1)
    engine = node._engine
    monkeypatch.setattr(node._storage, "write", Mock(side_effect=[OSError("I/O error"), None]))
    lock = engine._core_lock

    class LateLock:
        """The thread fails a write just before the loop asks for the lock."""

        def acquire(self, blocking: bool) -> bool:
            engine._core_lock = lock
            engine.mailbox.propose(b"lost")
            assert failed.wait(10)
            return lock.acquire(blocking)

        __enter__, __exit__ = lock.__enter__, lock.__exit__

    await async_wait_until(lambda: engine.mailbox.empty and not lock.locked())
    engine._core_lock = LateLock()
    engine.run_now_or_queue(partial(engine.member.core.read_index, 1))

    await node.stop()
    assert machine.commands == []


async def test_new_format_waits_until_its_file_can_be_opened(tmp_path: Path):
    refusals, opened, fatal = [OSError(errno.EMFILE, "Too many open files")] * 2, [], []

    def open_entries(path: Path, flags: int) -> EntryFile:
        if refusals:
            raise refusals.pop()
        opened.append(path)
        return EntryFile(path, flags)

    storage = LogStorage.open(tmp_path / "raft.db", LogOptions(open_entries=open_entries))
    node = RaftLog(storage, cluster_id=1, member_id=2, hooks=NodeHooks(on_fatal=fatal.append))
    await node.start(Machine())
    node.upgrade_storage()
    node.propose(b"during")
    await async_wait_until(lambda: opened or fatal, 30)
    assert fatal == []
    node.propose(b"after")
    await node.stop()
    reopened = LogStorage.open(tmp_path / "raft.db")
    assert [entry.data for entry in reopened.entries(2, 3, 1 << 20)] == [b"during", b"after"]
    reopened.close()
