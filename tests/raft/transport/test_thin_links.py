"""Transfers time out only without progress, and a link that loses large packets is named."""

import asyncio
import random
from pathlib import Path

import pytest

from raft.transport.connection import FrameConnection
from raft.transport.frames import FrameKind, frame
from raft.transport.link_probe import LinkFault
from raft.types import Index, MemberId, Membership, SnapshotMeta, Term
from tests.raft.transport.members import Wire, append, host, hosts
from tests.support.waiting import async_wait_until

ONE, TWO = MemberId(1), MemberId(2)
TIMES = {"ping_seconds": 1.0, "dead_seconds": 1.5, "snapshot_stall_seconds": 1.5}
SIZE = 150_000
"""Takes five seconds."""

pytestmark = pytest.mark.long


@pytest.fixture
async def pair(tmp_path: Path):
    members = [await host(number, tmp_path, **TIMES) for number in (1, 2)]
    async with hosts(*members) as (one, two), Wire(two.port) as wire:
        wire.piece_bytes, wire.bytes_per_second = 1_500, 30_000
        one.transport.set_peers({TWO: [wire.url]})
        await one.transport.connected(TWO)
        yield one, two, wire


@pytest.mark.parametrize("count", [1, 150])
async def test_entries_cross_a_thin_link_once(pair, count: int):
    one, two, wire = pair
    sent = [append(index + 1, size=SIZE // count) for index in range(count)]
    one.transport.send(sent)
    await two.inbox.until(lambda: len(two.inbox.messages) == count, 30)
    assert (two.inbox.messages, wire.connections, one.inbox.lost) == (sent, 2, [])


async def test_snapshot_crosses_a_thin_link_once(pair, tmp_path: Path):
    one, two, wire = pair
    (source := tmp_path / "copy").write_bytes(random.Random(1).randbytes(SIZE))
    meta = SnapshotMeta(Index(7), Term(4), Membership.of([1, 2]))
    await one.transport.send_snapshot(TWO, Term(5), meta, source)
    assert two.inbox.snapshots[0][1].read_bytes() == source.read_bytes()
    assert wire.connections == 3


async def test_call_that_timed_out_still_arrives(pair):
    """Front ends forward their writes by calls."""
    one, two, _ = pair
    arrived = []

    async def take(payload: bytes, _peer) -> bytes:
        arrived.append(len(payload))
        return b""

    two.transport.handle("take", take)
    with pytest.raises(TimeoutError):
        await one.transport.call(TWO, "take", bytes(SIZE), 2)
    assert await async_wait_until(lambda: arrived, 30) == [SIZE]


async def test_slow_transfer_explains_silence_only_while_its_connection_is_open(pair):
    one, two, _ = pair
    one.transport.send([append(1, size=10 * SIZE)])
    await async_wait_until(lambda: one.transport.status()[TWO].fault is LinkFault.SLOW, 30)
    assert two.transport.link_times.patience_with(ONE) >= 12
    await two.stop()
    await async_wait_until(lambda: not one.transport.link_times.members(), 30)
    assert one.transport.link_times.patience() == 0


async def test_empty_appends_do_not_fill_the_queue_of_a_thin_link(pair):
    one, _, _ = pair
    one.transport.send([append(1, size=32 << 20)])
    for _ in range(2_000):
        assert one.transport.send([append(2, count=0)]) == []


async def test_link_that_loses_large_packets_is_named_until_it_passes_them(pair):
    one, _, wire = pair
    wire.stuck_above = 1_400
    one.transport.send([append(1, size=4_000)])

    def fault() -> LinkFault | None:
        return one.transport.status()[TWO].fault

    assert await async_wait_until(fault, 30) is LinkFault.LOSES_LARGE_PACKETS
    wire.stuck_above = 1_500
    await async_wait_until(lambda: fault() is None, 30)


async def test_partition_is_not_taken_for_a_fault_of_large_packets(pair):
    one, _, wire = pair
    wire.hold()
    for _ in range(80):
        await asyncio.sleep(0.1)
        assert one.transport.status()[TWO].fault is None


async def test_pause_of_the_process_is_not_taken_for_a_slow_link():
    connection, data = FrameConnection(), frame(FrameKind.PING, bytes(1 << 20))
    connection.limit_body(len(data))
    connection.data_received(data[:1_000])
    await asyncio.sleep(0.3)
    connection.data_received(data[1_000:100_000])
    assert connection.transfer_seconds == pytest.approx(0, abs=1e-6)
