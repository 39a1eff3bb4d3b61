"""Nodes that join by one command: three real processes, with automatic certificates and roles."""

import json
import re
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.program import KVSHIM
from tests.system.cluster.joined_nodes import Node, command, error_of, run, wait_on_nodes

SERVICE = re.compile(pattern(wording("join.service_line_follows")) + r"\n  kvshim (.*)\n")


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[Node]]:
    made = [Node(tmp_path, name) for name in ("one", "two", "three", "four")]
    yield made
    for node in made:
        node.kill()


def test_join_forms_a_cluster_that_survives_its_first_node(nodes: list[Node]) -> None:
    one, two, three, four = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    one.ask("KV/Put", rpc_pb2.PutRequest(key=b"a", value=b"b"), rpc_pb2.PutResponse)

    two.join(one.join_line())
    wait_on_nodes(lambda: "two" in one.names(), "the second node does not join")
    assert one.voters() == 1, "two voters would be worse than one"
    stranger = rpc_pb2.MemberAddRequest(peerURLs=["http://127.0.0.1:1"])
    with pytest.raises(
        grpc.RpcError, match=pattern(wording("membership.add_needs_token", "kvshim add-node"))
    ):
        one.ask("Cluster/MemberAdd", stranger, rpc_pb2.MemberAddResponse)
    three.join(one.join_line())
    wait_on_nodes(lambda: one.voters() == 3, "the joined nodes get no votes")
    range_request = rpc_pb2.RangeRequest(key=b"a")
    assert three.ask("KV/Range", range_request, rpc_pb2.RangeResponse).kvs[0].value == b"b"
    key = two.data / "pki" / "ca.key"
    wait_on_nodes(key.exists, "the CA's key is on one node only")
    for secret in ("ca.key", "node.pem"):
        assert (two.data / "pki" / secret).stat().st_mode & 0o777 == 0o600

    for node in (one, two):  # the leader, and a follower that asks it
        shown = json.loads(command("status", "--data-dir", str(node.data), "-o", "json"))
        assert [m["name"] for m in shown["members"] if m["leads"]] == ["one"]
        assert {m["role"] for m in shown["members"]} == {"voter"}
        assert all(m["reached"] and m["lag_entries"] < 10 for m in shown["members"])
        assert shown["quorum"]["failures_tolerated"] == 1
    assert says(
        command("status", "--data-dir", str(three.data)),
        wording("status.failures_tolerated", count=1, or_more=""),
    )

    one.kill()
    put = rpc_pb2.PutRequest(key=b"c", value=b"d")
    wait_on_nodes(lambda: two.ask("KV/Put", put, rpc_pb2.PutResponse), "nobody takes over")
    gone = next(member for member in two.members() if member.name == "one")
    command("remove-node", f"{gone.ID:x}", "--data-dir", str(two.data))
    # Every joined node listens for peers.
    four.join(command("add-node", "--data-dir", str(two.data)))
    wait_on_nodes(
        lambda: "four" in two.names() and two.voters() == 3, "no node takes the place of the first"
    )


@pytest.mark.nightly(part="clusters")
def test_joined_node_with_a_closed_peer_port_gets_no_vote(nodes: list[Node]) -> None:
    one, closed, three, four = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    closed.join(one.join_line(), *free_ports(1))
    wait_on_nodes(lambda: "two" in one.names(), "it does not join")
    put = rpc_pb2.PutRequest(key=b"a", value=b"b")
    wait_on_nodes(
        lambda: closed.ask("KV/Put", put, rpc_pb2.PutResponse), "its clients are not served"
    )
    three.join(one.join_line())
    wait_on_nodes(lambda: "three" in one.names(), "the third node does not join")
    four.join(one.join_line())
    wait_on_nodes(
        lambda: one.members_with_role("voter") == {"one", "three", "four"},
        "the others do not make three",
    )
    assert [m["name"] for m in one.status() if not m["reached"]] == ["two"]
    why = wording("diagnosis.one_way", name="two", failure="https://127.0.0.1:")
    here = ("--data-dir", str(four.data))  # a new node waits before it reports others
    wait_on_nodes(lambda: says(command("status", *here), why), "its closed port is not told of")
    told = one.log.read_text().splitlines()
    admitted = [n for n, line in enumerate(told) if LogEvent.JOIN_ADMITTED in line]
    votes = [n for n, line in enumerate(told) if LogEvent.ROLE_CHANGED in line]
    assert len(votes) == 2
    assert admitted[-1] < votes[0], "two of three voted, although one cannot be reached"
    three.kill()
    assert one.ask("KV/Put", put, rpc_pb2.PutResponse).header.revision > 1
    wait_on_nodes(
        lambda: sum(not m["reached"] for m in one.status()) == 2, "its death is not noticed"
    )
    said = error_of("remove-node", "four", "--data-dir", str(one.data))
    assert says(said, wording("membership.would_lose_quorum", leaving="four", names="three"))
    command("remove-node", "three", "--data-dir", str(one.data))


@pytest.mark.ci
def test_join_needs_only_the_printed_line(nodes: list[Node]) -> None:
    one, *_ = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    assert LogEvent.PEERS_LISTENING not in one.log.read_text()
    line = one.join_line()
    (listens,) = [
        each for each in one.log.read_text().splitlines() if LogEvent.PEERS_LISTENING in each
    ]
    assert f"https://127.0.0.1:{one.peer}" in listens
    assert re.fullmatch(rf"kvshim join 127\.0\.0\.1:{one.peer}#\S+", line.strip())
    again = command("add-node", "--data-dir", str(one.data))
    assert again.split("#")[0] == line.split("#")[0]
    elsewhere = ("--address", f"127.0.0.1:{nodes[1].peer}")
    moved = command("add-node", "--data-dir", str(one.data), *elsewhere)
    assert moved.startswith(f"kvshim join 127.0.0.1:{nodes[1].peer}#")


def test_join_repeated_under_another_name_renames_the_member(nodes: list[Node]) -> None:
    one, two, *_ = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    word = one.join_line().split()[2]
    address = f"https://127.0.0.1:{two.peer}"
    again = ("join", word, "--no-start", "--data-dir", str(two.data))
    run(*again, "--name=two", f"--initial-advertise-peer-urls={address}")
    for flags, name in (((), "two"), (("--name=other",), "other")):
        printed = SERVICE.search(run(*again, *flags).stderr)
        assert printed is not None
        assert {f"--name={name}", f"--initial-advertise-peer-urls={address}"} <= set(
            shlex.split(printed[1])
        )
    two.name = "other"
    two.start()
    wait_on_nodes(lambda: "other" in one.names(), "the cluster does not know it by the new name")


def test_join_keeps_its_variables_for_the_node_and_its_service(nodes, monkeypatch):
    one, two, *_ = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    given = {
        "ETCD_NAME": "two",
        "ETCD_DATA_DIR": str(two.data),
        "ETCD_LISTEN_CLIENT_URLS": f"http://127.0.0.1:{two.client}",
        "ETCD_INITIAL_ADVERTISE_PEER_URLS": f"https://127.0.0.1:{two.peer}",
        "KVSHIM_FAILURE_DOMAIN": "rack-7",
    }
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    two.spawn([KVSHIM, "join", one.join_line().split()[2]])
    wait_on_nodes(lambda: "two" in two.names(), two.log.read_text)
    printed = SERVICE.search(two.log.read_text())
    assert printed is not None
    assert {"--failure-domain=rack-7", "--name=two"} <= set(shlex.split(printed[1]))


def test_join_with_a_taken_port_can_be_repeated_with_another(nodes: list[Node]) -> None:
    one, *_ = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    taken = ("--address", f"127.0.0.1:{one.client}")
    said = error_of("add-node", "--data-dir", str(one.data), *taken)
    assert "in use" in said
    assert "--address" in said
    assert "HOST:PORT" in error_of("add-node", "--data-dir", str(one.data), "--address", "a:b:c")
    assert one.join_line()


def test_joined_node_does_not_start_while_its_disk_is_not_mounted(nodes: list[Node]) -> None:
    """Both by the line that `join` printed for its service, and by the line that joined it."""
    one, two, *_ = nodes
    one.start()
    wait_on_nodes(lambda: one.voters() == 1, "the first node does not come up")
    joining = one.join_line()
    two.join(joining)
    wait_on_nodes(lambda: "two" in one.names(), "the second node does not join")
    wait_on_nodes(lambda: SERVICE.search(two.log.read_text()), "the second node prints no line")
    two.kill()
    printed = SERVICE.search(two.log.read_text())
    assert printed is not None
    service = shlex.split(printed[1])
    mounted = two.data.rename(two.data.with_name("disk"))
    two.data.mkdir()
    assert says(error_of(*service), wording("flags.existing_without_data"))
    assert not any(two.data.iterdir())
    where = joining.split()[2]
    again = error_of("join", where, "--data-dir", str(two.data), *service)
    assert says(again, wording("join.disk_may_be_unmounted", data_dir=two.data))
    older_unit = [flag for flag in service if not flag.startswith("--initial-cluster-state")]
    assert says(error_of(*older_unit), wording("data_dir.join_interrupted"))
    shutil.rmtree(two.data)
    mounted.rename(two.data)
    two.spawn([KVSHIM, *service])
    wait_on_nodes(
        lambda: two.ask("Maintenance/Status", rpc_pb2.StatusRequest(), rpc_pb2.StatusResponse),
        "it does not go on",
    )
