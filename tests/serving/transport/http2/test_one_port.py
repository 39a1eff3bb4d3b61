"""gRPC and plain HTTP on one port: protocol detection, and HTTP/2 requests that are no calls."""

import asyncio
import json
import shutil
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from subprocess import PIPE

import grpc
import h11
import pytest

from kvshim.base.rpc import Bidi, BidiCall, Call, Unary
from kvshim.config.model import MetricsLevel
from kvshim.limits import LimitHits
from kvshim.metrics.registry import Metrics
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.gateway.gateway import Gateway
from kvshim.serving.http.connections import ClientFront
from kvshim.serving.http.exchange import Http1Exchange
from kvshim.serving.http.limits import HttpLimits
from kvshim.serving.http.pages import Versions, version_routes
from kvshim.serving.http.routes import Router
from kvshim.serving.http.site import Pages, Site
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.server import Http2Server
from kvshim.serving.transport.inflight import InFlight
from kvshim.serving.transport.options import ServerOptions
from tests.serving.transport.serving import LOCAL, LogBook

RANGE, WATCH = "/etcdserverpb.KV/Range", "/etcdserverpb.Watch/Watch"
HEAD = b"POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n"


class Handlers:
    def __init__(self) -> None:
        self.left = asyncio.Event()

    async def range(self, request: rpc_pb2.RangeRequest, _call: Call) -> rpc_pb2.RangeResponse:
        return rpc_pb2.RangeResponse(count=len(request.key))

    async def watch(self, call: BidiCall) -> None:
        try:
            while (request := await call.receive()) is not None:
                padding = "x" * request.create_request.start_revision
                await call.send(rpc_pb2.WatchResponse(created=True, cancel_reason=padding))
            await asyncio.get_running_loop().create_future()
        finally:
            self.left.set()


@asynccontextmanager
async def served(
    limits: Http2Limits | None = None, hosts: tuple[str, ...] = ("*",)
) -> AsyncIterator[tuple[int, Handlers]]:
    handlers, log, metrics = Handlers(), LogBook(), Metrics(MetricsLevel.BASIC).calls
    methods = [
        Unary(RANGE, rpc_pb2.RangeRequest, handlers.range),
        Unary("/etcdserverpb.KV/Txn", rpc_pb2.TxnRequest, handlers.range),
        Bidi(WATCH, rpc_pb2.WatchRequest, handlers.watch),
    ]
    options, inflight = ServerOptions(listen_urls=(LOCAL,), request_bytes_max=10_000), InFlight()
    pages = Pages(Router(version_routes(lambda: Versions("1", "2", "3")), log))
    hits = LimitHits(log)
    gateway = Gateway(
        methods,
        metrics,
        options.message_bytes_max,
        inflight,
        log,
        hits=hits,
        buffer_bytes_max=1 << 20,
        txn_ops_max=128,
    )
    front = ClientFront(Site(pages, gateway, ("*",), hosts), inflight, None, log, hits)
    server = Http2Server(methods, options, metrics, log, limits, http=front)
    [url] = server.bind()
    await server.start()
    try:
        yield url.port, handlers
    finally:
        await server.stop(0)


def post(path: str, body: bytes) -> bytes:
    return HEAD % (path.encode(), len(body)) + body


async def response_to(port: int, *parts: bytes, until: bytes = b"") -> bytes:
    """The server's answer to `parts`, until it closes or has sent `until`."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        async with asyncio.timeout(10):
            for part in parts:
                writer.write(part)
                await writer.drain()
                await asyncio.sleep(0)
            return await (reader.readuntil(until) if until else reader.read())
    finally:
        writer.close()


async def test_grpc_and_http_1_share_a_port():
    async with served() as (port, _), grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
        call = channel.unary_unary(RANGE, response_deserializer=rpc_pb2.RangeResponse.FromString)
        request = rpc_pb2.RangeRequest(key=b"abc")
        assert (await call(request.SerializeToString(), timeout=10)).count == 3
        answer = await response_to(port, post("/v3/kv/range", b'{"key":"YWJj"}'), until=b"}")
        assert answer.endswith(b'\r\n\r\n{"count":"3"}')


@pytest.mark.parametrize("cut", [1, 3, 5])
async def test_a_request_that_begins_like_the_preface_is_still_http_1(cut):
    wire = b"PRI /version HTTP/1.1\r\nHost: x\r\n\r\n"
    async with served() as (port, _):
        answer = await response_to(port, wire[:cut], wire[cut:], until=b"\r\n")
        assert answer.startswith(b"HTTP/1.1 405 ")


async def test_a_silent_client_of_the_client_port_is_disconnected():
    async with served(Http2Limits(preface_seconds_max=0.2)) as (port, _):
        assert await response_to(port) == b""
        assert await response_to(port, b"PRI * HT") == b""


async def test_connections_of_both_protocols_are_limited_together():
    async with served(Http2Limits(connections_max=2)) as (port, _):
        undecided = await asyncio.open_connection("127.0.0.1", port)
        http_1 = await asyncio.open_connection("127.0.0.1", port)
        http_1[1].write(b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
        await http_1[0].readuntil(b"200")
        assert await response_to(port, b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n") == b""
        undecided[1].close()
        http_1[1].close()


async def test_a_watcher_that_leaves_ends_its_handler():
    async with served() as (port, handlers):
        watch = post("/v3/watch", b'{"create_request":{}}')
        assert b'{"result":{"created":true}}\n' in await response_to(port, watch, until=b"}}\n")
        async with asyncio.timeout(10):
            await handlers.left.wait()


async def chunks_of(reader):
    await reader.readuntil(b"\r\n\r\n")
    while size := int(await reader.readline(), 16):
        yield await reader.readexactly(size)
        assert await reader.readline() == b"\r\n"


async def test_each_message_of_a_stream_is_one_chunk():
    """etcd3gw, OpenStack's client, parses each chunk by itself."""
    sizes = [1, 200_000, 2]
    requests = b"".join(b'{"create_request":{"start_revision":%d}}' % size for size in sizes)
    async with served() as (port, _), asyncio.timeout(30):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(post("/v3/watch", requests))
        chunks = chunks_of(reader)
        messages = [json.loads(await anext(chunks)) for _ in sizes]
        writer.close()
    assert [len(each["result"]["cancel_reason"]) for each in messages] == sizes


@pytest.mark.skipif(not shutil.which("curl"), reason="needs curl")
async def test_a_large_response_of_the_gateway_arrives_whole_over_http_2():
    request = '{"create_request":{"start_revision":200000}}'
    async with served() as (port, _), asyncio.timeout(30):
        options = ("--silent", "--no-buffer", "--noproxy", "*", "--http2-prior-knowledge")
        command = ("curl", *options, "--data", request, f"http://127.0.0.1:{port}/v3/watch")
        curl = await asyncio.create_subprocess_exec(*command, stdout=PIPE, limit=1 << 20)
        try:
            message = json.loads(await curl.stdout.readline())
        finally:
            curl.kill()
            await curl.wait()
    assert len(message["result"]["cancel_reason"]) == 200_000


async def test_a_timeout_in_the_middle_of_a_chunk_leaves_the_response_readable():
    """The gateway then sends a line with the error."""
    ours, theirs = socket.socketpair()
    reader, client = await asyncio.open_connection(sock=theirs)
    server_reader, writer = await asyncio.open_connection(sock=ours)
    http, large = h11.Connection(h11.SERVER), bytes(4_000_000)
    http.receive_data(post("/v3/watch", b""))
    http.next_event()
    exchange = Http1Exchange(http, server_reader, writer, None, HttpLimits(), None)
    await exchange.begin(200, ())
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(exchange.send(large), 0.05)  # nobody reads yet

    async def end():
        await exchange.send(b"error")
        await exchange.finish()

    async with asyncio.timeout(30), asyncio.TaskGroup() as tasks:
        tasks.create_task(end())
        assert [chunk async for chunk in chunks_of(reader)] == [large, b"error"]
    writer.close()
    client.close()


async def test_a_body_without_end_is_refused():
    async with served() as (port, _):
        head = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: 100000000\r\n\r\n"
        answer = await response_to(port, head + bytes(2_000_000), until=b"\r\n")
        assert answer.startswith(b"HTTP/1.1 429 ")


async def test_a_host_that_is_not_listed_is_refused():
    async with served(hosts=("Kvshim.test",)) as (port, _):
        wire = b"GET /version HTTP/1.1\r\nHost: %s\r\n\r\n"
        assert b" 421 " in await response_to(port, wire % b"evil.test:80", until=b"\r\n")
        for host in (b"Kvshim.test:80", b"kvshim.test"):
            assert b" 200 " in await response_to(port, wire % host, until=b"\r\n")


async def test_the_server_stops_though_a_watcher_keeps_its_connection():
    async with asyncio.timeout(5):
        async with served() as (port, _):
            _, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(post("/v3/watch", b'{"create_request":{}}'))
            await asyncio.sleep(0.2)
    writer.close()


async def test_an_error_that_quotes_half_a_character_is_answered():
    async with served() as (port, _):
        answer = await response_to(port, post("/v3/kv/range", b'{"key":"\\ud800"}'), until=b"}")
        assert answer.startswith(b"HTTP/1.1 400 ")
        assert b"\\ud800" in answer


async def test_a_head_request_to_the_gateway_gets_a_status_without_a_body():
    head = b"HEAD /v3/kv/range HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"
    async with served() as (port, _):
        answer = await response_to(port, head)
        assert answer.startswith(b"HTTP/1.1 501 ")
        assert answer.endswith(b"\r\n\r\n")


async def test_txn_with_too_many_operations_is_refused_before_it_is_converted(monkeypatch):
    monkeypatch.delattr("kvshim.serving.gateway.gateway.parse")
    body = json.dumps({"success": [{}] * 129}).encode()
    async with served() as (port, _):
        answer = await response_to(port, post("/v3/kv/txn", body), until=b"}")
    assert answer.startswith(b"HTTP/1.1 400 ")
    assert answer.endswith(b'{"code":3,"message":"etcdserver: too many operations in txn request"}')
