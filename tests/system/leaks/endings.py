"""The ways in which a connection, a stream or a call can end. Each function does it once."""

import base64
import json
import os
import socket
import ssl
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from kvshim.base.errors import Code
from kvshim.base.version import FORMAT_VERSION
from kvshim.pb.etcd import election_pb2, lock_pb2
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.serving.transport.http2.wire import PREFACE
from raft.pb import peer_pb2
from raft.transport import frames
from raft.transport.options import NEWEST_VERSION
from tests.system.leaks.wire import (
    DATA,
    SETTINGS,
    Http2,
    Port,
    client_hello,
    expect,
    frame,
    message,
    post,
    read_to_end,
    reset,
)

Endings = Mapping[str, Callable[[Port], object]]

KV, LEASE = "/etcdserverpb.KV/", "/etcdserverpb.Lease/"
WATCH, LOCK = "/etcdserverpb.Watch/Watch", "/v3lockpb.Lock/Lock"
HELD, WAITING = 1, 2
"""The leases that hold the lock `lock`, and that wait for it."""

GET = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"
HELLO = client_hello()
NOISE = b"\x00\xff not a protocol\r\n\r\n" * 3
WATCH_JSON = '{"create_request": {"key": "YQ=="}}'
LOCK_JSON = f'{{"name": "bG9jaw==", "lease": {WAITING}}}'
WATCH_KEY = message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"a")))
WATCH_HISTORY = message(
    pb.WatchRequest(
        create_request=pb.WatchCreateRequest(key=b"big/", range_end=b"big0", start_revision=1)
    )
)
LIST = message(pb.RangeRequest(key=b"big/", range_end=b"big0"))
PUT = message(pb.PutRequest(key=b"a", value=b"b"))
TAKE_LOCK = message(lock_pb2.LockRequest(name=b"lock", lease=WAITING))


def prepare(port: Port) -> None:
    """Write what the endings need: a list beyond a stream's window, and a lock that is held."""
    value = base64.b64encode(bytes(1000)).decode()
    requests = [("lease/grant", {"ID": lease, "TTL": 100_000}) for lease in (HELD, WAITING)]
    requests.append(("lock/lock", {"name": "bG9jaw==", "lease": HELD}))
    for part in range(3):
        keys = (base64.b64encode(b"big/%d/%d" % (part, n)).decode() for n in range(100))
        puts = [{"request_put": {"key": key, "value": value}} for key in keys]
        requests.append(("kv/txn", {"success": puts}))
    _post_all(port, requests)


def enable_authentication(port: Port) -> None:
    user, role = {"name": "root", "password": "p"}, {"user": "root", "role": "root"}
    _post_all(port, [("auth/user/add", user), ("auth/user/grant", role), ("auth/enable", {})])


def _post_all(port: Port, requests: Sequence[tuple[str, Mapping[str, object]]]) -> None:
    for path, body in requests:
        expect(port.send(post(f"/v3/{path}", json.dumps(body))), b" 200 ").close()


def _tcp(port: Port, data: bytes) -> socket.socket:
    sock = port.tcp()
    sock.sendall(data)
    return sock


def _half_handshake(port: Port) -> socket.socket:
    return expect(_tcp(port, HELLO), b"\x16")


def _distrusts_server(port: Port) -> None:
    with suppress(ssl.SSLCertVerificationError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(port.tcp(), server_hostname="a")
        raise AssertionError("the certificate was trusted")


def _without_certificate(port: Port) -> None:
    anonymous = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    anonymous.check_hostname, anonymous.verify_mode = False, ssl.CERT_NONE
    with suppress(ConnectionError, ssl.SSLError):
        read_to_end(Port(port.number, anonymous).send(NOISE))


def _damaged_record(port: Port) -> None:
    sock = port.send(b"")
    os.write(sock.fileno(), b"\x17\x03\x03\x00\x20" + bytes(32))
    read_to_end(sock)


def _close_notify(port: Port) -> None:
    with port.send(b"") as sock, suppress(OSError):
        assert isinstance(sock, ssl.SSLSocket)
        sock.unwrap()


TCP: Endings = {
    "port check": lambda port: port.tcp().close(),
    "port check by reset": lambda port: reset(port.tcp()),
    "noise": lambda port: read_to_end(_tcp(port, NOISE)),
}

TLS: Endings = {
    "half a hello": lambda port: _tcp(port, HELLO[:50]).close(),
    "half a handshake, closed": lambda port: _half_handshake(port).close(),
    "half a handshake, reset": lambda port: reset(_half_handshake(port)),
    "distrusts the server": _distrusts_server,
    "no certificate": _without_certificate,
    "handshake, reset": lambda port: reset(port.send(b"")),
    "handshake, close_notify": _close_notify,
    "damaged record": _damaged_record,
}

HTTP: Endings = {
    "page, closed": lambda port: expect(port.send(GET), b"etcdserver").close(),
    "page, reset": lambda port: reset(expect(port.send(GET), b"etcdserver")),
    "page, closed by the node": lambda port: read_to_end(
        port.send(GET.replace(b"Host", b"Connection: close\r\nHost"))
    ),
    "page, unread": lambda port: reset(port.send(GET.replace(b"version", b"health"))),
    "no such page": lambda port: expect(port.send(post("/nothing", "")), b" 404 ").close(),
    "bad request": lambda port: expect(port.send(NOISE), b" 400 ").close(),
    "half a head, closed": lambda port: port.send(GET[:20]).close(),
    "half a head, reset": lambda port: reset(expect(port.send(GET + GET[:20]), b"etcdserver")),
}


def _gateway(path: str, body: str, answer: bytes, *headers: str) -> Callable[[Port], socket.socket]:
    return lambda port: expect(port.send(post(f"/v3/{path}", body, *headers)), answer)


def _half_body(port: Port, path: str = "/v3/kv/put") -> socket.socket:
    return expect(port.send(post(path, "{}", "Expect: 100-continue")[:-2]), b" 100 ")


_watch = _gateway("watch", WATCH_JSON, b"created")

GATEWAY: Endings = {
    "put": lambda port: _gateway("kv/put", '{"key": "YQ=="}', b" 200 ")(port).close(),
    "bad JSON": lambda port: _gateway("kv/put", '{"key": 1', b" 400 ")(port).close(),
    "no such lease": lambda port: _gateway("lease/revoke", '{"ID": 9}', b" 404 ")(port).close(),
    "half a body, closed": lambda port: _half_body(port).close(),
    "half a body, reset": lambda port: reset(_half_body(port)),
    "half a stream's body, reset": lambda port: reset(_half_body(port, "/v3/watch")),
    "watch, closed": lambda port: _watch(port).close(),
    "watch, reset": lambda port: reset(_watch(port)),
    "watch, timed out": lambda port: _gateway("watch", WATCH_JSON, b'"error"', "Grpc-Timeout: 5m")(
        port
    ).close(),
    "lock, timed out": lambda port: _gateway("lock/lock", LOCK_JSON, b" 504 ", "Grpc-Timeout: 5m")(
        port
    ).close(),
    "lock, closed": lambda port: port.send(post("/v3/lock/lock", LOCK_JSON)).close(),
    # Several at once are refused.
    "snapshot, reset": lambda port: reset(_gateway("maintenance/snapshot", "{}", b'{"')(port)),
}


def _open(port: Port, path: str, body: bytes) -> socket.socket:
    return Http2(port).call(path, body, ends=path != WATCH).first_answer().sock


def _protocol_error(port: Port) -> None:
    sock = _open(port, WATCH, WATCH_KEY)
    sock.sendall(frame(DATA, 0, 0))
    expect(sock, b"\x07\x00\x00\x00\x00\x00").close()  # GOAWAY


GRPC: Endings = {
    "half a preface": lambda port: port.send(PREFACE[:10]).close(),
    "no call": lambda port: expect(port.send(PREFACE + frame(SETTINGS, 0, 0)), b"\x04").close(),
    "protocol error": _protocol_error,
    "watch, closed": lambda port: _open(port, WATCH, WATCH_KEY).close(),
    "watch, reset": lambda port: reset(_open(port, WATCH, WATCH_KEY)),
    "list, reset": lambda port: reset(_open(port, KV + "Range", LIST)),
    "put, closed": lambda port: Http2(port).call(KV + "Put", PUT).sock.close(),
    "half a message": lambda port: Http2(port).call(KV + "Put", PUT[:7], ends=False).sock.close(),
}

Call = Callable[[Http2], None]


def _ends(status: int, path: str, body: bytes, *, ends: bool = True, **headers: str) -> Call:
    def call(connection: Http2) -> None:
        assert connection.call(path, body, ends=ends, **headers).status() == status

    return call


def _cancelled(path: str, body: bytes, *, ends: bool = True, **headers: str) -> Call:
    return lambda connection: (
        connection.call(path, body, ends=ends, **headers).first_answer().cancel()
    )


def _cancelled_at_once(path: str, body: bytes) -> Call:
    return lambda connection: connection.call(path, body).cancel()


_GET_KEY = message(pb.RangeRequest(key=b"a"))
_JSON = {"content_type": "application/json"}
_TOO_LARGE = b"\0\x10\0\0\0"
_RENEW = message(pb.LeaseKeepAliveRequest(ID=HELD))

CALLS: Mapping[str, Call] = {
    "put": _ends(Code.OK, KV + "Put", PUT),
    "no key": _ends(Code.INVALID_ARGUMENT, KV + "Put", message(b"")),
    "no such lease": _ends(Code.NOT_FOUND, KV + "Put", message(pb.PutRequest(key=b"a", lease=9))),
    "revoke no lease": _ends(Code.NOT_FOUND, LEASE + "LeaseRevoke", message(b"\x08\x09")),
    "future key": _ends(
        Code.OUT_OF_RANGE, KV + "Range", message(pb.RangeRequest(key=b"a", revision=1 << 40))
    ),
    "future list": _ends(
        Code.OUT_OF_RANGE,
        KV + "Range",
        message(pb.RangeRequest(key=b"a", range_end=b"z", revision=1 << 40)),
    ),
    "login": _ends(Code.FAILED_PRECONDITION, "/etcdserverpb.Auth/Authenticate", message(b"")),
    "no such method": _ends(Code.UNIMPLEMENTED, KV + "Nothing", PUT),
    "malformed": _ends(Code.INTERNAL, KV + "Put", message(b"\xff")),
    "malformed watch": _ends(Code.INTERNAL, WATCH, WATCH_KEY + message(b"\xff")),
    "too large": _ends(Code.RESOURCE_EXHAUSTED, KV + "Put", _TOO_LARGE),
    "too large watch": _ends(Code.RESOURCE_EXHAUSTED, WATCH, WATCH_KEY + _TOO_LARGE),
    "too large renewal": _ends(Code.RESOURCE_EXHAUSTED, LEASE + "LeaseKeepAlive", _TOO_LARGE),
    "renewal": _ends(Code.OK, LEASE + "LeaseKeepAlive", _RENEW),
    "watch, timed out": _ends(Code.DEADLINE_EXCEEDED, WATCH, WATCH_KEY, grpc_timeout="5m"),
    "lock, timed out": _ends(Code.DEADLINE_EXCEEDED, LOCK, TAKE_LOCK, grpc_timeout="5m"),
    "put, cancelled": _cancelled_at_once(KV + "Put", PUT),
    "get, cancelled": _cancelled_at_once(KV + "Range", _GET_KEY),
    "lock, cancelled": _cancelled_at_once(LOCK, TAKE_LOCK),
    "watch, cancelled at once": _cancelled_at_once(WATCH, WATCH_KEY),
    "watch, cancelled": _cancelled(WATCH, WATCH_KEY, ends=False),
    "watch of history, cancelled": _cancelled(WATCH, WATCH_HISTORY, ends=False),
    "renewal, cancelled": _cancelled(LEASE + "LeaseKeepAlive", _RENEW, ends=False),
    "list, cancelled": _cancelled(KV + "Range", LIST),
    "observe, cancelled": _cancelled(
        "/v3electionpb.Election/Observe", message(election_pb2.LeaderRequest(name=b"lock"))
    ),
    "health, cancelled": _cancelled("/grpc.health.v1.Health/Watch", message(b"")),
    "gateway, bad JSON": _ends(400, "/v3/kv/put", b"{", **_JSON),
    "gateway, watch cancelled": _cancelled("/v3/watch", WATCH_JSON.encode(), **_JSON),
}

WITHOUT_LEADER: Mapping[str, Call] = {
    "put, timed out": _ends(Code.DEADLINE_EXCEEDED, KV + "Put", PUT, grpc_timeout="5m"),
    "get, timed out": _ends(Code.DEADLINE_EXCEEDED, KV + "Range", _GET_KEY, grpc_timeout="5m"),
    "renewal, timed out": _ends(
        Code.DEADLINE_EXCEEDED, LEASE + "LeaseKeepAlive", _RENEW, grpc_timeout="5m"
    ),
    "put, refused": _ends(Code.UNAVAILABLE, KV + "Put", PUT, hasleader="true"),
    "watch, refused": _ends(Code.UNAVAILABLE, WATCH, WATCH_KEY, hasleader="true"),
    "health": _ends(503, "/health", b"", **_JSON, **{":method": "GET"}),
}

WITH_AUTHENTICATION: Mapping[str, Call] = {
    "no user": _ends(Code.INVALID_ARGUMENT, KV + "Put", PUT),
    "put, bad token": _ends(Code.UNAUTHENTICATED, KV + "Put", PUT, token="a.1"),
    "get, bad token": _ends(Code.UNAUTHENTICATED, KV + "Range", _GET_KEY, token="a.1"),
    "watch, bad token": _cancelled(WATCH, WATCH_KEY, ends=False, token="a.1"),
    "renewal, bad token": _ends(
        Code.UNAUTHENTICATED, LEASE + "LeaseKeepAlive", _RENEW, token="a.1"
    ),
    "bad password": _ends(
        Code.INVALID_ARGUMENT,
        "/etcdserverpb.Auth/Authenticate",
        message(pb.AuthenticateRequest(name="root", password="no")),
    ),
}


def _hello(port: Port, **fields: int) -> socket.socket:
    hello = peer_pb2.Hello(
        oldest_version=1,
        newest_version=NEWEST_VERSION,
        purpose="CALLS",
        format_version=FORMAT_VERSION,
        **fields,
    )
    sock = port.send(frames.frame(frames.FrameKind.HELLO, hello.SerializeToString()))
    return expect(sock, bytes([frames.FrameKind.HELLO_ANSWER]))


def _refused_call(port: Port) -> socket.socket:
    sock = _hello(port)
    request = peer_pb2.CallRequest(id=1, method="status", timeout_ms=1000)
    sock.sendall(frames.frame(frames.FrameKind.CALL_REQUEST, request.SerializeToString()))
    return expect(sock, b"not-a-member")


PEER: Endings = {
    "half a frame": lambda port: port.send(b"\0\0\0\x09\x01").close(),
    "no member": lambda port: read_to_end(port.send(GET)),
    "another cluster": lambda port: read_to_end(_hello(port, cluster_id=7, member_id=7)),
    "refused call, closed": lambda port: _refused_call(port).close(),
    "refused call, reset": lambda port: reset(_refused_call(port)),
}


def fall_silent(port: Port) -> list[socket.socket]:
    """Connections that the node has to end by a timeout, at each step before a request."""
    silent = [port.tcp(), port.send(b"P")]
    return [*silent, _half_handshake(port)] if port.tls else silent
