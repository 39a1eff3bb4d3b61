"""Snapshots to voters do not wait for those to other members."""

import asyncio
import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

from raft.core.ready import SnapshotOrder
from raft.interface import Index, MemberId, Term
from raft.snapshots import SnapshotSender
from tests.support.waiting import async_wait_until

VOTER, LEARNER, SECOND_LEARNER = MemberId(2), MemberId(4), MemberId(5)


async def test_snapshot_for_a_voter_does_not_wait_for_a_learner(tmp_path: Path) -> None:
    begun: list[MemberId] = []

    async def send_snapshot(to: MemberId, *_: object) -> None:
        begun.append(to)
        await asyncio.sleep(60)

    machine = SimpleNamespace(
        applied_index=lambda: 5, copy=lambda _: SimpleNamespace(index=Index(5))
    )
    user = SimpleNamespace(
        snapshot_is_due=lambda _: True,
        is_voter=lambda member: member == VOTER,
        snapshot_sent=lambda *_: None,
    )
    carrier = SimpleNamespace(send_snapshot=send_snapshot)
    sender = SnapshotSender(cast(Any, machine), cast(Any, carrier), cast(Any, user), tmp_path)
    for to in (LEARNER, SECOND_LEARNER, VOTER):
        sender.send(SnapshotOrder(to, Term(1), Index(5)))
        await asyncio.sleep(0.1)
    assert begun == [LEARNER, VOTER]
    await sender.stop()


async def test_snapshot_order_ends_when_no_thread_can_start(tmp_path: Path) -> None:
    reasons: list[str] = []
    machine: Any = SimpleNamespace(applied_index=lambda: 5)
    user: Any = SimpleNamespace(
        snapshot_is_due=lambda _: True,
        is_voter=lambda _: True,
        snapshot_sent=lambda _order, _index, reason: reasons.append(reason),
    )
    sender = SnapshotSender(machine, cast(Any, None), user, tmp_path)
    refusal = RuntimeError("can't start new thread")
    with patch("threading.Thread.start", side_effect=refusal):
        sender.send(SnapshotOrder(VOTER, Term(1), Index(5)))
        assert await async_wait_until(lambda: reasons) == [str(refusal)]


async def test_ended_order_does_not_delete_the_copy_of_the_next(tmp_path: Path) -> None:
    """Two orders for one member use the same file, and a thread may be slow to delete it."""
    reasons: list[str] = []
    to_thread = asyncio.to_thread
    delays: list[float] = []

    async def delayed(*call: Any, **options: Any) -> Any:
        await asyncio.sleep(delays.pop() if delays else 0)
        return await to_thread(*call, **options)

    def copy(path: Path) -> SimpleNamespace:
        path.touch()
        return SimpleNamespace(index=Index(5))

    async def send_snapshot(_to: MemberId, term: Term, _snapshot: object, path: Path) -> None:
        if term == 1:
            delays.append(0.1)
        else:
            await async_wait_until(lambda: reasons)
            await to_thread(path.read_bytes)

    machine: Any = SimpleNamespace(applied_index=lambda: 5, copy=copy)
    carrier: Any = SimpleNamespace(send_snapshot=send_snapshot)
    user: Any = SimpleNamespace(
        snapshot_is_due=lambda _: True,
        is_voter=lambda _: True,
        snapshot_sent=lambda _order, _index, reason: reasons.append(reason),
    )
    sender = SnapshotSender(machine, carrier, user, tmp_path)
    with patch("asyncio.to_thread", delayed):
        sender.send(SnapshotOrder(VOTER, Term(1), Index(5)))
        sender.send(SnapshotOrder(VOTER, Term(2), Index(5)))
        await async_wait_until(lambda: len(reasons) == 2)
    assert reasons == ["", ""]
    assert await to_thread(os.listdir, tmp_path) == []
