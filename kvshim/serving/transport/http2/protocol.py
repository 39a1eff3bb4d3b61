"""One connection on the event loop: passes bytes to `Http2Connection`, and its events to runners.

All that calls send in one loop iteration leaves in one write. While the socket does not take what
is written, nothing is read, and handlers that send wait. Every wait for the client has a time
limit.
"""

import asyncio
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, cast

from kvshim.base.errors import Code
from kvshim.limits import Limit, LimitHits
from kvshim.serving.transport.codec import unknown_path
from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2.call import Driver, Http2Call
from kvshim.serving.transport.http2.connection import ConnectionOptions, Http2Connection
from kvshim.serving.transport.http2.events import (
    CallOpened,
    CallReset,
    ConnectionFailed,
    Drained,
    Event,
    HalfClosed,
    LimitReached,
    MessageReceived,
    RequestRefused,
)
from kvshim.serving.transport.http2.http_runner import HttpRunner
from kvshim.serving.transport.http2.runner import MethodRunner
from kvshim.serving.transport.http2.server_budget import ServerBudget
from kvshim.serving.transport.http2.stream import Stream
from kvshim.serving.transport.http2.wire import ErrorCode
from kvshim.serving.transport.tls.client_certs import (
    CertificateRefused,
    ClientCertificatePolicy,
    common_name_of,
    peer_certificate,
)
from raft.transport.sockets import plain_host

LINGER_SECONDS: Final = 1.0
"""After GOAWAY for an error, input is read and dropped: closing at once could discard the GOAWAY.
"""

STALL_CHECKS: Final = 4
"""Number of checks for stalled streams within the time that a stall may last."""

PING_PAYLOAD: Final = b"kvshim!?"


@dataclass(slots=True)
class ServerShared:
    """State and options that all connections of one server share."""

    loop: asyncio.AbstractEventLoop
    runners: dict[str, MethodRunner]
    services: frozenset[str]
    options: ConnectionOptions
    policy: ClientCertificatePolicy | None
    keepalive_interval_seconds: float
    keepalive_timeout_seconds: float
    reject: Callable[[str], None]
    """Called with the reason when a connection is closed."""
    budget: ServerBudget
    hits: LimitHits
    http_runner: HttpRunner | None = None
    """Answers requests that are not gRPC calls."""
    protocols: set[Http2Protocol] = field(default_factory=set)
    none_left: asyncio.Event = field(default_factory=asyncio.Event)
    """Set whenever the last connection has ended."""


class Http2Protocol(Driver):
    """Drives one connection from `connection_made` to `connection_lost`.

    It has the methods of `asyncio.Protocol`, and mypyc compiles it better without that base.
    """

    def __init__(self, serving: ServerShared) -> None:
        super().__init__(Http2Connection(serving.options))
        self._serving = serving
        self._limits = serving.options.limits
        self._loop = serving.loop
        self._usage = serving.budget.register(self._shed)
        self._transport: asyncio.Transport | None = None
        self._certificate: bytes | None = None
        self._common_name: str | None = None
        self._calls: dict[int, tuple[Http2Call, MethodRunner | HttpRunner]] = {}
        self._is_paused = False
        self._unread = b""
        """Received bytes that are left for later loop iterations."""
        self._is_flush_due = False
        self._writable: asyncio.Event | None = None
        """Set when the socket takes more; made when a handler waits for that."""
        self._drained: asyncio.Future[None] | None = None
        self._closes_when_sent = False
        self._pinged_at = 0.0
        self._timers: dict[str, asyncio.TimerHandle] = {}

    # --- Callbacks of asyncio

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self._serving.protocols.add(self)
        self.peer = peer_name(transport.get_extra_info("peername"))
        secured = transport.get_extra_info("ssl_object")
        if secured is not None:
            self.is_secure = True
            self._certificate = _certificate(secured)
        transport.set_write_buffer_limits(high=self._limits.write_buffer_bytes)
        self.received_at = self._loop.time()
        self._after("preface", self._limits.preface_seconds_max, self._preface_timed_out)
        if self._serving.keepalive_interval_seconds > 0:
            self._after("keepalive", self._serving.keepalive_interval_seconds, self._keep_alive)
        self.flush_soon()

    def data_received(self, data: bytes) -> None:
        if self._unread:
            data, self._unread = self._unread + data, b""
        self.received_at = now = self._loop.time()
        if len(data) > self._limits.iteration_bytes_max:
            data = self._limit_iteration(data)
        connection = self.connection
        connection.other_streams = self._serving.budget.streams - self._usage.streams
        # `flush` is called at the end of this method
        is_flush_due, self._is_flush_due = self._is_flush_due, True
        for event in connection.receive(data, now):
            self._handle(event)
        if connection.is_established and "preface" in self._timers:
            self._cancel_timer("preface")
        if not is_flush_due:
            self.flush()

    def pause_writing(self) -> None:
        self._is_paused = True
        assert self._transport is not None
        self._transport.pause_reading()
        self._after("write", self._limits.write_seconds_max, self._write_timed_out)

    def resume_writing(self) -> None:
        self._is_paused = False
        assert self._transport is not None
        self._cancel_timer("write")
        self._resume_reading()
        self.flush_soon()

    def eof_received(self) -> None:
        """The client closes the connection: so does the transport, and calls `connection_lost`."""

    def connection_lost(self, _error: Exception | None) -> None:
        self._serving.protocols.discard(self)
        if not self._serving.protocols:
            self._serving.none_left.set()
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self._reset_calls()
        self._resolve_drained()
        self._serving.budget.release(self._usage)
        self.connection.release()
        self._transport = None

    # --- Called by calls and the server

    @property
    def common_name(self) -> str | None:
        """None is not remembered: the process may only have been out of descriptors."""
        if self._certificate is not None and self._common_name is None:
            self._common_name = common_name_of(self._certificate)
        return self._common_name

    @property
    def is_full(self) -> bool:
        sender = self.connection.sender
        return self._is_paused or sender.output_bytes > self._limits.write_buffer_bytes

    def flush(self) -> None:
        self._is_flush_due = False
        transport, sender = self._transport, self.connection.sender
        if transport is None or transport.is_closing():
            return
        if self._is_paused:
            self._report_usage()
            return
        if sender.has_backlog:
            for stream in sender.pump(self._limits.write_buffer_bytes):
                known = self._calls.get(stream.id)
                if known is not None and known[0].writable is not None:
                    known[0].writable.set()
        if self.connection.streams.waiting_uploads:
            self.connection.resume_uploads()
        if sender.output:
            transport.write(b"".join(sender.take()))
        self._report_usage()
        if self._is_paused:
            return
        if self._writable is not None:
            self._writable.set()
            self._writable = None
        if sender.has_backlog:
            self.flush_soon()
        elif self.connection.streams.queued:
            if "stall" not in self._timers:
                self._watch_for_stalls()
        elif self._closes_when_sent:
            self._closes_when_sent = False
            self.close()

    def flush_soon(self) -> None:
        if not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self.flush)

    async def wait_writable(self) -> None:
        if self._writable is None:
            self._writable = asyncio.Event()
        await self._writable.wait()

    def admit(self) -> None:
        policy = self._serving.policy
        if policy is None or not self.is_secure:
            return
        if self._certificate is None:
            raise CertificateRefused
        policy.admit(self._certificate)

    def forget(self, call: Http2Call) -> None:
        self._calls.pop(call.stream.id, None)

    def drain(self) -> asyncio.Future[None]:
        """Ask the client to send new calls to another server. Done when it complies, or is gone."""
        if self._drained is None:
            self._drained = self._loop.create_future()
            self.connection.drain()
            self.flush_soon()
        return self._drained

    def refuse(self) -> None:
        """Refuse new calls of this client."""
        self.connection.refuse()
        self.flush_soon()

    def close(self) -> None:
        """Write the pending output, then close."""
        self.flush()
        if self._transport is not None:
            self._transport.close()

    def close_when_sent(self) -> None:
        """Close once all answers are written, also those that wait for the client's windows."""
        self._closes_when_sent = True
        self.flush()

    def abort(self) -> None:
        """Close the connection at once; unsent data is lost."""
        if self._transport is not None:
            self._transport.abort()

    # --- Internal

    def _report_usage(self) -> None:
        self._record_usage()
        self._serving.budget.enforce()

    def _record_usage(self) -> None:
        streams = self.connection.streams
        self._serving.budget.record(self._usage, len(streams.open), streams.held + streams.queued)

    def _shed(self, size: int) -> None:
        for event in self.connection.shed(size):
            self._serving.hits.hit(Limit.BUFFER_BYTES, self.peer)
            self._handle(event)
        self._record_usage()
        self.flush_soon()

    def _limit_iteration(self, data: bytes) -> bytes:
        """Return the bytes for this loop iteration. The rest is read in later iterations.

        If that is only the next one, the socket is not asked to pause, which takes two system
        calls: the loop calls back before it reads the socket again.
        """
        size = self._limits.iteration_bytes_max
        self._unread = data[size:]
        if len(self._unread) > size:
            assert self._transport is not None
            self._transport.pause_reading()
        self._loop.call_soon(self._resume_reading)
        return data[:size]

    def _resume_reading(self) -> None:
        """Continue with the bytes that are left, else with the socket, unless writing is paused."""
        if self._transport is None or self._is_paused:
            return
        data, self._unread = self._unread, b""
        if len(data) <= self._limits.iteration_bytes_max:
            self._transport.resume_reading()
        if data:
            self.data_received(data)

    def _handle(self, event: Event) -> None:
        if isinstance(event, MessageReceived):
            known = self._calls.get(event.stream.id)
            if known is not None:
                call, runner = known
                runner.received(call, event.data)
                if event.is_last:
                    runner.half_closed(call)
        elif isinstance(event, CallOpened):
            self._open(event.stream, event.timeout_seconds)
        else:
            self._handle_rare(event)

    def _open(self, stream: Stream, timeout_seconds: float | None) -> None:
        runner: MethodRunner | HttpRunner | None
        if stream.head.refusal is None:
            runner = self._serving.runners.get(stream.head.path)
        else:
            runner = self._serving.http_runner
        if runner is None:
            stream.is_discarding = True
            text = unknown_path(stream.head.path, self._serving.services)
            self.connection.sender.end(stream, Code.UNIMPLEMENTED, text)
            return
        self._calls[stream.id] = runner.opened(self, stream, timeout_seconds), runner

    def _handle_rare(
        self,
        event: HalfClosed | RequestRefused | CallReset | ConnectionFailed | LimitReached | Drained,
    ) -> None:
        match event:
            case HalfClosed(stream):
                known = self._calls.get(stream.id)
                if known is not None:
                    known[1].half_closed(known[0])
            case RequestRefused(stream, error):
                known = self._calls.get(stream.id)
                if known is not None:
                    known[1].refused(known[0], error)
            case CallReset(stream, _):
                known = self._calls.get(stream.id)
                if known is None:
                    self.connection.handler_ended()
                else:
                    known[1].reset(known[0])
            case ConnectionFailed(code, text):
                self._failed(code, text)
            case LimitReached(limit):
                self._serving.hits.hit(limit, self.peer)
            case Drained():
                self._resolve_drained()

    def _failed(self, code: ErrorCode, text: str) -> None:
        self._serving.reject(f"{code.name}: {text}")
        self._reset_calls()
        self.flush_soon()
        self._after("linger", LINGER_SECONDS, self.close)

    def _resolve_drained(self) -> None:
        if self._drained is not None and not self._drained.done():
            self._drained.set_result(None)

    def _reset_calls(self) -> None:
        for call, runner in list(self._calls.values()):
            runner.reset(call)

    def _after(self, name: str, seconds: float, action: Callable[[], None]) -> None:
        self._cancel_timer(name)
        self._timers[name] = self._loop.call_later(seconds, action)

    def _cancel_timer(self, name: str) -> None:
        timer = self._timers.pop(name, None)
        if timer is not None:
            timer.cancel()

    def _preface_timed_out(self) -> None:
        self._serving.reject("no HTTP/2 preface received in time")
        self.abort()

    def _write_timed_out(self) -> None:
        self._serving.hits.hit(Limit.STALLED_CLIENT, self.peer)
        self.abort()

    def _watch_for_stalls(self) -> None:
        self._timers.pop("stall", None)
        if not self.connection.streams.queued:
            return
        for event in self.connection.reset_stalled(self._loop.time()):
            self._serving.hits.hit(Limit.STALLED_CLIENT, self.peer)
            self._handle(event)
        self.flush_soon()
        seconds = self._limits.stall_seconds_max / STALL_CHECKS
        self._after("stall", seconds, self._watch_for_stalls)

    def _keep_alive(self) -> None:
        """Ping a client that was silent for the whole interval, and wait for an answer."""
        interval = self._serving.keepalive_interval_seconds
        silent = self._loop.time() - self.received_at
        if silent < interval:
            self._after("keepalive", interval - silent, self._keep_alive)
            return
        self.connection.sender.control(frames.ping(PING_PAYLOAD))
        self.flush_soon()
        self._pinged_at = self._loop.time()
        self._after("keepalive", self._serving.keepalive_timeout_seconds, self._check_alive)

    def _check_alive(self) -> None:
        if self.received_at < self._pinged_at:
            self._serving.reject("no answer to a keepalive ping")
            self.abort()
        else:
            self._keep_alive()


def new_protocol(serving: ServerShared) -> asyncio.Protocol:
    """The protocol of one more connection."""
    return cast("asyncio.Protocol", Http2Protocol(serving))


def peer_name(address: object) -> str:
    """`host:port`, or the path of a Unix socket."""
    if not isinstance(address, tuple):
        return address if isinstance(address, str) else ""
    host, port = plain_host(address[0]), address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _certificate(connection: ssl.SSLObject) -> bytes | None:
    try:
        return peer_certificate(connection)
    except CertificateRefused:
        return None
