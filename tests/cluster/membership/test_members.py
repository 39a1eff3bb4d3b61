"""The checks before a change of members is proposed, and what a learner serves."""

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any, cast

import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest  # type: ignore[import-untyped]

from kvshim.base.errors import (
    LearnerNotReady,
    MemberNotFound,
    NotEnoughStarted,
    NotSupportedForLearner,
    PeerURLExists,
    RequestTimedOut,
    TooManyLearners,
    Unhealthy,
)
from kvshim.base.requests import Range, range_of
from kvshim.base.rpc import Bidi, ServerStream, Unary
from kvshim.cluster.membership import members as members_module
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.reconfiguration import PeerConnections
from kvshim.logs import Logger
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.serving.api.interceptors import intercept
from tests.cluster.membership.support import Cluster, url
from tests.support.fake_log import Log


@pytest.fixture(autouse=True)
def hasty(monkeypatch):
    monkeypatch.setattr(members_module, "CHANGE_SECONDS_MAX", 0.1)
    monkeypatch.setattr(members_module, "PROMOTE_SECONDS_MAX", 0.1)
    monkeypatch.setattr(members_module, "RETRY_SECONDS", 0.01)
    monkeypatch.setattr(members_module, "NAMED_SECONDS_MAX", 0.1)


@pytest.mark.virtual_time
async def test_member_list_waits_for_this_members_name(monkeypatch):
    monkeypatch.setattr(members_module, "NAMED_SECONDS_MAX", 5.0)
    registry = Cluster(unstarted=[1, 2]).registry
    asked = asyncio.create_task(registry.named())
    await asyncio.sleep(0)
    registry.replace(
        [Member(id=1, peer_urls=[url(1)]), Member(id=2, name="n2", peer_urls=[url(2)])]
    )
    await asyncio.sleep(0)
    assert not asked.done()
    registry.replace([Member(id=1, name="n1", peer_urls=[url(1)])])
    await asyncio.wait_for(asked, 1)


@pytest.mark.parametrize("cluster", [{"started": [1]}, {"started": [2]}, {"unstarted": [1]}])
@pytest.mark.virtual_time
async def test_member_list_does_not_wait_for_ever(cluster):
    """The name is known, or this is no member, or there is no leader to publish it."""
    await asyncio.wait_for(Cluster(**cluster).registry.named(), 1)


async def test_member_change_waits_for_the_previous_one():
    cluster = Cluster(started=[1])
    cluster.busy = 3
    member, members = await cluster.registry.add([url(2)], learner=True)
    assert [m.id for m in members if m.learner] == [member.id]
    assert list(members) == list(cluster.registry.members)


async def test_member_change_that_the_log_refuses_ends_with_etcds_error():
    cluster = Cluster(started=[1], learners=[2])
    cluster.busy = 10_000
    with pytest.raises(LearnerNotReady):
        await cluster.registry.promote(2)
    with pytest.raises(RequestTimedOut):
        await cluster.registry.remove(2)
    assert len(cluster.registry.members) == 2


async def test_a_cluster_of_one_may_grow_and_then_waits_until_the_new_member_started():
    cluster = Cluster(started=[1])
    await cluster.registry.add([url(2)], learner=False)
    with pytest.raises(NotEnoughStarted):
        await cluster.registry.add([url(3)], learner=False)
    with pytest.raises(Unhealthy):
        await cluster.registry.add([url(4)], learner=True)


async def test_member_change_is_not_checked_without_strict_reconfig_check():
    cluster = Cluster(started=[1], unstarted=[2, 3], strict=False)
    await cluster.registry.add([url(4)], learner=False)
    await cluster.registry.remove_node(2)
    assert 3 not in [m.id for m in await cluster.registry.remove(3)]
    with pytest.raises(MemberNotFound):
        await cluster.registry.remove(9)


async def test_member_change_is_checked_for_the_majority_first():
    """As in etcd, the check of the cluster's health comes first."""
    cluster = Cluster(started=[1, 2, 3])
    cluster.registry.connections = lambda: PeerConnections(1, 100.0, {2: 0.0})
    with pytest.raises(Unhealthy):
        await cluster.registry.add([url(2)], learner=False)
    with pytest.raises(MemberNotFound):  # an unknown member is not connected, so it may be removed
        await cluster.registry.remove(9)


@pytest.mark.parametrize(
    ("started", "unstarted", "leaving", "allowed"),
    [
        ([1], [], 1, False),
        ([1, 2], [], 2, True),
        ([1, 2], [3], 2, False),
        ([1, 2], [3], 3, True),
        ([1], [2, 3], 3, False),
    ],
)
async def test_removal_leaves_a_quorum_of_started_members(started, unstarted, leaving, allowed):
    cluster = Cluster(started, unstarted)
    if allowed:
        assert leaving not in [m.id for m in await cluster.registry.remove(leaving)]
    else:
        with pytest.raises(NotEnoughStarted):
            await cluster.registry.remove(leaving)


async def test_a_promotion_leaves_a_quorum_of_started_members():
    with pytest.raises(NotEnoughStarted):
        await Cluster([1], [2, 3], learners=[4]).registry.promote(4)
    members = await Cluster([1], [2, 3], learners=[4], strict=False).registry.promote(4)
    assert not any(member.learner for member in members)


async def test_learners_are_limited_but_for_those_that_the_cluster_manages():
    cluster = Cluster(started=[1], learners=[2])
    with pytest.raises(TooManyLearners):
        await cluster.registry.add([url(3)], learner=True)
    await cluster.registry.add([url(3)], learner=True, managed=True)


async def test_an_address_belongs_to_one_member():
    cluster = Cluster(started=[1, 2])
    for attempt in (
        cluster.registry.add([url(2)], learner=True),
        cluster.registry.update(1, [url(2)]),
    ):
        with pytest.raises(PeerURLExists):
            await attempt
    members = await cluster.registry.update(1, [url(9)])
    assert list(members[0].peer_urls) == [url(9)]


async def test_member_listeners_are_called_after_each_change():
    cluster, heard = Cluster(started=[1]), []
    cluster.registry.listeners.append(lambda members: heard.append([m.learner for m in members]))
    member, _ = await cluster.registry.add([url(2)], learner=True)
    await cluster.registry.promote(member.id)
    assert sorted(heard[0]) == [False, True]
    assert heard[1] == [False, False]


async def test_only_a_voter_without_other_voters_is_the_sole_voter():
    alone = Cluster(started=[1], learners=[2])
    assert alone.registry.is_sole_voter
    standby = MemberRegistry(2, alone.registry.members, alone.proposer)
    assert not standby.is_sole_voter
    assert not Cluster(started=[1, 2]).registry.is_sole_voter


async def _one(_request: object, _call: object) -> bytes:
    return b"answer"


async def _many(_request: object, _call: object) -> AsyncIterator[bytes]:
    yield b"answer"


async def _both(_call: object) -> None:
    pass


async def _served(method, request):
    log = Log()
    log.lead(2)
    (guarded,) = intercept([method], log.leadership, cast("Logger", None), 5.0, lambda: True)
    handler = cast("Any", guarded.handler)
    call = SimpleNamespace(metadata={}, peer="test")
    try:
        if isinstance(method, ServerStream):
            assert [reply async for reply in handler(request, call)]
        else:
            await (handler(call) if isinstance(method, Bidi) else handler(request, call))
    except NotSupportedForLearner:
        return False
    return True


RANGE, SERIALIZABLE = Range(), range_of(rpc_pb2.RangeRequest(serializable=True))
HEALTH, SNAPSHOT = HealthCheckRequest(), rpc_pb2.SnapshotRequest


@pytest.mark.parametrize(
    ("method", "request_", "served"),
    [
        (Unary("/etcdserverpb.KV/Range", rpc_pb2.RangeRequest, _one), RANGE, False),
        (Unary("/etcdserverpb.KV/Range", rpc_pb2.RangeRequest, _one), SERIALIZABLE, True),
        (Unary("/x/Status", rpc_pb2.StatusRequest, _one), rpc_pb2.StatusRequest(), True),
        (Unary("/x/List", rpc_pb2.MemberListRequest, _one), rpc_pb2.MemberListRequest(), False),
        (Bidi("/etcdserverpb.Watch/Watch", rpc_pb2.WatchRequest, _both), None, False),
        (ServerStream("/x/RangeStream", rpc_pb2.RangeRequest, _many), SERIALIZABLE, False),
        (Unary("/grpc.health.v1.Health/Check", HealthCheckRequest, _one), HEALTH, False),
        (ServerStream("/grpc.health.v1.Health/Watch", HealthCheckRequest, _many), HEALTH, False),
        (ServerStream("/etcdserverpb.Maintenance/Snapshot", SNAPSHOT, _many), SNAPSHOT(), True),
    ],
)
async def test_a_learner_serves_what_etcds_does(method, request_, served):
    assert await _served(method, request_) is served
