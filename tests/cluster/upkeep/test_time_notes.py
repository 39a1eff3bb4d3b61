"""The node notes the times of revisions only while they are true, and never fails for it."""

import asyncio
import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

from kvshim.cluster.upkeep import time_notes, times_file
from kvshim.cluster.upkeep.time_notes import TimeNotes
from kvshim.cluster.upkeep.times_file import TimeNote, TimesFile
from kvshim.logs import LogEvent
from raft.interface import NoLeader
from tests.support.waiting import async_wait_until

CLUSTER = 0xC1


class Member:
    """The store, the log and the disk of a member. A test passes its seconds one by one."""

    def __init__(self, directory, monkeypatch):
        self.file = TimesFile(directory, CLUSTER)
        self.revision, self.applied_index, self.commit_index = 1, 1, 1
        self.leader_id, self.term, self.leaders_index = 1, 1, None
        self.seconds, self.read_indexes, self.is_critical = 100, 0, False
        self.task = self._tick = None
        self.errors = []
        monkeypatch.setattr(time_notes, "next_tick", self._next_tick)

    def start(self):
        self._notes = TimeNotes(
            self.file,
            self,
            self,
            self,
            self._wait_for_leader,
            logger=self,
            clock=lambda: self.seconds,
        )
        self.task = asyncio.create_task(self._notes.run())

    async def stop(self):
        self.task.cancel()
        with suppress(asyncio.CancelledError):
            await self.task
        self._tick = None
        await self.written()

    async def in_step(self):
        await async_wait_until(lambda: self._tick is not None, every=0.001)

    async def written(self):
        await async_wait_until(lambda: not self._notes._writing.locked(), every=0.001)

    def write(self, revisions):
        self.revision += revisions
        self.applied_index = self.commit_index = self.commit_index + revisions

    async def tick(self, revisions=0, seconds=1):
        await self.in_step()
        if revisions:
            self.write(revisions)
        self.seconds += seconds
        tick, self._tick = self._tick, None
        tick.set_result(None)
        await asyncio.sleep(0)

    async def second(self, revisions=0, seconds=1):
        await self.in_step()
        await self.written()
        await self.tick(revisions, seconds)
        await self.in_step()
        await self.written()

    def notes(self):
        """Oldest first, with times in seconds."""
        notes = reversed(list(self.file.read()))
        return [(n.since_ms / 1000, n.from_revision, n.time_ms / 1000, n.revision) for n in notes]

    def error(self, event, **_fields):
        self.errors.append(event)

    def status(self):
        return SimpleNamespace(
            leader_id=self.leader_id, term=self.term, commit_index=self.commit_index
        )

    async def read_index(self):
        self.read_indexes += 1
        if self.leaders_index == "fails":
            raise NoLeader("no answer")
        return self.leaders_index or self.commit_index

    async def _wait_for_leader(self):
        await async_wait_until(lambda: self.leader_id, every=0.001)

    async def _next_tick(self, _seconds):
        self._tick = asyncio.get_running_loop().create_future()
        await self._tick


@pytest.fixture
async def member(tmp_path, monkeypatch):
    member = Member(tmp_path, monkeypatch)
    member.start()
    yield member
    assert (member.task.done(), member.errors) == (False, [])
    await member.stop()


async def test_nothing_is_written_or_asked_while_the_revision_stands_still(member, tmp_path):
    await member.second()
    assert list(tmp_path.iterdir()) == []
    await member.second(4)
    for _ in range(60):
        await member.second()
    await member.second(1)

    assert member.notes() == [(101, 1, 102, 5), (162, 5, 163, 6)]
    assert member.read_indexes == 1
    assert (tmp_path / "kv-times").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("cause", ["election", "no leader", "stall", "lag", "restart"])
async def test_revisions_that_a_member_catches_up_on_get_no_time(member, cause):
    await member.second(1)
    member.commit_index += cause == "lag"
    await member.second()
    member.leaders_index, asked = 100, member.read_indexes
    if cause == "restart":
        await member.stop()
        member.start()
    else:
        member.term += cause == "election"
        member.leader_id = int(cause != "no leader")
        await member.tick(seconds=10 if cause == "stall" else 1)
        member.leader_id = 1

    member.write(10)
    await async_wait_until(lambda: member.read_indexes > asked + 1, every=0.001)
    assert len(member.notes()) == 1
    member.seconds = 200
    member.write(100)
    await member.second(1)

    assert [note[1::2] for note in member.notes()] == [(1, 2), (2, 112), (112, 113)]
    assert [note.is_precise for note in member.file.read()] == [True, False, True]


async def test_read_index_that_fails_is_tried_again(member):
    await member.stop()
    member.leaders_index, member.read_indexes = "fails", 0
    member.start()
    await async_wait_until(lambda: member.read_indexes > 1, every=0.001)
    member.leaders_index = None
    await member.second(1)
    assert member.notes() == [(100, 1, 101, 2)]


async def test_stop_notes_the_last_second_and_a_start_continues(member):
    await member.second()
    member.write(1)
    await member.stop()
    member.seconds = 500
    member.start()
    await member.second(1)
    assert member.notes() == [(101, 1, 101, 2), (500, 2, 501, 3)]


async def test_revisions_that_repeat_begin_a_new_series(member):
    await member.second(9)
    await member.stop()
    member.revision = 4
    member.start()
    await member.second()
    assert member.notes()[-1] == (0, 0, 101, 4)


async def test_nearly_full_disk_gets_no_note(member):
    member.is_critical = True
    await member.second(1)
    assert member.notes() == []
    member.is_critical = False
    await member.second(1)
    assert member.notes() == [(100, 1, 102, 3)]


async def test_file_that_cannot_be_written_stops_nothing(member, tmp_path):
    (tmp_path / "kv-times").mkdir()
    await member.second(1)
    (tmp_path / "kv-times").rmdir()
    await member.second(1)
    assert member.notes() == [(101, 2, 102, 3)]


async def test_bug_ends_the_notes_but_not_the_node(member):
    await member.in_step()
    del member.term
    await member.tick()
    await async_wait_until(lambda: member.errors)
    assert member.errors.pop() == LogEvent.FAULT


async def test_one_thread_writes_all_notes_and_ends_with_them(member, monkeypatch):
    threads = []
    monkeypatch.setattr(member.file, "append", lambda _: threads.append(threading.current_thread()))
    for _ in range(3):
        await member.tick(1)
        await member.written()
    assert [thread.name for thread in threads] == ["times"] * 3
    await member.stop()
    await async_wait_until(lambda: not threads[0].is_alive())
    member.start()


async def test_disk_that_hangs_gets_one_write_and_holds_no_stop(member, monkeypatch):
    writes, hang = [], threading.Event()
    monkeypatch.setattr(member.file, "append", lambda note: writes.append(note) or hang.wait(60))
    for _ in range(3):
        await member.tick(1)
    await async_wait_until(lambda: writes)
    member.task.cancel()
    await asyncio.wait([member.task])
    assert len(writes) == 1
    hang.set()
    member.start()


def test_notes_are_bounded_and_survive_a_torn_write(tmp_path, monkeypatch):
    monkeypatch.setattr(times_file, "FILE_BYTES_MAX", 360)
    file = TimesFile(tmp_path, CLUSTER)
    for revision in range(1, 34):
        file.append(TimeNote(0, 0, 0, revision))
    with (tmp_path / "kv-times").open("ab") as torn:
        torn.write(bytes(36) + b"partial")
    file.append(TimeNote(0, 0, 0, 34))

    assert [note.revision for note in file.read()] == list(range(34, 20, -1))
    assert TimesFile(tmp_path, CLUSTER + 1).newest() is None
