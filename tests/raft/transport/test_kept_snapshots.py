"""A large snapshot continues after its receiver has restarted."""

import random
from pathlib import Path
from types import SimpleNamespace

import pytest

from raft.core.ready import SnapshotOrder
from raft.snapshot_names import INCOMING
from raft.snapshots import SnapshotSender
from raft.types import Index, MemberId, Membership, SnapshotCancelled, SnapshotMeta, Term
from tests.raft.transport.members import host, hosts
from tests.support.waiting import async_wait_until

ONE, TWO = MemberId(1), MemberId(2)
META = SnapshotMeta(Index(77), Term(4), Membership.of([1, 2]))
DATA = random.Random(0).randbytes(1 << 20)
OPTIONS = {"snapshot_resumable_bytes": 1000, "retry_seconds_max": 0.01}


def copy(path: Path) -> SnapshotMeta:
    path.write_bytes(DATA)
    return META


@pytest.fixture
async def interrupted(tmp_path: Path):
    """A leader whose receiver was stopped while it checked the snapshot."""
    results, checks = [], []

    async def check(*_: object) -> None:
        checks.append(True)
        raise SnapshotCancelled("stopping")

    user = SimpleNamespace(
        snapshot_is_due=lambda _: True,
        snapshot_may_resume=lambda _: True,
        is_voter=lambda _: True,
        snapshot_sent=lambda _order, _index, reason: results.append(reason),
    )
    machine = SimpleNamespace(applied_index=lambda: META.index, copy=copy)
    async with hosts(await host(1, tmp_path, **OPTIONS)) as (one,):
        sender = SnapshotSender(machine, one.transport, user, one.directory)
        async with hosts(await host(2, tmp_path, **OPTIONS)) as (two,):
            two.inbox.snapshot_received = check
            one.transport.set_peers({TWO: [two.url]})
            sender.send(SnapshotOrder(TWO, Term(5), META.index))
            await async_wait_until(lambda: checks, 60)
        await async_wait_until(lambda: one.transport.traffic()[TWO].snapshots_out.failed, 60)
        (kept,) = two.directory.iterdir()
        assert INCOMING.fullmatch(kept.name)
        yield SimpleNamespace(one=one, sender=sender, user=user, results=results, kept=kept)
        await sender.stop()


@pytest.mark.tiny_limits
@pytest.mark.parametrize(
    ("left", "share_sent"),
    [(None, 0), (DATA[: len(DATA) // 2], 0.5), (DATA[:-100] + bytes(100), 1)],
    ids=["whole", "half", "damaged"],
)
async def test_restarted_receiver_gets_only_what_it_lacks(interrupted, tmp_path, left, share_sent):
    if left is not None:
        interrupted.kept.write_bytes(left)
    async with hosts(await host(2, tmp_path, **OPTIONS)) as (two,):
        interrupted.one.transport.set_peers({TWO: [two.url]})
        assert await async_wait_until(lambda: interrupted.results, 60) == [""]
        [(_, path)] = two.inbox.snapshots
        assert path.read_bytes() == DATA
        assert list(two.directory.iterdir()) == [path]
        received = two.transport.traffic()[ONE].received_bytes
        assert received / len(DATA) == pytest.approx(share_sent, abs=0.1)


async def test_kept_snapshot_that_nobody_offers_is_deleted(interrupted, tmp_path):
    await interrupted.sender.stop()
    async with hosts(await host(2, tmp_path, snapshot_restart_seconds=0)):
        await async_wait_until(lambda: not interrupted.kept.exists(), 60)


async def test_kept_snapshot_gives_way_to_another(interrupted, tmp_path):
    await interrupted.sender.stop()
    (other := tmp_path / "other").write_bytes(DATA[::-1])
    async with hosts(await host(2, tmp_path, **OPTIONS)) as (two,):
        interrupted.one.transport.set_peers({TWO: [two.url]})
        await interrupted.one.transport.send_snapshot(TWO, Term(5), META, other)
        assert [path.read_bytes() for path in two.directory.iterdir()] == [DATA[::-1]]


@pytest.mark.parametrize("event", ["another order", "new term", "removal"])
async def test_sender_stops_waiting_for_a_restart(interrupted, event):
    assert not interrupted.results
    if event == "another order":
        interrupted.sender.send(SnapshotOrder(MemberId(3), Term(5), META.index))
    elif event == "new term":
        interrupted.user.snapshot_may_resume = lambda _: False
    else:
        interrupted.one.transport.set_peers({})
    assert all(await async_wait_until(lambda: interrupted.results, 30))
