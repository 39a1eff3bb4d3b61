"""The real process serves busy clients, and reports the limits that they reach."""

import asyncio
import json
import re
import socket
import ssl
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from kvshim.limits import Limit
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.transport.connection_limit import PROBES_MAX
from tests.node.limited_nodes import limited, page, takes_a_put
from tests.serving.transport.http2 import peer as p
from tests.serving.transport.http2.connections import GREETING, connected
from tests.serving.transport.http2.peer import Peer, message, raw_frame
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.ports import free_ports
from tests.support.waiting import wait_until

pytestmark = pytest.mark.long

UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE
UNVERIFIED.set_alpn_protocols(["h2", "http/1.1"])


class WithTls(Datastore):
    """A server that has a second port for clients, with TLS."""

    secure_port = 0

    def command(self) -> list[str]:
        self.secure_port = self.secure_port or free_ports(1)[0]
        urls = f"{self.client_url},https://127.0.0.1:{self.secure_port}"
        return [*Datastore.command(self), f"--listen-client-urls={urls}", "--auto-tls"]


def hits(store: Datastore) -> dict[str, int]:
    found = re.findall(r'kvshim_limit_hits_total\{limit="(\w+)"\} (\S+)', page(store, "/metrics"))
    assert len(found) == len(Limit)
    return {name: int(float(count)) for name, count in found if float(count)}


def logged(store: Datastore) -> list[str]:
    lines = store.log.read_text().splitlines()
    return sorted(json.loads(line)["limit"] for line in lines if LogEvent.LIMIT_REACHED in line)


def hold(clients: ExitStack, port: int, count: int, first_bytes: bytes = GREETING) -> None:
    for _ in range(count):
        clients.enter_context(socket.create_connection(("127.0.0.1", port))).sendall(first_bytes)


def answer(sock: socket.socket, *paths: str) -> bytes:
    """All that comes until the server closes the connection."""
    with sock, sock.makefile("rb") as stream:
        sock.sendall(b"".join(b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n" % x.encode() for x in paths))
        try:
            return stream.read()
        except ConnectionResetError:
            return b""


def dial(port: int) -> socket.socket:
    return socket.create_connection(("127.0.0.1", port), timeout=20)


async def test_10500_streams_of_one_client_are_served_and_closed_at_once(tmp_path: Path) -> None:
    peer, ids = Peer(), range(1, 21_000, 2)
    create = rpc_pb2.WatchRequest(create_request=rpc_pb2.WatchCreateRequest(key=b"k"))

    def call(stream_id: int, method: str, request: bytes) -> bytes:
        block = peer.encoder.encode(p.request_headers(f"/etcdserverpb.{method}"))
        headers = raw_frame(p.HEADERS, p.END_HEADERS, stream_id, block)
        return headers + raw_frame(p.DATA, 0, stream_id, message(request))

    async def frame() -> tuple[int, bytes]:
        head = await reader.readexactly(9)
        payload = await reader.readexactly(int.from_bytes(head[:3]))
        assert head[3] != p.GOAWAY, payload
        return head[3], payload

    with Datastore(Kind.KVSHIM, tmp_path) as store:
        async with connected(store.client_port) as (reader, writer), asyncio.timeout(90):
            writer.write(GREETING + raw_frame(p.WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4)))
            writer.write(b"".join(call(n, "Watch/Watch", create.SerializeToString()) for n in ids))
            created = 0
            while created < len(ids):
                kind, payload = await frame()
                assert kind != p.RST_STREAM
                created += kind == p.DATA
            writer.write(b"".join(raw_frame(p.RST_STREAM, 0, n, (8).to_bytes(4)) for n in ids))
            put = rpc_pb2.PutRequest(key=b"other").SerializeToString()
            writer.write(call(21_001, "KV/Put", put))
            while kind != p.HEADERS:
                kind, payload = await frame()
            kind, payload = await frame()
            assert rpc_pb2.PutResponse.FromString(payload[5:]).header.revision == 2
        assert hits(store) == {}


def test_a_burst_of_large_puts_is_served(tmp_path: Path) -> None:
    value = bytes(1_500_000)
    with Datastore(Kind.KVSHIM, tmp_path, ["--max-buffer-bytes=100MiB"]) as store:
        client = EtcdClient(store.target)
        put = client.channel.unary_unary("/etcdserverpb.KV/Put")
        request = rpc_pb2.PutRequest(key=b"k", value=value).SerializeToString()
        for future in [put.future(request, timeout=100) for _ in range(120)]:
            future.result()
        assert client.revision() == 121
        client.close()
        assert hits(store) == {}


def test_a_limit_refuses_one_request_and_is_logged_once_and_counted(tmp_path: Path) -> None:
    with (
        Datastore(Kind.KVSHIM, tmp_path, ["--max-client-streams=3"]) as store,
        ExitStack() as stack,
    ):
        client = EtcdClient(store.target)
        stack.callback(client.close)
        for _ in range(3):
            with pytest.raises(grpc.RpcError, match="request is too large"):
                client.put(b"k", bytes(1_600_000))
        body = json.dumps({"key": "aw==", "value": "A" * 2_200_000}).encode()
        with pytest.raises(OSError, match="400"):
            urllib.request.urlopen(f"{store.client_url}/v3/kv/put", body, timeout=20)
        first, second = (stack.enter_context(client.watch_stream()) for _ in range(2))
        first.create(b"k")
        second.create(b"k")
        with client.watch_stream() as third:
            third.create(b"k")
            for _ in range(5):
                with pytest.raises(grpc.RpcError, match="too many requests"):
                    client.put(b"k")
        assert hits(store) == {"request_bytes": 4, "streams": 5}
        wait_until(lambda: logged(store) == ["request_bytes", "streams"])
        wait_until(lambda: takes_a_put(store))
        second.send_create(b"key", start_revision=1)
        assert second.next().created, "the connection and its other calls continue"


def test_flags_set_the_limits_of_memory(tmp_path: Path) -> None:
    flags = ("--max-buffer-bytes=4MiB", "--max-watch-bytes=1MiB")
    with Datastore(Kind.KVSHIM, tmp_path, flags) as store, ExitStack() as stack:
        client = EtcdClient(store.target)
        stack.callback(client.close)
        client.put(b"k", bytes(600_000))
        with pytest.raises(OSError, match="429"):
            urllib.request.urlopen(f"{store.client_url}/v3/kv/range", b'{"key":"aw=="}', timeout=20)
        watch = stack.enter_context(client.watch_stream())
        assert watch.create(b"k" * 300_000).cancel_reason == "etcdserver: too many requests"
        assert hits(store) == {"response_bytes": 1, "watchers": 1}


def test_a_flag_sets_the_limit_of_passwords_that_wait(tmp_path: Path) -> None:
    with Datastore(Kind.KVSHIM, tmp_path, ["--max-pending-logins=1", "--bcrypt-cost=13"]) as store:
        client = EtcdClient(store.target)
        add = client.channel.unary_unary("/etcdserverpb.Auth/UserAdd")
        requests = [rpc_pb2.AuthUserAddRequest(name=name, password="p") for name in "abc"]
        calls = [add.future(request.SerializeToString(), timeout=60) for request in requests]
        refused = [call for call in calls if call.code() is grpc.StatusCode.RESOURCE_EXHAUSTED]
        client.close()
        assert 0 < len(refused) < len(calls)
        assert hits(store) == {"logins": len(refused)}


def test_probes_are_answered_when_clients_hold_all_connections(tmp_path: Path) -> None:
    store = WithTls(Kind.KVSHIM, tmp_path, ("--max-client-connections=5",))
    store.start()
    plain, secure = store.client_port, store.secure_port
    try:
        with ExitStack() as clients:
            hold(clients, plain, 10)
            hold(clients, plain, 2 * PROBES_MAX, b"")
            hold(clients, store.metrics_port, 64, b"GET /version HTTP/1.1\r\nHost: x\r\n\r\n")
            for path in ("/livez", "/readyz?verbose", "/health"):
                for sock in (plain, store.metrics_port):
                    assert answer(dial(sock), path).startswith(b"HTTP/1.1 200 ")
                secured = UNVERIFIED.wrap_socket(dial(secure))
                assert secured.selected_alpn_protocol() == "http/1.1"
                assert answer(secured, path).startswith(b"HTTP/1.1 200 ")
            assert answer(dial(plain), "/version") == b""
            assert answer(dial(plain), "/livez", "/version").count(b"HTTP/1.1 ") == 1
            assert hits(store).keys() == {"connections", "metrics_connections"}
            wait_until(lambda: logged(store) == ["connections", "metrics_connections"])
            assert LogEvent.CONNECTION_REJECTED in store.log.read_text()
        wait_until(lambda: takes_a_put(store))
    finally:
        store.stop()


def test_probes_are_answered_when_open_files_are_the_limit(tmp_path: Path) -> None:
    store = limited(tmp_path, "256:256")
    try:
        with ExitStack() as clients:
            hold(clients, store.client_port, 400)
            hold(clients, store.client_port, 200, b"")
            for path in ("/livez", "/readyz"):
                assert answer(dial(store.client_port), path).startswith(b"HTTP/1.1 200 ")
        assert LogEvent.ACCEPT_FAILED not in store.log.read_text()
    finally:
        store.stop()
