"""Roles in a cluster formed by joining: real processes, one of which is lost for good."""

import json
import os
import signal
import socket
import threading
import urllib.request
from contextlib import ExitStack

import pytest

from kvshim.pb.etcd import rpc_pb2
from tests.support.grpc_client import EtcdClient, WatchStream
from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import Node, command, error_of, join_all, wait_on_nodes
from tests.system.cluster.roles import SOON, NodeMaker, first, get, node, own_id, put, served_by

__all__ = ["node"]


class VoterCounter:
    """Counts the voters continuously, so that no even number goes unnoticed."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._stop = threading.Event()
        self.seen: set[int] = set()
        self._thread = threading.Thread(target=self._look, daemon=True)

    def _look(self) -> None:
        while not self._stop.wait(0.3):
            self.seen.add(self._node.voters())

    def __enter__(self) -> VoterCounter:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join(15)


@pytest.mark.nightly(part="clusters")
def test_roles_of_six_nodes_are_three_voters_two_standbys_and_a_spare(node: NodeMaker) -> None:
    a = first(node)
    b, c, d, e, f = (node(name) for name in "bcdef")
    join_all(a, [b])
    assert a.roles() == {"voter": 1, "standby": 1}
    wait_on_nodes(lambda: b.roles() == a.roles(), "the standby does not come up")
    wait_on_nodes(lambda: served_by(b) == own_id(b, a), "the standby does not serve by itself")
    assert put(b, b"by a standby", b"1") > 1
    assert get(b, b"by a standby") == b"1"
    join_all(a, [c])
    assert a.roles() == {"voter": 3}
    join_all(a, [d])
    assert a.roles() == {"voter": 3, "standby": 1}
    join_all(a, [e, f])
    assert a.members_with_role("spare") == {"f"}
    assert sum(member.isLearner for member in a.members()) == 3

    wait_on_nodes(lambda: served_by(f) != own_id(f, a), "nobody serves the clients of the spare")
    put(a, b"key", b"one")
    assert get(f, b"key") == b"one"
    client = EtcdClient(f"127.0.0.1:{f.client}")
    watch = WatchStream(client.channel)
    watch.create(b"key")
    revision = put(f, b"key", b"two")
    assert get(a, b"key") == b"two"
    event = watch.events(1)[0]
    assert (event.kv.value, event.kv.mod_revision) == (b"two", revision)
    watch.close()
    client.close()
    lease = f.ask("Lease/LeaseGrant", rpc_pb2.LeaseGrantRequest(TTL=60), rpc_pb2.LeaseGrantResponse)
    assert lease.TTL == 60
    base = f"http://127.0.0.1:{f.client}"
    with urllib.request.urlopen(f"{base}/version", timeout=10) as answer:
        assert "etcdserver" in json.load(answer)
    monitoring = f"http://127.0.0.1:{f.metrics}"
    with urllib.request.urlopen(f"{monitoring}/readyz", timeout=10) as answer:
        assert answer.status == 200
    with urllib.request.urlopen(f"{monitoring}/metrics", timeout=10) as answer:
        assert b"\netcd_server_has_leader 1" in answer.read()
    shown = command("status", "--data-dir", str(f.data))
    assert says(shown, wording("status.leader", leader="a"))
    assert "spare" in shown
    assert says(error_of("add-node", "--data-dir", str(f.data)), wording("diagnosis.ask_a_voter"))


def test_lost_voter_is_replaced_and_returns_as_a_spare(node: NodeMaker) -> None:
    a = first(node)
    others = {name: node(name) for name in "bcdef"}
    join_all(a, list(others.values()))
    put(a, b"key", b"one")
    (spare,) = a.members_with_role("spare")
    lost = others[min(a.members_with_role("voter") - {"a"})]
    number = own_id(others[spare], a)

    with VoterCounter(a) as counted:
        lost.kill()
        wait_on_nodes(
            lambda: lost.name in a.members_with_role("spare"), "the lost voter is not replaced"
        )
        assert a.members_with_role("spare") == {lost.name}
        assert a.roles() == {"voter": 3, "standby": 2, "spare": 1}
        assert spare in a.members_with_role("standby"), "the spare got no data"
        wait_on_nodes(
            lambda: served_by(others[spare]) == number, "the spare does not serve by itself"
        )
        assert get(others[spare], b"key", serializable=True) == b"one"
        put(a, b"key", b"two")

        lost.start()
        wait_on_nodes(lambda: get(lost, b"key") == b"two", "it serves nobody")
        assert a.roles() == {"voter": 3, "standby": 2, "spare": 1}
        assert served_by(lost) != own_id(lost, a)
    assert counted.seen <= {2, 3}, "one change at a time, and even only in between"

    a.kill()  # the leader: the others go on and find the spare
    b = next(each for each in others.values() if each is not lost)
    wait_on_nodes(lambda: put(b, b"key", b"three"), "nobody takes over")
    wait_on_nodes(lambda: get(lost, b"key") == b"three", "the spare found no other member")
    wait_on_nodes(
        lambda: any(m["name"] == lost.name and m["reached"] for m in b.status()),
        "the new leader does not know that the spare is there",
    )


@pytest.mark.nightly(part="clusters")
def test_spare_serves_a_burst_of_connections(node: NodeMaker) -> None:
    a, b = first(node, "a", "--voters", "1", "--standbys", "0"), node("b")
    wait_on_nodes(
        lambda: says(
            command("roles", "--data-dir", str(a.data)),
            wording("membership.roles", voters=1, standbys=0),
        ),
        "unsaid",
    )
    b.join(a.join_line())
    wait_on_nodes(lambda: served_by(b) != own_id(b, a), "nobody serves the clients of the spare")
    with ExitStack() as stack:
        address = ("127.0.0.1", b.client)
        clients = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(400)]
        for client in clients:
            client.sendall(b"GET /version HTTP/1.1\r\nHost: b\r\n\r\n")
        assert [client.recv(12) for client in clients] == [b"HTTP/1.1 200"] * len(clients)


@pytest.mark.nightly(part="clusters")
def test_lost_first_node_is_replaced_and_returns_like_any_other(node: NodeMaker) -> None:
    a = first(node)
    b, c, d = map(node, "bcd")
    join_all(a, [b, c, d])
    a.kill()
    wait_on_nodes(lambda: b.members_with_role("voter") == set("bcd"), "no standby takes over")
    command("roles", "--standbys", "0", "--data-dir", str(b.data))
    wait_on_nodes(lambda: b.members_with_role("spare") == {"a"}, "it does not become a spare")
    put(b, b"key", b"one")

    a.start()  # its store still lists it as the voter that it was
    wait_on_nodes(lambda: get(a, b"key") == b"one", "it serves nobody as a spare")
    a.kill()
    a.start()
    command("roles", "--standbys", "1", "--data-dir", str(b.data))
    # Until it has learned its role, it also answers by itself, and may then disconnect its clients.
    wait_on_nodes(lambda: get(a, b"key") == b"one", "it does not learn its role")
    wait_on_nodes(lambda: served_by(a) == own_id(a, b), "it does not serve as a standby")
    put(a, b"key", b"two")

    d.kill()
    wait_on_nodes(lambda: b.members_with_role("voter") == set("abc"), "it does not vote again")
    assert get(a, b"key") == b"two"


@pytest.mark.nightly(part="clusters")
def test_spare_can_restart_move_and_be_removed(node: NodeMaker) -> None:
    a = first(node, "a", "--voters", "1", "--standbys", "0")
    b = node("b", "--voters", "5")  # only the first node's flag sets the number for the cluster
    wait_on_nodes(
        lambda: says(
            command("roles", "--data-dir", str(a.data)),
            wording("membership.roles", voters=1, standbys=0),
        ),
        "unsaid",
    )
    b.join(a.join_line())
    wait_on_nodes(lambda: a.members_with_role("spare") == {"b"}, "it is no spare")
    put(a, b"key", b"one")
    wait_on_nodes(lambda: get(b, b"key") == b"one", "it serves nobody")

    b.kill()
    b.flags = (*SOON, "--failure-domain", "rack-2")
    b.start()
    wait_on_nodes(lambda: get(b, b"key") == b"one", "after a start it serves nobody")
    wait_on_nodes(
        lambda: [m["failure_domain"] for m in a.status() if m["name"] == "b"] == ["rack-2"],
        "the others do not learn where it is",
    )
    assert says(
        error_of("roles", "--voters", "2", "--data-dir", str(a.data)),
        wording("membership.even_voters"),
    )
    assert says(
        command("roles", "--standbys", "1", "--data-dir", str(a.data)),
        wording("membership.roles", voters=1, standbys=1),
    )
    wait_on_nodes(lambda: a.members_with_role("standby") == {"b"}, "the spare becomes no standby")
    command("roles", "--standbys", "0", "--data-dir", str(b.data))
    wait_on_nodes(lambda: a.members_with_role("spare") == {"b"}, "the standby becomes no spare")
    wait_on_nodes(lambda: get(b, b"key") == b"one", "once a spare again, it serves nobody")
    command("remove-node", "b", "--data-dir", str(a.data))
    assert a.names() == {"a"}


@pytest.mark.nightly(part="clusters")
def test_voters_are_spread_over_failure_domains(node: NodeMaker) -> None:
    a = first(node, "a", "--failure-domain", "x")
    racks = {"b": "x", "c": "x", "d": "y", "e": "y", "f": "z"}
    join_all(a, [node(name, "--failure-domain", rack) for name, rack in racks.items()])

    def voters_are_spread() -> bool:
        voters = [m["failure_domain"] for m in a.status() if m["role"] == "voter"]
        return sorted(voters) == ["x", "y", "z"]

    wait_on_nodes(voters_are_spread, "the voters share a rack")
    settled = {"voter": 3, "standby": 2, "spare": 1}
    wait_on_nodes(lambda: a.roles() == settled, "the copy that is one too many stays")
    assert voters_are_spread()


def test_spare_moves_its_clients_away_from_a_hanging_member(node: NodeMaker) -> None:
    a = first(node, "a", "--standbys", "0")
    others = {name: node(name) for name in "bcd"}
    for each in others.values():
        each.join(a.join_line())
    wait_on_nodes(lambda: a.roles() == {"voter": 3, "spare": 1}, "the roles are others")
    (name,) = a.members_with_role("spare")
    spare = others.pop(name)
    wait_on_nodes(
        lambda: served_by(spare) != own_id(spare, a), "nobody serves the clients of the spare"
    )
    put(a, b"key", b"one")
    numbers = {own_id(each, a): each for each in (a, *others.values())}

    client = EtcdClient(f"127.0.0.1:{spare.client}")
    server = numbers[client.status().header.member_id]
    os.kill(server.pid, signal.SIGSTOP)
    try:
        wait_on_nodes(lambda: answers_in_time(client), "the client stays with a member that hangs")
        assert client.status().header.member_id in numbers.keys() - {own_id(server, spare)}
    finally:
        os.kill(server.pid, signal.SIGCONT)
        client.close()


def answers_in_time(client: EtcdClient) -> bool:
    """Within a second, which is less than TCP needs to close a connection."""
    request = rpc_pb2.RangeRequest(key=b"key")
    call = client.channel.unary_unary(
        "/etcdserverpb.KV/Range",
        rpc_pb2.RangeRequest.SerializeToString,
        rpc_pb2.RangeResponse.FromString,
    )
    return bool(call(request, timeout=1).kvs[0].value == b"one")
