"""The disk of one front end is full: it ends and says so, and the others go on."""

import asyncio
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.cluster.upkeep.disk_space import GUARDED_DISK_BYTES_MIN
from kvshim.logs import LogEvent
from kvshim.machine.facts.local_node import ask_node
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from pglog import snapshots
from pglog.database import Database
from raft.interface import Index, Membership, SnapshotMeta, Term
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.node.front_ends.support import last_words
from tests.support.messages import says, wording
from tests.support.postgres import Postgres
from tests.support.process import StartError
from tests.support.waiting import wait_until
from tests.system.cluster import runaway
from tests.system.cluster.small_disk import SmallDisk

DISK_BYTES = 16 << 20
ROOM_BYTES = 256 << 20
COPY_TOO_LARGE_BYTES = 112 << 20
"""More than the first 64 MiB, behind which a snapshot is made, and less than twice as much."""
WRITES_MAX = 80
VALUE = b"v" * (1 << 20)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[SmallDisk]:
    """What holds the cache of the first front end."""
    disk = SmallDisk(tmp_path / "front-1" / "data")
    if os.geteuid() != 0 or not disk.mount(DISK_BYTES):
        pytest.skip("needs root")
    yield disk
    disk.unmount()


def test_front_end_on_a_full_disk_ends_until_there_is_room(
    start: Start, small_disk: SmallDisk
) -> None:
    full, other = start(), start()
    client = other.client
    assert client.status().leader == full.id
    for number in range(DISK_BYTES // len(VALUE) + 4):
        wait_until(lambda number=number: is_written(other, b"%02d" % number, VALUE))
    assert full.wait_exit(10) == 1
    assert last_words(full) == "kvshim: " + wording("store.disk_full")
    assert not client.alarm(pb.AlarmRequest.GET).alarms
    wait_until(lambda: [member.name for member in client.members().members] == [other.name])
    with pytest.raises(StartError):
        full.start()
    assert "No space left" in last_words(full)

    assert small_disk.mount(ROOM_BYTES)
    full.start()
    assert full.client.range(b"0", b"9", count_only=True).count == 20
    assert full.client.hash_kv().hash == client.hash_kv().hash


@pytest.mark.nightly(part="databases")
def test_cache_that_leaves_no_room_for_a_snapshot_is_removed(
    start: Start, small_disk: SmallDisk, postgres: Postgres
) -> None:
    away, other = start(), start()
    for number in range(8):
        other.client.put(b"%02d" % number, VALUE)
    wait_until(lambda: away.client.range(b"07", serializable=True).count)
    away.stop()
    other.client.put(b"k", b"written meanwhile")
    other.stop()
    cut_log(postgres, other)
    with pytest.raises(StartError):
        away.start()
    assert says(last_words(away), wording("pglog.no_space_for_snapshot", needed=9))
    away.start()
    assert away.client.range(b"k").count == 1


@pytest.mark.nightly(part="databases")
def test_writer_without_room_for_a_snapshot_says_so(start: Start, small_disk: SmallDisk) -> None:
    assert small_disk.mount(COPY_TOO_LARGE_BYTES)
    writer = start("--wal-bytes-max=1MiB")

    def has_logged(event: LogEvent) -> bool:
        return event in writer.log.read_text(errors="replace")

    for _ in range(WRITES_MAX):
        if has_logged(LogEvent.LOG_GROWS):
            break
        writer.client.put(b"k", VALUE)
    assert has_logged(LogEvent.LOG_GROWS)
    assert small_disk.mount(ROOM_BYTES)
    wait_until(lambda: is_written(writer, b"k", b"small") and has_logged(LogEvent.LOG_CUT), 30)


@pytest.mark.nightly(part="databases")
def test_writer_without_room_for_a_snapshot_is_replaced(
    start: Start, small_disk: SmallDisk, postgres: Postgres
) -> None:
    assert small_disk.mount(COPY_TOO_LARGE_BYTES)
    tight, other = start("--wal-bytes-max=1MiB"), start()
    for _ in range(64):
        tight.client.put(b"k", VALUE)
    made = "select count(*) > 1 from kvshim.snapshots where complete"
    wait_until(lambda: is_written(other, b"k", b"") and postgres.sql(made) == "t", 40, every=1)
    assert tight.client.status().leader == other.id


@pytest.mark.nightly(part="databases")
def test_low_disk_in_the_reserve_refuses_only_its_own_clients(
    start: Start, small_disk: SmallDisk
) -> None:
    assert small_disk.mount(GUARDED_DISK_BYTES_MIN)
    low, other = start(runaway.QUOTA), start(runaway.QUOTA)
    client = other.client
    runaway.pile_up(client)
    client.put(runaway.POD, runaway.VALUE)  # the caches' sizes differ by some pages
    with (low.data_dir / "filler").open("wb") as filler:
        os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(low.data_dir).free - (20 << 20))
    wait_until(lambda: not runaway.takes(low.client, runaway.LEASE))
    assert all(runaway.takes(client, runaway.LEASE) for _ in range(50))
    assert LogEvent.ALARM_RAISED not in other.log.read_text()
    for end, code in ((low, "nospace"), (other, "disk-near")):
        health = ask_node(end.data_dir).health
        assert (code, low.id) in {(cause.code, cause.member_id) for cause in health.causes}
        assert health.can_write == (end is other)


def cut_log(postgres: Postgres, end: FrontEnd) -> None:
    """Make snapshots, as the writer does after many writes, and cut the log there."""
    copy = end.directory / "copy.db"
    (path,) = (end.directory / "data").glob("kv-*.db")  # it began with a snapshot
    store = Store(Backend.open(path))
    index, term, _ = store.copy(copy, lambda _: None)
    store.close()
    session = asyncio.run(Database.open(postgres.url())).open_session()
    meta = SnapshotMeta(Index(index), Term(term), Membership())
    for _ in range(snapshots.KEPT):
        assert snapshots.complete(session, snapshots.send(session, copy, meta))
    session.close()
    postgres.sql(f"delete from kvshim.entries where last_index < {index}")
