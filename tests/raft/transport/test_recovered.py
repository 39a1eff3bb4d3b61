"""A member that was recovered into a new cluster reports that to the members of the old one."""

from pathlib import Path

import pytest

from raft.pb import peer_pb2 as pb
from raft.types import MemberId
from tests.raft.transport.members import CLUSTER, Host, answering, host, hosts
from tests.support.messages import wording

ONE, TWO = MemberId(1), MemberId(2)
NEW = CLUSTER + 1


def into(one: Host) -> int:
    return one.transport.status()[TWO].recovered_into


async def test_a_member_left_out_of_a_recovery_learns_the_new_cluster(tmp_path: Path):
    two = await host(2, tmp_path, cluster=NEW, is_removed=lambda number: number == ONE)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.failures[0] == (
            wording(
                "peer.recovered_from",
                sentence=wording("peer.other_cluster", theirs="c2", ours="c1"),
            )
        )
        assert (into(one), one.notes.removals) == (NEW, [])
        await two.notes.until(lambda: two.notes.refusals)
        assert two.notes.refusals[0] == wording("peer.other_cluster", theirs="c1", ours="c2")


async def test_another_clusters_refusal_is_not_taken_for_a_recovery(tmp_path: Path):
    """Such as a member that lost its disk and formed a new cluster: this one may hold the data."""
    two = await host(2, tmp_path, cluster=NEW)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert one.notes.failures[0] == wording("peer.other_cluster", theirs="c2", ours="c1")
        assert into(one) == 0


async def test_a_recovery_needs_the_members_certificate(tmp_path: Path):
    two = await host(
        2,
        tmp_path,
        cluster=NEW,
        is_removed=lambda number: number == ONE,
        authorize=lambda *_: "not that member's",
    )
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: one.notes.failures)
        assert into(one) == 0


@pytest.mark.parametrize("lie", [{"member_id": 3}, {"cluster_id": 0}, {"removed": False}], ids=str)
async def test_a_recovery_reported_by_another_member_is_ignored(
    tmp_path: Path, lie: dict[str, int]
):
    answer = pb.HelloAnswer(refusal="go", removed=True, version=1, cluster_id=NEW, member_id=2)
    for field, value in lie.items():
        setattr(answer, field, value)
    async with hosts(await host(1, tmp_path)) as (one,), answering(answer) as url:
        one.transport.set_peers({TWO: [url]})
        await one.notes.until(lambda: one.notes.failures)
        assert into(one) == 0


async def test_recovered_into_is_reset_when_the_member_is_back(tmp_path: Path):
    """Its data was restored from the backup that the recovery keeps."""
    two = await host(2, tmp_path, cluster=NEW, is_removed=lambda number: number == ONE)
    async with hosts(await host(1, tmp_path), two) as (one, _):
        one.transport.set_peers({TWO: [two.url]})
        await one.notes.until(lambda: into(one))
        await two.stop()
        async with hosts(await host(2, tmp_path, port=two.port)):
            await one.transport.connected(TWO)
            assert into(one) == 0
