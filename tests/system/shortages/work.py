"""Each kind of work that clients and operators give a node. Test's thread."""

import hashlib
import json
import socket
from collections.abc import Callable, Sequence
from http.client import HTTPConnection
from typing import Any

from kvshim.cluster.operator.admin_socket import SOCKET_NAME
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import EtcdClient, WatchStream
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node
from tests.system.shortages.shortages import STORE_BYTES

KEYS = 200
"""More than the event loop lists by itself."""
SECONDS_MAX = 60.0


class Refused(Exception):
    """The node has answered a command or a page with an error."""


def fill(etcd: EtcdClient) -> None:
    """Write a store of `STORE_BYTES`."""
    for put in [etcd.put_later(b"big/%d" % n, bytes(STORE_BYTES // KEYS)) for n in range(KEYS)]:
        put.result()


class Work:
    """Connects at once, so that the work reaches a node that can no longer accept connections."""

    def __init__(self, node: Node, name: str) -> None:
        self._node, self._name = node, name
        self._etcd = EtcdClient(f"127.0.0.1:{node.client}")
        self._live = self._watch()
        self._http = HTTPConnection("127.0.0.1", node.client, timeout=SECONDS_MAX)
        self._page("/version")
        self._admin = socket.socket(socket.AF_UNIX)
        self._admin.settimeout(SECONDS_MAX)
        self._admin.connect(str(node.data / SOCKET_NAME))
        self._command("commit")

    def close(self) -> None:
        for connection in (self._live, self._etcd, self._http, self._admin):
            connection.close()

    def essential(self) -> Sequence[Callable[[], None]]:
        """The work that succeeds even during a shortage."""
        return (self.write_and_watch, self.lists, self.late_watches, self.lease, self.compact)

    def refusable(self) -> Sequence[Callable[[], None]]:
        """The work that may need a new thread, process or file."""
        return (self.gateway, self.status, self.backup, self.add_node, self.save, self.log_in)

    def write_and_watch(self) -> None:
        revision = self._etcd.put(b"live").header.revision
        assert self._live.events(1)[0].kv.mod_revision == revision

    def lists(self) -> None:
        call = "etcdserverpb.KV/Range", pb.RangeRequest(key=b"big/", range_end=b"big0")
        for answer in [self._etcd.call_later(*call, pb.RangeResponse) for _ in range(4)]:
            assert len(answer.result().kvs) == KEYS

    def late_watches(self) -> None:
        streams = [WatchStream(self._etcd.channel) for _ in range(3)]
        for number, stream in enumerate(streams):  # different ranges do not share a read
            stream.create(b"big/", b"big%d" % number, start_revision=10)
        for stream in streams:
            assert stream.events(KEYS - 8)[-1].kv.mod_revision == KEYS + 1
            stream.close()

    def lease(self) -> None:
        kept, expiring = self._etcd.grant(600).ID, self._etcd.grant(1).ID
        assert self._etcd.keep_alive(kept)[0].TTL == 600
        wait_until(lambda: self._etcd.time_to_live(expiring).TTL < 0, SECONDS_MAX, every=0.1)

    def compact(self) -> None:
        revision = max(self._etcd.hash_kv().compact_revision, 1) + 1
        self._etcd.compact(revision, physical=True)

    def metrics(self) -> None:
        assert b"\netcd_server_has_leader 1" in self._page("/metrics")

    def process_metrics(self) -> None:
        assert b"\nprocess_resident_memory_bytes " in self._page("/metrics")

    def gateway(self) -> None:
        assert b"revision" in self._page("/v3/kv/range", '{"key": "YQ=="}')

    def status(self) -> None:
        assert self._command("status")["members"]

    def backup(self) -> None:
        if not (made := self._command("backup-now"))["proved"]:
            raise Refused(made["reason"])

    def add_node(self) -> None:
        assert self._command("add-node", address=f"127.0.0.1:{self._node.peer}")["line"]

    def save(self) -> None:
        method = self._etcd.channel.unary_stream(
            "/etcdserverpb.Maintenance/Snapshot", None, pb.SnapshotResponse.FromString
        )
        *pieces, last = method(b"", timeout=SECONDS_MAX)
        assert last.blob == hashlib.sha256(b"".join(piece.blob for piece in pieces)).digest()

    def log_in(self) -> None:
        """Needs `add_root`. The password is hashed before authentication is switched on."""
        self._auth("UserChangePassword", name="root", password=self._name)
        self._etcd.call_raw("etcdserverpb.Auth/AuthEnable")
        login = pb.AuthenticateRequest(name="root", password=self._name)
        answer = self._etcd.call("etcdserverpb.Auth/Authenticate", login, pb.AuthenticateResponse)
        self._etcd.call_raw("etcdserverpb.Auth/AuthDisable", metadata=[("token", answer.token)])
        self._live.close()  # authentication has ended it
        self._live = self._watch()

    def add_root(self) -> None:
        self._auth("UserAdd", name="root", password=self._name)
        self._auth("UserGrantRole", user="root", role="root")

    def _watch(self) -> WatchStream:
        stream = WatchStream(self._etcd.channel)
        stream.create(b"live")
        return stream

    def _auth(self, method: str, **fields: str) -> None:
        request = getattr(pb, f"Auth{method}Request")(**fields)
        self._etcd.call_raw(f"etcdserverpb.Auth/{method}", request.SerializeToString())

    def _page(self, path: str, body: str | None = None) -> bytes:
        self._http.request("POST" if body else "GET", path, body)
        response = self._http.getresponse()
        page = response.read()
        if response.status != 200:
            raise Refused(page)
        return page

    def _command(self, name: str, **arguments: str) -> Any:
        self._admin.sendall(json.dumps({"call": name, "arguments": arguments}).encode() + b"\n")
        with self._admin.makefile("rb") as answers:
            answer = json.loads(answers.readline())
        if "error" in answer:
            raise Refused(answer["error"])
        return answer["result"]
