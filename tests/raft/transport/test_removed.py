"""A removed member learns of its removal, and only from a member of its own cluster."""

from contextlib import suppress
from pathlib import Path

import pytest

from raft.pb import peer_pb2 as pb
from raft.transport import CallRefused
from raft.types import MemberId
from tests.raft.transport.members import CLUSTER, answering, echo, host, hosts
from tests.support.messages import pattern, wording

ONE, TWO = MemberId(1), MemberId(2)


def removed(number: int) -> bool:
    return number == ONE


async def test_a_removed_member_learns_of_its_removal_when_it_dials(tmp_path: Path):
    two = await host(2, tmp_path, is_removed=removed)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.removals)
        assert set(one.notes.removals) == {TWO}
        await two.notes.until(lambda: two.notes.refusals)
        assert wording("peer.member_removed", member_id=1) in two.notes.refusals


async def test_a_removed_dataless_member_learns_of_its_removal_by_a_call(tmp_path: Path):
    two = await host(2, tmp_path, is_removed=removed)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_known({TWO: [two.url]})
        with pytest.raises(CallRefused, match=pattern(wording("peer.member_removed"))):
            await one.transport.call(TWO, "anything", b"", 5)
        assert one.notes.removals == [TWO]


async def test_a_connected_spare_is_disconnected_when_removed(tmp_path: Path):
    gone: set[int] = set()
    two = await host(2, tmp_path, is_removed=gone.__contains__)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_known({TWO: [two.url]})
        two.transport.set_known({ONE: [one.url]})
        two.transport.handle("echo", echo)
        await one.transport.call(TWO, "echo", b"", 5)
        gone.add(ONE)
        two.transport.set_known({})
        while not one.notes.removals:  # first on the connection that is about to end
            with suppress(OSError, CallRefused):
                await one.transport.call(TWO, "echo", b"", 5)


async def test_traffic_counters_of_a_departed_front_end_are_dropped(tmp_path: Path):
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as (one, two):
        one.transport.set_known({TWO: [two.url]})
        two.transport.set_known({ONE: [one.url]})
        two.transport.handle("echo", echo)
        await one.transport.call(TWO, "echo", b"", 5)
        assert (set(one.transport.traffic()), set(two.transport.traffic())) == ({TWO}, {ONE})

        one.transport.set_known({})
        two.transport.set_known({})

        assert one.transport.traffic() == two.transport.traffic() == {}


@pytest.mark.parametrize(
    "lie",
    [{"cluster_id": CLUSTER + 1}, {"cluster_id": 0}, {"member_id": 3}, {"removed": False}],
    ids=str,
)
async def test_a_removal_reported_by_another_member_is_ignored(tmp_path: Path, lie: dict[str, int]):
    """A stranger who listens at a member's old address cannot end this member."""
    answer = pb.HelloAnswer(refusal="go", removed=True, version=1, cluster_id=CLUSTER, member_id=2)
    for field, value in lie.items():
        setattr(answer, field, value)
    async with hosts(await host(1, tmp_path)) as (one,), answering(answer) as url:
        one.transport.set_peers({TWO: [url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.removals == []


async def test_a_removal_reported_by_a_removed_member_is_ignored(tmp_path: Path):
    answer = pb.HelloAnswer(refusal="go", removed=True, version=1, cluster_id=CLUSTER, member_id=1)
    two = await host(2, tmp_path, is_removed=removed)
    async with hosts(two), answering(answer) as url:
        with pytest.raises(CallRefused):
            await two.transport.call(url, "anything", b"", 5)
        assert two.notes.removals == []
