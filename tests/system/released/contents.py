"""The data that a released store holds: writing it, and describing what a node serves."""

import hashlib
import json
from base64 import b64encode
from collections.abc import Iterable, Mapping
from contextlib import closing
from typing import Any

import grpc
import pytest

from kvshim.pb.etcd import auth_pb2
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.grpc_client import ALL, EtcdClient, prefix_end
from tests.system.released.nodes import Node

State = Mapping[str, Any]
"""See `state_of`. A recorded state may lack keys; these are not compared."""

PASSWORDS = {"root": "secret", "bob": "builder"}
LEASE_SECONDS = 100_000
CONTENT = ("keys", "content", "leases", "users")
"""The part of a state that a restore keeps: it raises the revision and compacts the history."""


class Client(EtcdClient):
    """A client that can log in."""

    def __init__(self, node: Node, user: str | None = None) -> None:
        super().__init__(node.target)
        self._metadata: list[tuple[str, str]] = []
        if user is not None:
            login = pb.AuthenticateRequest(name=user, password=PASSWORDS[user])
            self._metadata.append(("token", self.auth(login, "Authenticate").token))

    def call(self, method: str, request: Any, response_type: Any, **options: Any) -> Any:
        return super().call(method, request, response_type, metadata=self._metadata, **options)

    def auth(self, request: Any, method: str) -> Any:
        response = getattr(pb, type(request).__name__.replace("Request", "Response"))
        return self.call(f"etcdserverpb.Auth/{method}", request, response)


def write_keys(node: Node, round_: str) -> None:
    """Create or update 200 keys in 20 revisions, and delete 10 of them."""
    with closing(Client(node)) as client:
        for first in range(0, 200, 10):
            puts = (
                pb.PutRequest(key=b"/registry/pods/p%04d" % n, value=round_.encode() * (n + 1))
                for n in range(first, first + 10)
            )
            client.txn(pb.RequestOp(request_put=put) for put in puts)
        client.delete(b"/registry/pods/p0190", b"/registry/pods/p0200")


def write_everything(node: Node) -> int:
    """Write a history, a compaction, leases and unusual values. Returns a past revision."""
    write_keys(node, "a")
    write_keys(node, "b")
    with closing(Client(node)) as client:
        past = client.revision() - 5
        client.compact(past - 10, physical=True)
        client.put(b"\x00\xff\n\x80\x00", b"\xff\xfe\x00\x01\x80\r")
        client.put(b"empty")
        client.put(b"large", bytes(range(250)) * 1200)
        client.put(b"leased", b"yes", lease=client.grant(LEASE_SECONDS).ID)
        client.grant(LEASE_SECONDS)
    return past


def enable_authentication(node: Node) -> None:
    """Add `root`, and `bob`, who may read `/registry`."""
    reading = auth_pb2.Permission(key=b"/registry", range_end=prefix_end(b"/registry"))
    with closing(Client(node)) as client:
        for user, role in (("root", "root"), ("bob", "reader")):
            client.auth(pb.AuthUserAddRequest(name=user, password=PASSWORDS[user]), "UserAdd")
            client.auth(pb.AuthRoleAddRequest(name=role), "RoleAdd")
            client.auth(pb.AuthUserGrantRoleRequest(user=user, role=role), "UserGrantRole")
        grant = pb.AuthRoleGrantPermissionRequest(name="reader", perm=reading)
        client.auth(grant, "RoleGrantPermission")
        client.auth(pb.AuthEnableRequest(), "AuthEnable")


def state_of(client: Client, past: Iterable[int | str] = ()) -> dict[str, Any]:
    """What a node serves, as JSON values. `past` are revisions at which keys are counted."""
    found, hashed = client.range(ALL, ALL), client.hash_kv()
    leases = [client.time_to_live(lease.ID, keys=True) for lease in client.leases().leases]
    return {
        "revision": found.header.revision,
        "compacted": hashed.compact_revision,
        "hash_kv": hashed.hash,
        "keys_at": {
            str(revision): client.range(ALL, ALL, revision=int(revision), count_only=True).count
            for revision in past
        },
        "keys": found.count,
        "content": _digest(found.kvs),
        "leases": sorted([each.grantedTTL, *map(bytes.decode, each.keys)] for each in leases),
        "users": list(client.auth(pb.AuthUserListRequest(), "UserList").users),
    }


def _digest(kvs: Iterable[Any]) -> str:
    """A hash of all keys with their values, revisions, versions and leases."""
    rows = [
        (
            b64encode(kv.key).decode(),
            b64encode(kv.value).decode() or None,
            kv.create_revision,
            kv.mod_revision,
            kv.version,
            kv.lease or None,
        )
        for kv in kvs
    ]
    return hashlib.sha256(json.dumps(rows).encode()).hexdigest()[:16]


def assert_serves(nodes: list[Node], expected: State, errors: Iterable[str] = ()) -> None:
    """The nodes serve the state and a new write, enforce permissions, and log only `errors`."""
    user = "root" if expected["users"] else None
    for node in nodes:
        with closing(Client(node, user)) as client:
            found = state_of(client, expected.get("keys_at", ()))
        assert {key: found[key] for key in expected} == expected, node.name
    if user:
        _assert_permissions(nodes[0])
    with closing(Client(nodes[0], user)) as writer, closing(Client(nodes[-1], user)) as reader:
        revision = writer.put(b"new", b"value").header.revision
        assert [(kv.value, kv.mod_revision) for kv in reader.range(b"new").kvs] == [
            (b"value", revision)
        ]
    logged = [line for node in nodes for line in node.errors()]
    assert {line["msg"] for line in logged} == set(errors), logged


def _assert_permissions(node: Node) -> None:
    with closing(Client(node)) as nobody, pytest.raises(grpc.RpcError, match="user name is empty"):
        nobody.range(b"leased")
    with closing(Client(node, "bob")) as bob:
        assert bob.list_prefix(b"/registry", count_only=True).count > 0
        with pytest.raises(grpc.RpcError, match="permission denied"):
            bob.range(b"leased")
