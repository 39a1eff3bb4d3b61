"""A time that a clock showed twice is refused, and each candidate can be chosen."""

import asyncio
import re
import subprocess
from contextlib import closing

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.times import format_time
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.restore.restore_selection import BackupNotFound
from kvshim.backup.restore.restore_target import TimeSeenTwice
from kvshim.pb.etcd.rpc_pb2 import PutRequest
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from tests.backup.generated_backups import Writer, ms_at
from tests.backup.memory_destination import MemoryDestination
from tests.support.backups import BEGIN_MS, Source, content
from tests.support.messages import pattern, says, wording
from tests.support.program import KVSHIM

TWICE = format_time(BEGIN_MS + 5_000)
VALUES = ("precious", "spoiled")


@pytest.fixture
def place():
    return MemoryDestination()


@pytest.fixture
def writer(place):
    """Entries 1 to 25, in the first 24 seconds."""
    return Writer(place).begin().run().run()


async def entry_at(place, seconds, occurrence=None):
    point = RestorePoint(ms_at(seconds), occurrence=occurrence)
    return (await plan_restore(place, point, Keyring())).target.index


async def test_only_the_repeated_times_are_refused(place, writer):
    for _ in range(2):
        writer.seconds = 6
        writer.begin().run()
    with pytest.raises(TimeSeenTwice) as caught:
        await entry_at(place, 10)
    assert [each.index for each in caught.value.targets] == [11, 29, 41]
    assert [await entry_at(place, 10, number) for number in (1, 2, 3)] == [11, 29, 41]
    assert [await entry_at(place, seconds) for seconds in (3, 22)] == [4, 23]
    with pytest.raises(BackupNotFound, match=pattern(wording("restore.no_occurrence", number=2))):
        await entry_at(place, 3, 2)


@pytest.mark.parametrize("behind", [0, 0.5, 4])
async def test_new_timeline_of_a_sender_with_a_good_clock_refuses_nothing(place, writer, behind):
    writer.seconds -= behind
    writer.begin().run()
    entries = [await entry_at(place, half / 2) for half in range(60)]
    assert entries == sorted(entries)


async def test_restored_cluster_whose_clock_is_behind_does_not_hide_its_predecessor(place, writer):
    successor = writer.successor(0xB)
    successor.seconds = 6
    successor.begin().run()
    with pytest.raises(TimeSeenTwice) as caught:
        await entry_at(place, 10)
    assert [each.history.cluster_id for each in caught.value.targets] == [0xA, 0xB]


@pytest.fixture
def kvshim(tmp_path):
    """Runs a command on backups in which the key has each of `VALUES` at the time `TWICE`."""

    async def write():
        with closing(Source(tmp_path / "source", await Folder.open(backups))) as source:
            for value in VALUES:
                source.time_ms = BEGIN_MS
                await source.begin_timeline()
                source.apply([Command(put=PutRequest(key=b"/key", value=value.encode()))] * 100)
                await source.send()

    def run(*words, code=0):
        command = [KVSHIM, *words, "--from", backups]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == code, done.stderr
        return done.stderr if code else done.stdout

    backups = tmp_path / "backups"
    backups.mkdir()
    asyncio.run(write())
    return run


@pytest.mark.long
def test_restore_gives_each_candidate_by_its_printed_option(kvshim, tmp_path):
    for number, value in enumerate(VALUES):
        command = ("restore", "--rehearse", "--at", TWICE, "--data-dir", tmp_path / value)
        refusal = kvshim(*command, "--allow-missing", code=1)
        assert says(refusal, wording("restore.time_seen_twice", time=TWICE))
        kvshim(*command, *re.findall(r"^  (--\S+) (\d+):", refusal, re.MULTILINE)[number])
        with closing(Store(Backend.open(*(tmp_path / value).glob("kv-*.db")))) as store:
            assert content(store) == {b"/key": value.encode()}


@pytest.mark.long
def test_inspection_shows_each_candidate_by_its_printed_revision(kvshim):
    refusal = wording("inspect.ambiguous_time", time=TWICE, revisions="50 and 150")
    assert says(kvshim("show", "/key", "--at", TWICE, code=1), refusal)
    assert says(kvshim("history", "/key", "--since", TWICE, code=1), refusal)
    for revision, value in zip(("50", "150"), VALUES, strict=True):
        assert value in kvshim("show", "/key", "--revision", revision)
        kvshim("history", "/key", "--since-revision", revision)
