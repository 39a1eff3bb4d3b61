"""The rolling hash is equal on equal members, whatever their batches and starting points."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply.rolling_hash import SEGMENT_ENTRIES, SEGMENTS_KEPT
from tests.store.apply.support import Member, put

pytestmark = [pytest.mark.long, pytest.mark.ci]


@pytest.fixture
def two(tmp_path: Path) -> Iterator[tuple[Member, Member]]:
    members = Member(tmp_path / "one"), Member(tmp_path / "two")
    yield members
    for member in members:
        member.close()


def history(index: int) -> Command:
    """A history with every kind of change."""
    match index % 7:
        case 0:
            keys = rpc_pb2.DeleteRangeRequest(key=b"key", range_end=b"kez")
            return Command(id=index, delete_range=keys)
        case 1:
            lease = rpc_pb2.LeaseGrantRequest(ID=index, TTL=100)
            return Command(id=index, lease_grant=lease)
        case 2:
            lease = rpc_pb2.LeaseGrantRequest(ID=index - 1, TTL=5)  # refused, since it exists
            return Command(id=index, lease_grant=lease)
        case _:
            return put(index)


def feed(member: Member, until: int, batch: int) -> None:
    while member.handed < until:
        end = min(until, member.handed + batch)
        member.apply(*(history(index) for index in range(member.handed + 1, end + 1)))
        member.wait_applied()


def test_rolling_hash_ignores_batches_and_restarts(
    two: tuple[Member, Member], tmp_path: Path
) -> None:
    one, other = two
    feed(one, 1000, 500)
    feed(other, 300, 7)
    again = Member(tmp_path / "third")
    again.install(*other.copy_to(again))
    again.wait_applied()
    feed(other, 1000, 13)
    feed(again, 1000, 64)
    known = one.machine.rolling.segments()
    assert list(known) == list(range(1, 1001 // SEGMENT_ENTRIES))
    assert other.machine.rolling.segments() == known
    later = again.machine.rolling.segments()
    again.close()
    assert list(later) == list(range(300 // SEGMENT_ENTRIES + 1, 1001 // SEGMENT_ENTRIES))
    assert later.items() <= known.items()


@pytest.mark.parametrize(
    "other",
    [
        put(100, b"another value"),
        Command(id=100, delete_range=rpc_pb2.DeleteRangeRequest(key=b"key10")),
        Command(id=100, lease_grant=rpc_pb2.LeaseGrantRequest(ID=100, TTL=100)),
        Command(id=100, compaction=rpc_pb2.CompactionRequest(revision=50)),
    ],
    ids=["value", "deletion", "lease", "compaction"],
)
def test_rolling_hash_differs_in_the_diverging_segment(
    two: tuple[Member, Member], other: Command
) -> None:
    one, two_ = two
    feed(one, 99, 50)
    feed(two_, 99, 50)
    one.apply(put(100))
    two_.apply(other)
    feed(one, 400, 50)
    feed(two_, 400, 50)
    ours, theirs = one.machine.rolling.segments(), two_.machine.rolling.segments()
    differing = {number for number in ours if ours[number] != theirs[number]}
    assert min(differing) == 100 // SEGMENT_ENTRIES


def test_rolling_hash_keeps_bounded_segments(two: tuple[Member, Member]) -> None:
    one, _ = two
    last = SEGMENT_ENTRIES * (SEGMENTS_KEPT + 10)
    one.put_through(last)
    one.wait_applied()
    segments = one.machine.rolling.segments()
    assert len(segments) == SEGMENTS_KEPT
    assert max(segments) == last // SEGMENT_ENTRIES - 1
