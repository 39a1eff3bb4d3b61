"""Calls that require a leader fail at once without one; others wait."""

from collections.abc import AsyncIterator, Mapping
from typing import Any, cast

import pytest

from kvshim.base.errors import ClusterHasNoLeader, NotSupportedForLearner
from kvshim.base.rpc import Bidi, ServerStream, Unary
from kvshim.logs import Logger
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.interceptors import intercept
from tests.support.fake_log import OTHER, Log


class Asking:
    peer = "test"

    def __init__(self, metadata: Mapping[str, str]) -> None:
        self.metadata = metadata


STRICT, PATIENT = Asking({"hasleader": "true"}), Asking({})


async def unary(_request: object, _call: object) -> bytes:
    return b"answer"


async def stream(_request: object, _call: object) -> AsyncIterator[bytes]:
    yield b"answer"


async def bidi(_call: object) -> None:
    pass


async def call_all(log: Log, call: Asking) -> list[type[BaseException] | None]:
    """The outcome of a call of each kind."""
    methods: list[Any] = intercept(
        [
            Unary("/a/Unary", rpc_pb2.RangeRequest, unary),
            ServerStream("/a/Stream", rpc_pb2.RangeRequest, stream),
            Bidi("/a/Bidi", rpc_pb2.WatchRequest, bidi),
        ],
        log.leadership,
        cast("Logger", None),
        5.0,
        lambda: False,
    )
    one, many, both = methods
    request, results = rpc_pb2.RangeRequest(), []

    async def drain() -> None:
        assert [reply async for reply in many.handler(request, call)] == [b"answer"]

    for attempt in (one.ask(request, call), drain(), both.handler(call)):
        try:
            await attempt
            results.append(None)
        except ClusterHasNoLeader as error:
            results.append(type(error))
    return results


@pytest.mark.parametrize(
    ("leader", "call", "outcome"),
    [(0, STRICT, ClusterHasNoLeader), (0, PATIENT, None), (OTHER, STRICT, None)],
)
async def test_calls_fail_without_leader_only_if_they_require_one(leader, call, outcome):
    log = Log()
    if leader:
        log.lead(leader)
    assert await call_all(log, call) == [outcome] * 3


async def test_learner_without_leader_answers_as_a_learner():
    """clientv3 then tries its next endpoint, also for a write."""
    put = Unary("/a/Put", rpc_pb2.PutRequest, unary)
    [guarded] = intercept([put], Log().leadership, cast("Logger", None), 5.0, lambda: True)
    with pytest.raises(NotSupportedForLearner):
        await cast("Any", guarded).ask(rpc_pb2.PutRequest(), STRICT)
