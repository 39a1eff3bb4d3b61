"""A connection on the event loop with real sockets: timeouts, backpressure, single writes."""

import asyncio
import itertools
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import grpc
import pytest
from grpc.aio import AioRpcError

from kvshim.base.rpc import Bidi, BidiCall, Call, SlicedBody, Unary
from kvshim.config.model import MetricsLevel
from kvshim.metrics.registry import Metrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2 import server as server_module
from kvshim.serving.transport.http2.connection import DRAIN_PING
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.protocol import Http2Protocol
from kvshim.serving.transport.http2.runner import MethodRunner
from kvshim.serving.transport.http2.sender import GO_PROBE, PROBE_BYTES
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.http2.wire import ErrorCode
from kvshim.serving.transport.options import ServerOptions
from tests.serving.transport.http2 import peer as p
from tests.serving.transport.http2.connections import (
    GREETING,
    UNARY,
    ask,
    channel_to,
    connected,
)
from tests.serving.transport.http2.peer import Peer, message, raw_frame
from tests.serving.transport.serving import LOCAL, RANGE, SERVICE, Handlers, LogBook
from tests.support.messages import says, wording
from tests.support.waiting import async_wait_until

SLICE = bytes(range(256)) * 256


class Big:
    """Handlers with answers that are larger than any buffer."""

    def __init__(self, slices: int = 0) -> None:
        self.slices = slices
        self.sent = 0
        self.received = 0
        self.closed = False

    async def unary(self, request: Any, _call: Call) -> Any:
        if request.key == b"small":
            return b"small"
        if request.key == b"whole":
            return b"\x0a\x00" + bytes(20_000_000)
        lacking = int(request.key == b"short")
        return SlicedBody(len(SLICE) * self.slices + lacking, self._parts())

    async def bidi(self, call: BidiCall) -> None:
        size = len(SLICE)
        while (request := await call.receive()) is not None:
            assert isinstance(request, rpc_pb2.RangeRequest)
            self.received += len(request.key)
            size = request.limit or size
            if request.key == b"take all":
                continue
            for _ in range(self.slices):
                await call.send(SLICE[:size])
                self.sent += 1

    async def _parts(self) -> AsyncIterator[bytes]:
        try:
            for _ in range(self.slices):
                yield SLICE
                self.sent += 1
        finally:
            self.closed = True


@asynccontextmanager
async def served(
    handlers: Any, limits: Http2Limits | None = None, **options: Any
) -> AsyncIterator[tuple[Http2Server, int, LogBook]]:
    methods = [
        Unary(UNARY, RANGE, handlers.unary),
        Bidi(SERVICE + "Bidi", RANGE, handlers.bidi),
    ]
    log = LogBook()
    server = Http2Server(
        methods,
        ServerOptions(listen_urls=(LOCAL,), **options),
        Metrics(MetricsLevel.BASIC).calls,
        log,
        limits,
    )
    [url] = server.bind()
    await server.start()
    try:
        yield server, url.port, log
    finally:
        await server.stop(0)


async def ends(reader: asyncio.StreamReader, seconds: float = 5) -> bytes:
    """The rest of the data; fails if the server does not close the connection in time."""
    output = b""
    async with asyncio.timeout(seconds):
        try:
            while data := await reader.read(1 << 16):
                output += data
        except ConnectionResetError:
            pass
    return output


def reasons(log: LogBook) -> list[str]:
    """Why connections were closed, and which limits were reached."""
    return [
        fields[key] for _, _, fields in log.lines for key in ("reason", "limit") if key in fields
    ]


@pytest.mark.parametrize(
    "said", [b"", p.PREFACE[:10], p.PREFACE], ids=["nothing", "half a preface", "a preface"]
)
async def test_a_connection_without_a_preface_is_closed(said):
    limits = Http2Limits(preface_seconds_max=0.2)
    async with served(Handlers(), limits) as (_, port, log), connected(port) as (reader, writer):
        writer.write(said)
        await ends(reader)
        assert reasons(log) == [wording("http2.preface_timeout")]


async def test_the_preface_timeout_ends_with_the_preface():
    limits = Http2Limits(preface_seconds_max=0.2)
    async with served(Handlers(), limits) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING)
        await asyncio.sleep(0.4)
        writer.write(ask(b"four"))
        async with asyncio.timeout(5):
            await reader.readuntil(b"grpc-status")
        assert reasons(log) == []


async def test_another_protocol_gets_goaway():
    async with served(Handlers()) as (_, port, _), connected(port) as (reader, writer):
        writer.write(b"GET / HTTP/1.1\r\n\r\n")
        assert says(await ends(reader), wording("http2.bad_preface"))


async def test_connections_are_limited():
    limits = Http2Limits(connections_max=1)
    async with (
        served(Handlers(), limits) as (_, port, log),
        connected(port) as (first, _),
        connected(port) as (second, _),
    ):
        assert await ends(second) == b""
        assert reasons(log) == ["connections", wording("connection.too_many")]
        assert await first.read(9)


async def test_streams_of_all_connections_are_limited_together():
    limits = Http2Limits(server_streams_max=20)
    async with (
        served(Big(), limits) as (server, port, log),
        connected(port) as (_, opens_many),
        connected(port) as (few, opens_few),
    ):
        for writer, count, together in ((opens_many, 15, 15), (opens_few, 5, 20)):
            asks = (ask(b"x", SERVICE + "Bidi", 2 * n + 1, flags=0) for n in range(count))
            writer.write(GREETING + b"".join(asks))
            await async_wait_until(
                lambda wanted=together: server._serving.budget.streams == wanted, 5
            )
        opens_few.write(ask(b"x", SERVICE + "Bidi", 11, flags=0))
        async with asyncio.timeout(5):
            await few.readuntil(b"too many requests")
        assert reasons(log) == ["streams"]
        opens_many.write(raw_frame(p.RST_STREAM, 0, 1, bytes(4)))
        await async_wait_until(lambda: server._serving.budget.streams == 19, 5)
        opens_few.write(ask(b"small", stream_id=13))
        async with asyncio.timeout(5):
            await few.readuntil(b"small")


async def test_too_many_bytes_end_calls_of_the_connection_with_most():
    limits = Http2Limits(server_bytes_max=100_000)
    half = message(bytes(40_000))[:20_000]
    async with (
        served(Big(), limits) as (server, port, log),
        connected(port) as (many, sends_much),
        connected(port) as (_, sends_less),
    ):
        block = Peer().encoder.encode(p.request_headers(UNARY))
        for writer, count, left in ((sends_much, 4, 80_000), (sends_less, 2, 100_000)):
            writer.write(GREETING)
            for n in range(count):
                writer.write(raw_frame(p.HEADERS, p.END_HEADERS, 2 * n + 1, block))
                for first in range(0, len(half), 10_000):
                    writer.write(raw_frame(p.DATA, 0, 2 * n + 1, half[first : first + 10_000]))
            await async_wait_until(lambda wanted=left: server._serving.budget.bytes == wanted, 5)
        sends_much.write(ask(b"small", stream_id=9))
        async with asyncio.timeout(5):
            await many.readuntil(b"too many requests")
            await many.readuntil(b"small")
    assert reasons(log) == ["buffer_bytes"]


async def test_ended_calls_and_connections_release_the_server_budget():
    limits = Http2Limits(server_streams_max=3)
    async with served(Big(), limits) as (server, port, log):
        for _ in range(5):
            async with connected(port) as (reader, writer):
                asks = b"".join(ask(b"x", SERVICE + "Bidi", 2 * n + 1, flags=0) for n in range(2))
                writer.write(GREETING + asks)
                for n in range(3, 10):
                    writer.write(ask(b"small", stream_id=2 * n + 1))
                    async with asyncio.timeout(5):
                        await reader.readuntil(b"grpc-status")
            await async_wait_until(lambda: server._serving.budget.streams == 0, 5)
        assert reasons(log) == []


async def test_a_client_that_reads_nothing_is_disconnected():
    limits = Http2Limits(write_seconds_max=0.3)
    big = Big(slices=1000)
    async with served(big, limits) as (_, port, log), connected(port) as (reader, writer):
        window = b"\0\4\x7f\xff\xff\xff"
        writer.write(p.PREFACE + raw_frame(p.SETTINGS, 0, 0, window))
        writer.write(raw_frame(p.WINDOW_UPDATE, 0, 0, b"\x7f\0\0\0") + ask(b"sliced"))
        await async_wait_until(lambda: big.closed)
        assert reasons(log) == ["stalled_client"]
        assert big.sent < 300, "the handler waited for the socket"
        await ends(reader)


@pytest.mark.parametrize("size", [10_000, 60_000])
@pytest.mark.alone
async def test_a_handler_waits_for_a_client_that_reads_nothing(size):
    big = Big(slices=100_000)
    async with served(big) as (server, port, _), connected(port) as (_, writer):
        writer.write(p.PREFACE + raw_frame(p.SETTINGS, 0, 0, b"\0\4\x7f\xff\xff\xff"))
        writer.write(raw_frame(p.WINDOW_UPDATE, 0, 0, b"\x7f\0\0\0"))
        writer.write(ask(b"x", SERVICE + "Bidi", limit=size))
        await asyncio.sleep(0.5)
        sent = big.sent
        assert 0 < sent * size < 20_000_000
        await asyncio.sleep(0.3)
        assert big.sent == sent
        [protocol] = server._serving.protocols
        assert protocol._transport is not None
        assert not protocol._transport.is_reading(), "nor can it ask for more"


async def test_a_sliced_body_that_comes_short_is_reset_and_never_ended():
    async with served(Big(slices=1)) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING + raw_frame(p.WINDOW_UPDATE, 0, 0, b"\0\1\0\0"))
        writer.write(ask(b"short") + raw_frame(p.WINDOW_UPDATE, 0, 1, b"\0\1\0\0"))
        async with asyncio.timeout(5):
            output = await reader.readuntil(raw_frame(p.RST_STREAM, 0, 1, b"\0\0\0\2"))
        assert b"grpc-status" not in output
        assert says(str(log.lines[0][2]["exc_info"]), wording("http2.body_length_differs"))


@pytest.mark.parametrize("key", [b"whole", b"sliced"])
async def test_a_deadline_in_the_middle_of_a_response_cancels_the_stream(key, monkeypatch):
    """As etcd does. Clients report that as DEADLINE_EXCEEDED, and INTERNAL_ERROR as INTERNAL."""
    timers, opened = [], MethodRunner.opened

    def keep_timer(runner, *arguments):
        timers.append(partial(runner._expire, call := opened(runner, *arguments)))
        return call

    monkeypatch.setattr(MethodRunner, "opened", keep_timer)
    async with served(Big(slices=1000)) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING + ask(key))
        async with asyncio.timeout(30):
            await reader.readexactly(60_000)  # the response has begun, and waits for a window
            timers.pop()()
            await reader.readuntil(raw_frame(p.RST_STREAM, 0, 1, bytes(4))[:-4])
            assert int.from_bytes(await reader.readexactly(4)) == ErrorCode.CANCEL
        assert not log.lines


async def test_the_window_is_replenished_during_an_upload():
    big = Big()
    async with served(big) as (_, port, _), channel_to(port) as channel:
        stream = channel.stream_stream(SERVICE + "Bidi", RANGE.SerializeToString)()
        async with asyncio.timeout(10):
            for _ in range(200):
                await stream.write(RANGE(key=bytes(10_000)))
            await stream.done_writing()
            assert await stream.code() == grpc.StatusCode.OK
        assert big.received == 2_000_000


async def test_a_client_that_opens_no_window_loses_the_stream():
    limits = Http2Limits(stall_seconds_max=0.4)
    big = Big(slices=1000)
    async with served(big, limits) as (_, port, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"sliced"))
        async with asyncio.timeout(5):
            await reader.readuntil(raw_frame(p.RST_STREAM, 0, 1, b"\0\0\0\x02"))
        await async_wait_until(lambda: big.closed)
        assert big.sent <= 2, "the handler waited for the window"
        writer.write(ask(b"sliced", stream_id=3))
        async with asyncio.timeout(5):
            await reader.readuntil(raw_frame(p.RST_STREAM, 0, 3, b"\0\0\0\x02"))


async def test_a_silent_client_is_pinged_and_then_disconnected():
    timing = {"keepalive_interval_seconds": 0.2, "keepalive_timeout_seconds": 0.2}
    async with served(Handlers(), **timing) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING)
        assert b"\0\0\x08\x06\0" in await ends(reader)
        assert reasons(log) == [wording("http2.keepalive_timeout")]


async def test_a_client_that_answers_pings_stays():
    timing = {"keepalive_interval_seconds": 0.1, "keepalive_timeout_seconds": 0.1}
    async with served(Handlers(), **timing) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING)
        async with asyncio.timeout(10):
            for _ in range(5):
                await reader.readuntil(b"\0\0\x08\x06\0\0\0\0\0")
                writer.write(raw_frame(p.PING, p.ACK, 0, await reader.readexactly(8)))
        assert reasons(log) == []


async def test_answers_do_not_wait_for_acknowledgements():
    async with served(Handlers()) as (server, port, _), connected(port) as (reader, _):
        assert await reader.read(9)
        [protocol] = server._serving.protocols
        assert protocol._transport is not None
        sock = protocol._transport.get_extra_info("socket")
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


async def test_answers_of_one_turn_leave_in_one_write(monkeypatch: pytest.MonkeyPatch):
    writes: list[bytes] = []
    record_writes(monkeypatch, writes)
    async with served(Handlers()) as (_, port, _), connected(port) as (reader, writer):
        writer.write(GREETING)
        await asyncio.sleep(0.05)
        writes.clear()
        writer.write(b"".join(ask(b"four", stream_id=2 * n + 1) for n in range(50)))
        async with asyncio.timeout(5):
            for _ in range(50):
                await reader.readuntil(b"grpc-status\x010")
        assert len(writes) <= 2


class Flooding(Handlers):
    """Sends so many KiB, then flushes; `seen` is what was written by then."""

    def __init__(self, writes: list[bytes]) -> None:
        super().__init__()
        self.writes = writes
        self.seen: list[int] = []

    async def bidi(self, call: BidiCall) -> None:
        while (request := await call.receive()) is not None:
            assert isinstance(request, rpc_pb2.RangeRequest)
            self.writes.clear()
            for _ in range(request.limit):
                await call.send(bytes(1024))
            call.flush()
            self.seen.append(sum(map(len, self.writes)))


async def test_large_output_is_flushed_before_the_turn_of_the_loop_ends(
    monkeypatch: pytest.MonkeyPatch,
):
    writes: list[bytes] = []
    record_writes(monkeypatch, writes)
    handlers = Flooding(writes)
    async with served(handlers) as (_, port, _), channel_to(port) as channel:
        call = channel.stream_stream(SERVICE + "Bidi", RANGE.SerializeToString)()
        for kib in (2, 20, 3):
            await call.write(RANGE(limit=kib))
            for _ in range(kib):
                await call.read()
    small, much, small_again = handlers.seen
    assert small == small_again == 0
    assert much > 20 * 1024


def record_writes(monkeypatch: pytest.MonkeyPatch, writes: list[bytes]) -> None:
    made = Http2Protocol.connection_made

    def watched(self: Http2Protocol, transport: Any) -> None:
        made(self, transport)
        plain = transport.write
        transport_write = lambda data: (writes.append(data), plain(data))  # noqa: E731
        monkeypatch.setattr(self, "_transport", Recorder(transport, transport_write))

    monkeypatch.setattr(Http2Protocol, "connection_made", watched)


class Recorder:
    """A transport whose writes are recorded."""

    def __init__(self, transport: Any, write: Any) -> None:
        self._transport = transport
        self.write = write

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


def raw_unary(channel: Any) -> Any:
    """A call whose reply stays bytes."""
    return channel.unary_unary(UNARY, lambda m: m.SerializeToString(), None)


@pytest.mark.parametrize("key", [b"whole", b"sliced"])
async def test_large_responses_arrive_whole(key):
    async with served(Big(slices=400)) as (_, port, _), channel_to(port) as channel:
        answer = await raw_unary(channel)(RANGE(key=key), timeout=30)
    expected = SLICE * 400 if key == b"sliced" else b"\x0a\x00" + bytes(20_000_000)
    assert answer == expected


async def test_a_call_beside_a_large_response_does_not_wait_for_it():
    async with served(Big(slices=10_000)) as (_, port, _), channel_to(port) as channel:
        stream = channel.stream_stream(SERVICE + "Bidi", lambda m: m.SerializeToString(), None)()
        await stream.write(RANGE())
        for _ in range(10):
            await stream.read()
        assert await raw_unary(channel)(RANGE(key=b"small"), timeout=5) == b"small"
        stream.cancel()


async def test_a_burst_of_calls_is_read_in_turns_of_the_loop():
    """Given 200 KiB of requests in one segment, no turn of the loop begins more than a few."""
    handlers = Handlers()
    async with served(handlers) as (server, port, _), connected(port) as (reader, writer):
        writer.write(GREETING)
        async with asyncio.timeout(5):
            await reader.readuntil(raw_frame(p.SETTINGS, p.ACK, 0))
        [protocol] = server._serving.protocols
        one = len(ask(b"four"))
        burst = b"".join(ask(b"four", stream_id=2 * n + 1) for n in range(200_000 // one))
        protocol.data_received(burst)
        begun = [0]
        async with asyncio.timeout(10):
            while len(handlers.calls) < 200_000 // one:
                await asyncio.sleep(0)
                begun.append(len(handlers.calls))
        steps = [after - before for before, after in itertools.pairwise(begun)]
        assert max(steps) <= Http2Limits().iteration_bytes_max // one + 1
        answered = b""
        while answered.count(b"grpc-status") < 200_000 // one:
            async with asyncio.timeout(5):
                answered += await reader.read(1 << 20)


async def test_gzip_from_a_client_is_read():
    async with served(Handlers()) as (_, port, _), channel_to(port) as channel:
        call = channel.unary_unary(
            UNARY, lambda m: m.SerializeToString(), rpc_pb2.RangeResponse.FromString
        )
        request = RANGE(key=b"k" * 10_000)
        answer = await call(request, compression=grpc.Compression.Gzip, timeout=5)
        assert answer.count == 10_000
        with pytest.raises(AioRpcError) as caught:
            await call(request, compression=grpc.Compression.Deflate, timeout=5)
        assert caught.value.code() == grpc.StatusCode.UNIMPLEMENTED


async def test_a_lost_connection_ends_its_calls():
    handlers = Handlers()
    async with served(handlers) as (server, port, log), connected(port) as (_, writer):
        writer.write(GREETING + ask(b"wait"))
        await handlers.entered.wait()
        writer.transport.abort()
        await async_wait_until(lambda: handlers.cancelled == ["unary"], 5)
        assert server._running.tasks == set()
        assert log.lines == []


async def test_a_fault_ends_the_calls_of_its_connection():
    handlers = Handlers()
    async with served(handlers) as (_, port, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"wait"))
        await handlers.entered.wait()
        writer.write(raw_frame(p.PING, 0, 0, b"short"))
        assert says(await ends(reader), wording("http2.bad_ping_length"))
        assert handlers.cancelled == ["unary"]


@pytest.mark.parametrize("path", [UNARY, SERVICE + "Bidi"])
async def test_a_call_that_is_reset_before_its_handler_begins(path):
    handlers = Handlers()
    async with served(handlers) as (server, port, log), connected(port) as (reader, writer):
        reset = raw_frame(p.RST_STREAM, 0, 1, b"\0\0\0\x08")
        writer.write(GREETING + ask(b"wait", path, flags=0) + reset + ask(b"four", stream_id=3))
        async with asyncio.timeout(5):
            await reader.readuntil(b"grpc-status\x010")
        assert handlers.cancelled == []
        assert server._running.tasks == set()
        assert log.lines == []
        for protocol in server._serving.protocols:
            assert protocol.connection._lingering == 0
            assert protocol._calls == {}


async def test_a_deadline_that_has_passed_already():
    handlers = Handlers()
    async with served(handlers) as (_, port, _), connected(port) as (reader, writer):
        block = Peer().encoder.encode(p.request_headers(UNARY, grpc_timeout="0n"))
        writer.write(GREETING + raw_frame(p.HEADERS, p.END_HEADERS, 1, block))
        async with asyncio.timeout(5):
            await reader.readuntil(b"context deadline exceeded")
        assert handlers.calls == []


@pytest.mark.parametrize("flags", [0, p.END_STREAM])
async def test_a_unary_call_without_a_message(flags):
    async with served(Handlers()) as (_, port, _), connected(port) as (reader, writer):
        block = Peer().encoder.encode(p.request_headers(UNARY))
        writer.write(GREETING + raw_frame(p.HEADERS, p.END_HEADERS | flags, 1, block))
        if not flags:
            writer.write(raw_frame(p.DATA, p.END_STREAM, 1))
        async with asyncio.timeout(5):
            await reader.readuntil(b"unexpected EOF")


async def test_stopping_sends_goaway_to_idle_clients():
    async with served(Handlers()) as (server, port, _), connected(port) as (reader, writer):
        writer.write(GREETING)
        await reader.readuntil(raw_frame(p.SETTINGS, 1, 0))  # the acknowledgement
        await server.stop(3600)  # without waiting for the hour
        assert raw_frame(p.GOAWAY, 0, 0, bytes(8)) in await ends(reader)


@asynccontextmanager
async def stopping(
    handlers: Any, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[tuple[bytes, asyncio.StreamReader, asyncio.StreamWriter]]:
    """A server that waits for its client to drain, its output, and the client's side.

    At the end the server must have stopped, long before its timeout.
    """
    monkeypatch.setattr(server_module, "DRAIN_SECONDS_MAX", 60)
    async with served(handlers) as (server, port, _), connected(port) as (reader, writer):
        writer.write(GREETING)
        await asyncio.sleep(0.05)
        stop = asyncio.create_task(server.stop(60))
        async with asyncio.timeout(5):
            yield await reader.readuntil(frames.ping(DRAIN_PING)), reader, writer
            await stop


async def test_a_call_that_was_under_way_when_the_server_stops_is_served(monkeypatch):
    async with stopping(Big(), monkeypatch) as (goodbye, reader, writer):
        assert raw_frame(p.GOAWAY, 0, 0, b"\x7f\xff\xff\xff" + bytes(4)) in goodbye
        writer.write(ask(b"small") + frames.ping_ack(DRAIN_PING))
        output = await ends(reader)
    assert b"small" in output
    assert b"grpc-status" in output
    assert raw_frame(p.GOAWAY, 0, 0, b"\0\0\0\1" + bytes(4)) in output


async def test_a_long_answer_is_sent_whole_when_the_server_stops(monkeypatch):
    monkeypatch.setattr(server_module, "CLOSE_SECONDS_MAX", 60)
    async with stopping(Big(), monkeypatch) as (_, reader, writer):
        windows = frames.window_update(0, 1 << 30) + frames.window_update(1, 1 << 30)
        writer.write(ask(b"whole") + windows + frames.ping_ack(DRAIN_PING))
        assert b"grpc-status" in (await reader.read())[-100:]


async def test_stopping_does_not_wait_for_clients_that_have_gone(monkeypatch):
    async with stopping(Handlers(), monkeypatch) as (_, _, writer):
        writer.close()


async def test_a_long_answer_leaves_in_parts_and_ends_no_connection():
    limits = Http2Limits(server_bytes_max=10_000_000)
    async with served(Big(), limits) as (_, port, log), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"whole"))
        size, tail = 0, b""
        async with asyncio.timeout(30):
            while b"grpc-status" not in tail:
                data = await reader.read(1 << 20)
                assert data, reasons(log)
                size, tail = size + len(data), tail[-100:] + data
                for stream_id in (0, 1):
                    room = len(data).to_bytes(4)
                    writer.write(raw_frame(p.WINDOW_UPDATE, 0, stream_id, room))
        assert size > 20_000_000


async def test_a_long_answer_that_the_stopping_server_cuts_ends_with_the_connection():
    """Clients repeat a read whose connection has ended, and none that was reset."""
    async with served(Big(slices=1000)) as (server, port, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"sliced"))
        begun = await reader.read(10_000)
        await server.stop(0)
        rest = begun + await ends(reader)
    assert raw_frame(p.RST_STREAM, 0, 1, b"\0\0\0\x02") not in rest
    assert b"grpc-status" not in rest


PING = raw_frame(p.PING, 0, 0, b"12345678")
PING_ACK = raw_frame(p.PING, 1, 0, b"12345678")


async def test_the_probe_of_a_go_client_is_answered_once_enough_data_was_sent():
    def answer_of(size: int) -> bytes:
        return raw_frame(p.DATA, 0, 1, message(RANGE(limit=size).SerializeToString()))

    probe, probe_ack = (raw_frame(p.PING, flags, 0, GO_PROBE) for flags in (0, 1))
    async with served(Big(1)) as (_, port, _), connected(port) as (reader, writer):
        writer.write(GREETING + ask(b"take all", SERVICE + "Bidi", flags=0))
        async with asyncio.timeout(10):
            writer.write(probe + answer_of(100))
            assert probe_ack not in await reader.readuntil(SLICE[:100])
            writer.write(PING)
            assert probe_ack not in await reader.readuntil(PING_ACK)
            writer.write(answer_of(PROBE_BYTES))
            await reader.readuntil(probe_ack)
            # Only one probe waits.
            writer.write(probe + probe)
            await reader.readuntil(probe_ack)


async def test_a_call_that_has_ended_leaves_no_timer_for_its_deadline(monkeypatch):
    loop, timers = asyncio.get_running_loop(), []
    call_at = loop.call_at

    def noted(when, *args, **kwargs):
        timers.append(call_at(when, *args, **kwargs))
        return timers[-1]

    monkeypatch.setattr(loop, "call_at", noted)
    async with served(Big()) as (_, port, _), connected(port) as (reader, writer):
        block = Peer().encoder.encode(p.request_headers(UNARY, grpc_timeout="1H"))
        writer.write(GREETING + raw_frame(p.HEADERS, p.END_HEADERS, 1, block))
        writer.write(raw_frame(p.DATA, 1, 1, message(RANGE(key=b"small").SerializeToString())))
        await asyncio.wait_for(reader.readuntil(b"small"), 10)
        distant = [each for each in timers if 3000 < each.when() - loop.time() <= 3600]
        assert [each.cancelled() for each in distant] == [True]


@pytest.mark.parametrize("has_call", [False, True])
async def test_ping_is_answered_without_other_output(has_call: bool):
    call = ask(b"take all", SERVICE + "Bidi", flags=0) if has_call else b""
    async with served(Big()) as (_, port, _), connected(port) as (reader, writer):
        writer.write(GREETING + call)
        await reader.readuntil(frames.SETTINGS_ACK)
        for _ in range(2):
            writer.write(PING)
            async with asyncio.timeout(5):
                await reader.readuntil(PING_ACK)
