"""Which copy a repair takes, and how long it waits for it."""

import asyncio
from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.base.errors import StorageError
from kvshim.cluster.integrity import copy_sources, resync
from kvshim.cluster.integrity.store_sharing import OtherHistory
from raft.transport import PeerTransport, Traffic
from raft.types import Membership


@pytest.mark.parametrize("arrives", [True, False])
async def test_repair_times_out_only_without_a_transfer(monkeypatch, arrives: bool):
    monkeypatch.setattr(resync, "ATTEMPT_SECONDS_MAX", 1.5)
    monkeypatch.setattr(resync, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(resync, "ASK_AGAIN_SECONDS", 0.01)
    traffic = Traffic()
    traffic.snapshots_in.under_way = int(arrives)
    context = Mock(registry=Mock(is_sole_voter=False), leadership=Mock(leads=False))
    peers = Mock(calls=AsyncMock(), transport=Mock(traffic=lambda: {2: traffic}))
    peers.transport.is_receiving_snapshot = lambda: PeerTransport.is_receiving_snapshot(
        peers.transport
    )
    log = Mock(adopt_store=lambda _: asyncio.sleep(2 if arrives else 60))
    log.status().membership.ballots = ()
    repair = resync.Resync(context, peers, Mock(), log, Mock())
    with nullcontext() if arrives else pytest.raises(resync.RepairError):
        await repair.run("asked")
    assert repair.resyncs_total == int(arrives)
    assert peers.calls.ask_leader.await_count == 1 or not arrives


@pytest.mark.parametrize(
    ("applied", "uses_backups"),
    [(ConnectionResetError(), True), (11, False), (OtherHistory("a fork"), False)],
)
async def test_backups_are_not_used_if_a_standby_disputes_the_log(
    tmp_path, monkeypatch, applied: object, uses_backups: bool
):
    monkeypatch.setattr(copy_sources, "compare_logs", AsyncMock(side_effect=[applied]))
    context = Mock(data_dir=tmp_path, registry=Mock(holders=[Mock(id=2)]))
    log = Mock(read_index=AsyncMock(return_value=10))
    rebuild = AsyncMock(side_effect=StorageError("no backups"))
    sources = copy_sources.CopySources(context, Mock(reached=lambda: {2}), Mock(), log, rebuild)
    with pytest.raises(StorageError):
        await sources.replace_store()
    assert rebuild.called is uses_backups


@pytest.mark.parametrize("ballots", [(), (7,)], ids=["no leader", "no partner"])
async def test_backups_stand_in_for_the_leader_if_allowed_and_not_tried_just_now(
    tmp_path, monkeypatch, ballots
):
    monkeypatch.setattr(resync, "LEADER_SECONDS_MAX", None if ballots else 0)
    monkeypatch.setattr(copy_sources, "replay_log", Mock())
    context = Mock(data_dir=tmp_path, leadership=Mock(leads=False, has_leader=False))
    context.registry.is_sole_voter = False
    rebuild = AsyncMock(side_effect=[None, StorageError("the share is away")])
    sources = copy_sources.CopySources(context, Mock(), Mock(), AsyncMock(), rebuild)
    log = Mock()
    log.status().membership = Membership.of((1, 2), (), ballots)
    repair = resync.Resync(context, Mock(reached=set), Mock(), log, sources)
    with pytest.raises(resync.RepairError):
        await repair.run("it differs")
    await repair.run("a bad page", or_backups=True)
    for _ in range(2):
        with pytest.raises(resync.RepairError, match="away"):
            await repair.run("a bad page", or_backups=True)
    assert (repair.resyncs_total, rebuild.await_count) == (1, 2)
