"""Snapshots between members: complete, resumed, damaged, refused, and beside heartbeats."""

import asyncio
import errno
import os
import random
from collections.abc import AsyncIterator
from compression import zstd
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from google_crc32c import value as crc32c

from raft.core.messages import InstallSnapshot
from raft.pb import peer_pb2 as pb
from raft.transport import Timed, snapshots_in
from raft.types import Index, LogError, MemberId, Membership, SnapshotMeta, Term
from tests.raft.transport.members import Host, Wire, heartbeat, host, hosts
from tests.support.messages import pattern, wording
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]

ONE, TWO = MemberId(1), MemberId(2)
META = SnapshotMeta(Index(77), Term(4), Membership.of([1, 3], [2], [(1 << 64) - 1, 7]))


def a_file(path: Path, size: int) -> Path:
    block = random.Random(0).randbytes(1 << 20)
    with path.open("wb") as file:
        for start in range(0, size, len(block)):
            file.write(block[: size - start])
    return path


async def test_a_snapshot_arrives_with_its_metadata(tmp_path: Path):
    source = a_file(tmp_path / "copy", (3 << 20) + 17)
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.send_snapshot(TWO, Term(5), META, source)

        [(message, path)] = two.inbox.snapshots
        assert message == InstallSnapshot(ONE, TWO, Term(5), META)
        assert path.read_bytes() == source.read_bytes()
        assert path.parent == two.directory
        assert path.stat().st_mode & 0o777 == 0o600
        assert not list(two.directory.glob("*.part"))

        assert one.transport.traffic()[TWO].snapshots_out.done == 1
        assert two.transport.traffic()[ONE].snapshots_in.done == 1
        assert Timed.SNAPSHOT_SENT in one.notes.times
        assert {Timed.SNAPSHOT_RECEIVED, Timed.SNAPSHOT_SYNCED} <= two.notes.times.keys()


async def test_sending_a_snapshot_ends_when_the_receiver_has_taken_it(tmp_path: Path):
    """A leader that continued earlier would send useless entries, then another snapshot."""
    source = a_file(tmp_path / "copy", 1 << 20)
    patient = {"snapshot_stall_seconds": 1.5}
    members = await host(1, tmp_path, **patient), await host(2, tmp_path, **patient)
    async with hosts(*members) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        two.inbox.taking.clear()
        sending = asyncio.create_task(one.transport.send_snapshot(TWO, Term(5), META, source))
        await two.inbox.until(lambda: two.inbox.snapshots)
        done, _ = await asyncio.wait((sending,), timeout=2.5)
        assert not done
        two.inbox.taking.set()
        await sending
        assert len(two.inbox.snapshots) == 1


async def test_the_sender_learns_why_a_snapshot_is_unusable(tmp_path: Path):
    source = a_file(tmp_path / "copy", 1 << 20)
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        two.inbox.refusal = "it is of another world"
        with pytest.raises(
            LogError, match=pattern(wording("snapshot.refused", refusal="it is of another world"))
        ):
            await one.transport.send_snapshot(TWO, Term(5), META, source)


async def test_a_snapshot_may_be_an_empty_file(tmp_path: Path):
    source = a_file(tmp_path / "copy", 0)
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.send_snapshot(TWO, Term(5), META, source)
        assert two.inbox.snapshots[0][1].read_bytes() == b""


@pytest.mark.alone
async def test_heartbeats_pass_during_a_large_snapshot(tmp_path: Path):
    source = a_file(tmp_path / "copy", 100 << 20)
    loop = asyncio.get_running_loop()
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        await one.transport.connected(TWO)

        sending = asyncio.create_task(one.transport.send_snapshot(TWO, Term(5), META, source))
        waits, number = [], 0
        while not sending.done():
            number += 1
            sent_at = loop.time()
            one.transport.send([heartbeat(number)])
            await two.inbox.until(lambda n=number: heartbeat(n) in two.inbox.messages[-3:])
            waits.append(loop.time() - sent_at)
            await asyncio.wait((sending,), timeout=0.01)
        await sending

        assert len(waits) > 5
        assert sorted(waits)[len(waits) // 2] < 0.1
        assert max(waits) < 0.5  # an election timeout is a second
        assert one.inbox.lost == []


@asynccontextmanager
async def joined_by_a_wire(tmp_path: Path) -> AsyncIterator[tuple[Host, Host, Wire]]:
    """Two members, and the proxy between the first and the second."""
    async with (
        hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two),
        Wire(two.port) as wire,
    ):
        one.transport.set_peers({TWO: [wire.url]})
        yield one, two, wire


async def test_a_snapshot_resumes_after_a_broken_connection(tmp_path: Path):
    size = 20 << 20
    source = a_file(tmp_path / "copy", size)
    async with joined_by_a_wire(tmp_path) as (one, two, wire):
        wire.cut_after = 14 << 20
        await one.transport.send_snapshot(TWO, Term(5), META, source)

        assert two.inbox.snapshots[0][1].read_bytes() == source.read_bytes()
        assert wire.cut_after is None
        assert wire.forwarded < size + (8 << 20)  # not all of it twice


def a_file_of_objects(path: Path, size: int) -> Path:
    """Bytes like those of a store of small manifests: a quarter of each is new."""
    fresh = random.Random(0).randbytes
    with path.open("wb") as file:
        while file.tell() < size:
            file.write(b'{"kind":"Pod","apiVersion":"v1","metadata":{"uid":"%s"}}' % fresh(18))
        file.truncate(size)
    return path


async def test_compressible_snapshots_are_sent_compressed(tmp_path: Path):
    size = 8 << 20
    source = a_file_of_objects(tmp_path / "copy", size)
    async with joined_by_a_wire(tmp_path) as (one, two, wire):
        wire.cut_after = 1 << 20  # it resumes after the cut
        await one.transport.send_snapshot(TWO, Term(5), META, source)

        assert two.inbox.snapshots[0][1].read_bytes() == source.read_bytes()
        assert wire.cut_after is None
        assert wire.forwarded < size // 2


def frame_that_says(size: int) -> bytes:
    """A Zstandard frame without content that names a size (RFC 8878, section 3.1.1)."""
    return bytes.fromhex("28b52ffde0") + size.to_bytes(8, "little") + bytes.fromhex("010000")


@pytest.mark.parametrize(
    "packed",
    [
        b"no frame",
        zstd.compress(bytes(100))[:-1],
        zstd.compress(bytes(101)),
        zstd.compress(b""),
        zstd.compress(bytes(100), options={zstd.CompressionParameter.content_size_flag: 0}),
        frame_that_says(1 << 40),
    ],
    ids=["none", "cut", "longer", "empty", "of no size", "of a TiB"],
)
def test_a_chunk_that_does_not_decompress_is_damaged(packed: bytes, tmp_path: Path):
    part = snapshots_in.PartialSnapshot(pb.SnapshotOffer(size=100), tmp_path / "part", 1 << 20)
    chunk = pb.SnapshotChunk(crc=crc32c(bytes(100)), data=packed, zstd=True)
    with pytest.raises(
        snapshots_in.DamagedChunk, match=pattern(wording("snapshot.piece_damaged", offset=0))
    ):
        part.take(chunk)
    part.take(pb.SnapshotChunk(crc=chunk.crc, data=zstd.compress(bytes(100)), zstd=True))
    assert part.offset == 100
    part.discard()


async def test_a_damaged_snapshot_chunk_is_sent_again(tmp_path: Path):
    source = a_file(tmp_path / "copy", 6 << 20)
    async with joined_by_a_wire(tmp_path) as (one, two, wire):
        wire.flip_at = 3 << 20
        await one.transport.send_snapshot(TWO, Term(5), META, source)

        assert wire.flip_at is None
        assert two.inbox.snapshots[0][1].read_bytes() == source.read_bytes()
        assert len(two.inbox.snapshots) == 1


async def test_a_snapshot_file_that_changes_while_it_is_sent_is_refused(tmp_path: Path):
    source = a_file(tmp_path / "copy", 8 << 20)
    one = await host(1, tmp_path, snapshot_bytes_per_second=16 << 20)
    async with hosts(one, await host(2, tmp_path)) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        sending = asyncio.create_task(one.transport.send_snapshot(TWO, Term(5), META, source))
        while not list(two.directory.glob("*.part")):
            await asyncio.wait((sending,), timeout=0.01)
        with source.open("r+b") as file:
            file.seek(-10, os.SEEK_END)
            file.write(b"0123456789")

        with pytest.raises(LogError, match=pattern(wording("snapshot.wrong_checksum"))):
            await sending
        assert two.inbox.snapshots == []
        assert list(two.directory.iterdir()) == []


async def test_the_sender_learns_that_the_receiver_has_no_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    source = a_file(tmp_path / "copy", 1 << 20)
    monkeypatch.setattr(snapshots_in, "free_bytes", lambda _: 1_000)
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_peers({TWO: [two.url]})
        with pytest.raises(
            LogError, match=pattern(wording("snapshot.no_space", size=1048576, free=1000))
        ):
            await one.transport.send_snapshot(TWO, Term(5), META, source)
        assert list(two.directory.iterdir()) == []


async def test_the_rest_of_a_dead_leaders_snapshot_makes_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    source, disk = a_file(tmp_path / "copy", 8 << 20), tmp_path / "2"

    def free(_: Path) -> int:
        return (9 << 20) - sum(f.stat().st_size for f in disk.iterdir())

    monkeypatch.setattr(snapshots_in, "free_bytes", free)
    members = (
        await host(1, tmp_path, snapshot_bytes_per_second=8 << 20),
        await host(2, tmp_path),
        await host(3, tmp_path),
    )
    async with hosts(*members) as (one, two, three):
        to = MemberId(2)
        one.transport.set_peers({to: [two.url]})
        sending = asyncio.create_task(one.transport.send_snapshot(to, Term(5), META, source))
        await async_wait_until(
            lambda: any(part.stat().st_size > 2 << 20 for part in disk.glob("*.part")), 60
        )
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)
        await one.stop()
        await async_wait_until(lambda: two.transport.traffic()[MemberId(1)].snapshots_in.failed, 60)
        three.transport.set_peers({to: [two.url]})
        await three.transport.send_snapshot(to, Term(6), META, source)


async def test_the_sender_learns_of_a_full_disk_amid_the_data(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    source = a_file(tmp_path / "copy", 16 << 20)
    real = snapshots_in.PartialSnapshot.append
    failed = 0

    def append(part: snapshots_in.PartialSnapshot, data: bytes) -> None:
        nonlocal failed
        if part.offset >= 4 << 20:
            failed += 1
            raise OSError(errno.ENOSPC, "No space left on device")
        real(part, data)

    monkeypatch.setattr(snapshots_in.PartialSnapshot, "append", append)
    # It does not wait for progress reports
    one = await host(1, tmp_path, snapshot_window_bytes=64 << 20)
    async with hosts(one, await host(2, tmp_path)) as (_, two):
        one.transport.set_peers({TWO: [two.url]})
        for tries in range(1, 4):
            with pytest.raises(
                LogError,
                match=pattern(wording("snapshot.not_stored", error=wording("snapshot.disk_full"))),
            ):
                await one.transport.send_snapshot(TWO, Term(5), META, source)
            assert failed == tries  # the first attempt got the reason
        assert list(two.directory.iterdir()) == []


async def test_sending_a_snapshot_to_a_stopped_member_fails_after_some_attempts(tmp_path: Path):
    source = a_file(tmp_path / "copy", 10)
    gone = await host(2, tmp_path)
    await gone.stop()
    async with hosts(await host(1, tmp_path)) as (one,):
        one.transport.set_peers({TWO: [gone.url]})
        with pytest.raises(OSError, match=pattern(wording("snapshot.not_delivered", to=2))):
            await one.transport.send_snapshot(TWO, Term(5), META, source)


async def test_snapshot_files_of_an_earlier_process_are_deleted_at_start(tmp_path: Path):
    directory = tmp_path / "2"
    directory.mkdir()
    for name in ("snapshot-0000000000000001-5.part", "snapshot-0000000000000001-6.received"):
        (directory / name).write_text("half")
    (directory / "kv-1.db").write_text("not mine")
    async with hosts(await host(2, tmp_path)):
        assert [path.name for path in directory.iterdir()] == ["kv-1.db"]
