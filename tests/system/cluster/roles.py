"""Nodes that join by a token, and the member that serves their clients."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from kvshim.pb.etcd import rpc_pb2
from tests.system.cluster.joined_nodes import Node, wait_on_nodes

SOON = ("--replace-after", "3s")
NodeMaker = Callable[..., Node]


@pytest.fixture
def node(tmp_path: Path) -> Iterator[NodeMaker]:
    """Makes nodes that replace lost members soon."""
    made: list[Node] = []

    def make(name: str, *flags: str) -> Node:
        made.append(Node(tmp_path, name, *SOON, *flags))
        return made[-1]

    yield make
    for each in made:
        each.kill()


def first(make: NodeMaker, name: str = "a", *flags: str) -> Node:
    """A cluster of one node."""
    found = make(name, *flags)
    found.start()
    wait_on_nodes(lambda: found.voters() == 1, "the first node does not come up")
    return found


def put(node: Node, key: bytes, value: bytes) -> int:
    response = node.ask("KV/Put", rpc_pb2.PutRequest(key=key, value=value), rpc_pb2.PutResponse)
    return int(response.header.revision)


def get(node: Node, key: bytes, *, serializable: bool = False) -> bytes:
    request = rpc_pb2.RangeRequest(key=key, serializable=serializable)
    found = node.ask("KV/Range", request, rpc_pb2.RangeResponse).kvs
    return bytes(found[0].value) if found else b""


def served_by(node: Node) -> int:
    """The member that answers the clients of a node."""
    status = node.ask("Maintenance/Status", rpc_pb2.StatusRequest(), rpc_pb2.StatusResponse)
    return int(status.header.member_id)


def own_id(node: Node, asked: Node) -> int:
    return next(int(str(m["id"]), 16) for m in asked.status() if m["name"] == node.name)
