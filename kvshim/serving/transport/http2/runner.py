"""Runs handlers for the events of streams, one runner a method. Event loop only.

`MethodRunner._run` covers every way in which a call can end: a handler's RequestError, a client
that left, a deadline, a server that stops, a bug. Clients see a status and a short text, never a
traceback.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from typing import Any, Final, assert_never

from google.protobuf.message import Message

from kvshim.base.errors import (
    Code,
    DeadlineExceeded,
    InternalError,
    MalformedMessage,
    RequestError,
    ServerStopped,
    client_error,
)
from kvshim.base.rpc import (
    Answer,
    Bidi,
    Method,
    PendingReply,
    ServerStream,
    SlicedBody,
    Unary,
    reader_of,
    reply_of,
)
from kvshim.limits import LimitHits
from kvshim.metrics.calls import CallMetrics
from kvshim.serving.transport.codec import CLIENT_API_VERSION, decode, encode, kind_of
from kvshim.serving.transport.http2.call import Driver, Http2BidiCall, Http2Call
from kvshim.serving.transport.http2.stream import Stream, StreamState
from kvshim.serving.transport.http2.streaming import (
    WHOLE_BYTES_MAX,
    parts_of,
    send_all,
    send_slices,
)
from kvshim.serving.transport.inflight import InFlight, Tracked
from raft.aio.tracebacks import drop_tracebacks

CLIENT_TIMER_SECONDS: Final = 0.05
"""A reset so shortly before the deadline comes from the client's own timer, which began earlier."""

_OK: Final = Code.OK

type LogFailure = Callable[[str, BaseException], None]
"""Called with the path of a method, and an exception that no handler should have let through."""


@dataclass(slots=True)
class RunnerOptions:
    """Options that all methods of one server share."""

    loop: asyncio.AbstractEventLoop
    message_bytes_max: int
    log_failure: LogFailure
    hits: LimitHits
    inflight: InFlight = field(default_factory=InFlight)
    tasks: set[asyncio.Task[None]] = field(default_factory=set)


class MethodRunner(ABC):
    """Runs the calls of one method; there is a subclass for each kind of method."""

    def __init__(self, method: Method, metrics: CallMetrics, options: RunnerOptions) -> None:
        self._path = method.path
        self._read = reader_of(method)
        self._metrics = metrics.method(kind_of(method), method.path)
        self._options = options
        self.loop = options.loop

    # --- Events of the stream

    def opened(self, driver: Driver, stream: Stream, timeout_seconds: float | None) -> Http2Call:
        """Begin a call; the driver passes its later events to the methods below."""
        call = self._new_call(driver, stream, timeout_seconds)
        self._metrics.call_started(stream.head.metadata.get(CLIENT_API_VERSION))
        if call.deadline is not None:
            call.timer = self.loop.call_at(call.deadline, self._expire, call)
        return call

    @abstractmethod
    def received(self, call: Http2Call, data: bytes) -> None:
        """A request message has come."""

    @abstractmethod
    def half_closed(self, call: Http2Call) -> None:
        """No further message follows."""

    def refused(self, call: Http2Call, error: RequestError) -> None:
        """The rest of the request cannot be read."""
        if not call.is_served:
            self._end(call, error)

    def reset(self, call: Http2Call) -> None:
        """The client is gone."""
        call.is_reset = True
        left = call.deadline_seconds()
        if left is not None and left < CLIENT_TIMER_SECONDS:
            call.is_expired = True
        if call.task is None:
            self._ended(call, _code_of_reset(call))
        else:
            call.cancel()

    def _expire(self, call: Http2Call) -> None:
        call.is_expired = True
        if call.task is None:
            self._end(call, DeadlineExceeded())
        else:
            call.cancel()

    # --- One call

    def _new_call(self, driver: Driver, stream: Stream, timeout_seconds: float | None) -> Http2Call:
        return Http2Call(driver, stream, timeout_seconds, self.loop)

    def _start(self, call: Http2Call, data: bytes) -> None:
        task = self.loop.create_task(self._run(call, data))
        call.task = task
        self._options.tasks.add(task)

    async def _run(self, call: Http2Call, data: bytes) -> None:
        """Serve and count one call, and end it with its status."""
        call.has_begun = True
        error: RequestError | None = None
        with self._track() as task:
            try:
                if call.is_reset or call.is_expired:
                    raise asyncio.CancelledError
                call.driver.admit()
                await self._serve(call, data)
            except RequestError as refusal:
                error = refusal
            except asyncio.CancelledError as cancelled:
                error = self._cancelled(call, task, cancelled)
                drop_tracebacks(cancelled)
            except Exception as failure:
                self._options.log_failure(self._path, failure)
                error = client_error(failure)
            finally:
                self._options.tasks.discard(task)
        self._finish(call, error)

    def _finish(self, call: Http2Call, error: RequestError | None) -> None:
        if error is None:
            self._ended(call, _OK)
        else:
            self._end(call, error)

    def _cancelled(
        self, call: Http2Call, task: asyncio.Task[Any], cancelled: BaseException
    ) -> RequestError:
        if self._options.inflight.was_stopped(task):
            return ServerStopped()
        if call.is_expired:
            return DeadlineExceeded()
        if not call.is_reset and call.stream.state != StreamState.CLOSED:
            # Something cancelled what the handler awaited; unanswered, the client would hang.
            self._options.log_failure(self._path, cancelled)
        return InternalError()

    @abstractmethod
    async def _serve(self, call: Http2Call, data: bytes) -> None:
        """Call the handler and send all its answers, and an OK."""

    def _track(self) -> Tracked:
        return self._options.inflight.stream()

    def _end(self, call: Http2Call, error: RequestError) -> None:
        drop_tracebacks(error)
        if call.is_reset:
            self._ended(call, _code_of_reset(call))
            return
        self._options.hits.call_failed(error, call.peer)
        stream = call.stream
        stream.is_discarding = True
        call.driver.connection.sender.end(stream, error.code, error.message)
        self._ended(call, error.code)

    def _ended(self, call: Http2Call, code: Code) -> None:
        call.is_over = True
        # The task refers to the call, and the cycle would be left to the garbage collector.
        call.task = None
        if call.work is not None:  # the call ended before its task took a step
            if isinstance(call.work, Coroutine):
                call.work.close()
            call.work = None
        if isinstance(call, UnaryCall) and call.pending is not None:
            pending, call.pending = call.pending, None
            pending.cancel()
            self._options.inflight.end(call)
        if call.timer is not None:
            call.timer.cancel()
        self._metrics.call_ended(code, self.loop.time() - call.began)
        driver = call.driver
        driver.forget(call)
        if call.is_reset:
            driver.connection.handler_ended()
        driver.flush_soon()


class OneRequestRunner(MethodRunner):
    """Base of the runners for methods with one request message."""

    def received(self, call: Http2Call, data: bytes) -> None:
        # Clients send one message; further ones are ignored.
        if not call.is_served:
            self._start(call, data)

    def half_closed(self, call: Http2Call) -> None:
        if not (call.is_served or call.is_over):
            self._end(call, MalformedMessage("unexpected EOF"))


class UnaryCall(Http2Call):
    """A call that may wait for a `PendingReply` without a task."""

    __slots__ = ("_runner",)

    def __init__(
        self, runner: UnaryRunner, driver: Driver, stream: Stream, timeout_seconds: float | None
    ) -> None:
        super().__init__(driver, stream, timeout_seconds, runner.loop)
        self._runner = runner

    def on_answer(self, answer: Answer) -> None:
        self._runner.resolved(self, answer)

    def stop(self) -> None:
        """End the call, since the server stops."""
        self._runner.stop(self)


class UnaryRunner(OneRequestRunner):
    def __init__(self, method: Unary, metrics: CallMetrics, options: RunnerOptions) -> None:
        super().__init__(method, metrics, options)
        self._handler = method.handler

    def received(self, call: Http2Call, data: bytes) -> None:
        if call.is_served:
            return
        self._metrics.message_received(len(data))
        error: RequestError | None = None
        try:
            call.driver.admit()
            request = decode(self._read, data, self._options.message_bytes_max)
            served = self._handler(request, call)
            if isinstance(served, PendingReply):
                assert isinstance(call, UnaryCall)
                self._options.inflight.begin(call)
                call.pending = served
                served.then(call)
                return
            if not isinstance(served, (bytes, Message)):
                call.work = served
                self._start(call, b"")
                return
            self._reply(call, encode(served))
        except RequestError as refusal:
            error = refusal
        except Exception as failure:
            self._options.log_failure(self._path, failure)
            error = client_error(failure)
        self._finish(call, error)

    def stop(self, call: Http2Call) -> None:
        """End a call without a task, since the server stops."""
        self._end(call, ServerStopped())

    def resolved(self, call: Http2Call, answer: Answer) -> None:
        """Send the answer of a call without a task."""
        error: RequestError | None = None
        if isinstance(answer, RequestError):
            error = answer
        else:
            try:
                self._reply(call, encode(answer))
            except Exception as failure:
                self._options.log_failure(self._path, failure)
                error = InternalError()
        self._finish(call, error)

    def _new_call(self, driver: Driver, stream: Stream, timeout_seconds: float | None) -> Http2Call:
        return UnaryCall(self, driver, stream, timeout_seconds)

    def _track(self) -> Tracked:
        return self._options.inflight.unary()

    async def _serve(self, call: Http2Call, _data: bytes) -> None:
        work, call.work = call.work, None
        assert work is not None
        reply = await reply_of(work)
        if not isinstance(reply, SlicedBody):
            message = encode(reply)
            if len(message) <= WHOLE_BYTES_MAX:
                self._reply(call, message)
                return
            reply = SlicedBody(len(message), parts_of(message))
        await send_slices(call, reply, self._is_stopped)
        self._metrics.message_sent(reply.length)

    def _is_stopped(self) -> bool:
        """Has the stopping server cancelled the current task?"""
        task = asyncio.current_task()
        return task is not None and self._options.inflight.was_stopped(task)

    def _reply(self, call: Http2Call, message: bytes) -> None:
        call.driver.connection.sender.reply(call.stream, message)
        self._metrics.message_sent(len(message))


class ServerStreamRunner(OneRequestRunner):
    def __init__(self, method: ServerStream, metrics: CallMetrics, options: RunnerOptions) -> None:
        super().__init__(method, metrics, options)
        self._handler = method.handler

    async def _serve(self, call: Http2Call, data: bytes) -> None:
        self._metrics.message_received(len(data))
        request = decode(self._read, data, self._options.message_bytes_max)
        await send_all(call, self._handler(request, call), self._metrics.message_sent)


class BidiRunner(MethodRunner):
    def __init__(self, method: Bidi, metrics: CallMetrics, options: RunnerOptions) -> None:
        super().__init__(method, metrics, options)
        self._handler = method.handler
        self._request = method.request

    def opened(self, driver: Driver, stream: Stream, timeout_seconds: float | None) -> Http2Call:
        call = super().opened(driver, stream, timeout_seconds)
        self._start(call, b"")
        return call

    def received(self, call: Http2Call, data: bytes) -> None:
        assert isinstance(call, Http2BidiCall)
        call.push(data)

    def half_closed(self, call: Http2Call) -> None:
        assert isinstance(call, Http2BidiCall)
        call.push(None)

    def refused(self, call: Http2Call, error: RequestError) -> None:
        assert isinstance(call, Http2BidiCall)
        call.push(error)

    def _new_call(self, driver: Driver, stream: Stream, timeout_seconds: float | None) -> Http2Call:
        codec = (self._request, self._options.message_bytes_max, self._metrics)
        return Http2BidiCall(driver, stream, timeout_seconds, self.loop, codec)

    async def _serve(self, call: Http2Call, _data: bytes) -> None:
        assert isinstance(call, Http2BidiCall)
        await self._handler(call)
        call.driver.connection.sender.end(call.stream)


def runner_of(method: Method, metrics: CallMetrics, options: RunnerOptions) -> MethodRunner:
    match method:
        case Unary():
            return UnaryRunner(method, metrics, options)
        case ServerStream():
            return ServerStreamRunner(method, metrics, options)
        case Bidi():
            return BidiRunner(method, metrics, options)
        case _:
            assert_never(method)


def _code_of_reset(call: Http2Call) -> Code:
    return Code.DEADLINE_EXCEEDED if call.is_expired else Code.CANCELLED
