"""Interceptors that check for a leader if the client requires one, and log slow calls."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from time import perf_counter
from typing import Final

from google.protobuf.message import Message

from kvshim.base.errors import ClusterHasNoLeader, NotSupportedForLearner
from kvshim.base.requests import Range, Request
from kvshim.base.rpc import (
    Answer,
    AnswerListener,
    AnyRequest,
    Bidi,
    BidiCall,
    Call,
    Method,
    PendingReply,
    Reply,
    Served,
    ServerStream,
    SlicedBody,
    Unary,
)
from kvshim.base.text import go_duration
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.logs import LogEvent, Logger
from kvshim.pb.etcd import rpc_pb2

LEARNER_STREAMS: Final = ("/grpc.reflection.", "/etcdserverpb.Maintenance/Snapshot")
"""The streams that a member without a vote serves, by the beginning of their path.

As in etcd they include neither keys nor health, so that clients which watch either avoid the
member.
"""


def requires_leader(call: Call) -> bool:
    """True when the client prefers an error to waiting without a leader (`WithRequireLeader`)."""
    return call.metadata.get("hasleader") == "true"


def learner_serves(request: AnyRequest) -> bool:
    """True for the requests that a learner serves, as in etcd: serializable reads and Status."""
    if isinstance(request, Range):
        return request.serializable
    return isinstance(request, rpc_pb2.StatusRequest)


def intercept(
    methods: Sequence[Method],
    leadership: Leadership,
    logger: Logger,
    slow_seconds: float,
    refuses: Callable[[], bool],
) -> list[Method]:
    """The same methods with their interceptors.

    With the header `hasleader` a new call or stream fails at once when no leader is known. One that
    is under way continues, since a failover must not end it. A unary call that takes longer than
    `slow_seconds` is logged with its method and size, never with its content. While `refuses`
    returns True, the member serves only what learners serve in etcd.
    """
    rules = _Rules(leadership, logger, slow_seconds, refuses)
    return [_guarded(method, rules) for method in methods]


def _guarded(method: Method, rules: _Rules) -> Method:
    match method:
        case Unary():
            return replace(method, handler=_GuardedUnary(method, rules).serve)
        case ServerStream():
            return replace(method, handler=_GuardedStream(method, rules).serve)
        case Bidi():
            return replace(method, handler=_GuardedBidi(method, rules).serve)


class _Rules:
    """The checks for every call."""

    def __init__(
        self,
        leadership: Leadership,
        logger: Logger,
        slow_seconds: float,
        refuses: Callable[[], bool],
    ) -> None:
        self._leadership = leadership
        self._logger = logger
        self.slow_seconds = slow_seconds
        self._refuses = refuses

    def check_unary(self, request: AnyRequest, call: Call) -> None:
        if self._refuses() and not learner_serves(request):
            raise NotSupportedForLearner
        self._check_leader(call)

    def check_stream(self, path: str, call: Call) -> None:
        if self._refuses() and not path.startswith(LEARNER_STREAMS):
            raise NotSupportedForLearner
        self._check_leader(call)

    def log_slow(self, path: str, size: int, peer: str, took_seconds: float) -> None:
        """Log a call that took longer than `slow_seconds`.

        The line begins with the text and fields of etcd's.
        """
        as_in_etcd = {
            "etcd": "request stats",
            "time spent": go_duration(took_seconds),
            "remote": peer,
            "response type": path,
            "request size": size,
        }
        self._logger.warn(
            LogEvent.SLOW_REQUEST,
            **as_in_etcd,
            method=path,
            took_seconds=round(took_seconds, 3),
            request_bytes=size,
        )

    def _check_leader(self, call: Call) -> None:
        if not self._leadership.has_leader and requires_leader(call):
            raise ClusterHasNoLeader


class _GuardedUnary:
    def __init__(self, method: Unary, rules: _Rules) -> None:
        self._path = method.path
        self._handler = method.handler
        self._rules = rules

    def serve(self, request: AnyRequest, call: Call) -> Served:
        self._rules.check_unary(request, call)
        served = self._handler(request, call)
        if isinstance(served, PendingReply):
            served.then(_TimedCall(self, _size_of(request), call, perf_counter()))
            return served
        if isinstance(served, (bytes, Message, SlicedBody)):
            return served
        return self._timed(served, _size_of(request), call, perf_counter())

    async def _timed(self, work: Awaitable[Reply], size: int, call: Call, began: float) -> Reply:
        reply = await work
        self.log_if_slow(size, call, began)
        return reply

    def log_if_slow(self, size: int, call: Call, began: float) -> None:
        took_seconds = perf_counter() - began
        if took_seconds > self._rules.slow_seconds:
            self._rules.log_slow(self._path, size, call.peer, took_seconds)


class _TimedCall(AnswerListener):
    """A call that is answered later, and then logged if it was slow."""

    __slots__ = ("_began", "_call", "_method", "_size")

    def __init__(self, method: _GuardedUnary, size: int, call: Call, began: float) -> None:
        self._method = method
        self._size = size
        self._call = call
        self._began = began

    def on_answer(self, _answer: Answer) -> None:
        self._method.log_if_slow(self._size, self._call, self._began)


def _size_of(request: AnyRequest) -> int:
    """Bytes of the request's encoding."""
    return len(request.data) if isinstance(request, Request) else request.ByteSize()


class _GuardedStream:
    def __init__(self, method: ServerStream, rules: _Rules) -> None:
        self._path = method.path
        self._handler = method.handler
        self._rules = rules

    def serve(self, request: AnyRequest, call: Call) -> AsyncIterator[Message | bytes]:
        self._rules.check_stream(self._path, call)
        return self._handler(request, call)


class _GuardedBidi:
    def __init__(self, method: Bidi, rules: _Rules) -> None:
        self._path = method.path
        self._handler = method.handler
        self._rules = rules

    async def serve(self, call: BidiCall) -> None:
        self._rules.check_stream(self._path, call)
        await self._handler(call)
