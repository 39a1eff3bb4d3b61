"""Two processes of one member, on copies of one directory: the others talk with one of them."""

import asyncio
from pathlib import Path

import pytest

from raft.pb import peer_pb2 as pb
from raft.transport import Identity
from raft.transport.frames import FrameKind, frame
from raft.transport.options import NEWEST_VERSION
from raft.types import MemberId
from tests.raft.transport.members import CLUSTER, Wire, answering, host, hosts
from tests.support.messages import says, wording

ONE, TWO = MemberId(1), MemberId(2)


async def test_the_second_run_of_a_member_is_refused_and_the_first_continues(tmp_path: Path):
    one, first = await host(1, tmp_path), await host(2, tmp_path)
    async with hosts(one, first, await host(2, tmp_path / "copy")) as (_, _, second):
        first.transport.set_peers({ONE: [one.url]})
        await first.transport.connected(ONE)
        second.transport.set_peers({ONE: [one.url]})

        await second.notes.until(lambda: second.notes.told_twice)
        assert says(
            second.notes.told_twice[0],
            wording("peer.duplicate_member", name="member 2", address="127.0.0.1"),
        )
        assert one.notes.twice == [TWO]
        assert first.notes.ends == first.notes.told_twice == []
        assert not second.transport.status()[ONE].connected


async def test_a_new_run_is_accepted_once_the_old_one_has_disconnected(tmp_path: Path):
    one, first = await host(1, tmp_path, idle_seconds=100.0), await host(2, tmp_path)
    async with hosts(one, first, await host(2, tmp_path)) as (_, _, second):
        first.transport.set_peers({ONE: [one.url]})
        await first.transport.connected(ONE)
        await first.stop()
        second.transport.set_peers({ONE: [one.url]})
        async with asyncio.timeout(10):
            await second.transport.connected(ONE)
        assert one.notes.twice == []


async def test_a_new_run_replaces_one_that_fell_silent(tmp_path: Path):
    """As when a machine loses its power: its connections are not closed."""
    one, first = await host(1, tmp_path, idle_seconds=2.0), await host(2, tmp_path)
    async with (
        hosts(one, first, await host(2, tmp_path / "again")) as (_, _, second),
        Wire(one.port) as wire,
    ):
        first.transport.set_peers({ONE: [wire.url]})
        await first.transport.connected(ONE)
        wire.hold()
        second.transport.set_peers({ONE: [one.url]})
        await second.transport.connected(ONE)
        assert one.notes.twice == second.notes.told_twice == []


async def test_the_second_run_of_a_member_is_refused_when_dialled(tmp_path: Path):
    """A member sends the log to one run, and hears the same one."""
    one, first = await host(1, tmp_path), await host(2, tmp_path)
    async with hosts(one, first, await host(2, tmp_path / "copy")) as (_, _, second):
        first.transport.set_peers({ONE: [one.url]})
        await first.transport.connected(ONE)
        one.transport.set_peers({TWO: [second.url]})
        await one.notes.until(lambda: one.notes.twice)
        assert not one.transport.status()[TWO].connected
        one.transport.set_peers({TWO: [first.url]})
        await one.transport.connected(TWO)


async def test_connections_without_a_run_id_replace_each_other(tmp_path: Path):
    async with hosts(await host(1, tmp_path)) as (one,):
        hello = pb.Hello(
            newest_version=NEWEST_VERSION, cluster_id=CLUSTER, member_id=2, target_id=1
        )
        hello.purpose = pb.Hello.URGENT
        writers = []
        for _ in range(2):
            reader, writer = await asyncio.open_connection("127.0.0.1", one.port)
            writers.append(writer)
            writer.write(frame(FrameKind.HELLO, hello.SerializeToString()))
            answer = await reader.readexactly(5)
            assert pb.HelloAnswer.FromString(await reader.readexactly(answer[3])).refusal == ""
        assert one.notes.twice == []
        for writer in writers:
            writer.close()


@pytest.mark.parametrize("lie", [{"cluster_id": CLUSTER + 1}, {"member_id": 3}], ids=str)
async def test_a_second_run_reported_by_another_member_is_ignored(
    tmp_path: Path, lie: dict[str, int]
):
    answer = pb.HelloAnswer(refusal="x", runs_twice=True, cluster_id=CLUSTER, member_id=2)
    for field, value in lie.items():
        setattr(answer, field, value)
    async with hosts(await host(1, tmp_path)) as (one,), answering(answer) as url:
        one.transport.set_peers({TWO: [url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.told_twice == []


def test_each_identity_has_its_own_run_id():
    assert Identity(1, 2).run_id != Identity(1, 2).run_id
