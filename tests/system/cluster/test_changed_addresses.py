"""Members that restart at other addresses are found and listed, while clients write."""

import re
from contextlib import suppress

import grpc
import pytest

from kvshim.config.own_host import own_host
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.waiting import wait_until
from tests.system.cluster.addresses import FIND_SECONDS_MAX, change_addresses, put
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import command, join_all, wait_on_nodes
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import retry_while_too_early
from tests.system.cluster.roles import NodeMaker, first, get, node  # noqa: F401 - a fixture
from tests.system.cluster.roles import put as put_there


def listed_urls(member: Member) -> dict[str, list[str]]:
    """Names and peer addresses in a member's list."""
    with client(member.target) as etcd:
        return {each.name: list(each.peerURLs) for each in etcd.members().members}


def wait_listed(cluster: Cluster) -> None:
    """Wait until all members list the present addresses."""
    wanted = {member.name: [member.peer_url] for member in cluster.members}

    def look() -> bool | None:
        with suppress(grpc.RpcError):
            return all(listed_urls(member) == wanted for member in cluster.members) or None
        return None

    wait_until(look, FIND_SECONDS_MAX, cluster.log_tails)


def test_moved_member_is_found_and_votes(form: FormCluster) -> None:
    cluster = form(3)
    moved = cluster.wait_leader()
    moved.stop()
    change_addresses(moved)
    cluster.restart(moved)
    wait_listed(cluster)
    put(moved)
    next(member for member in cluster.members if member is not moved).kill()
    put(moved)


def test_moved_member_that_only_listens_elsewhere_is_found(form: FormCluster) -> None:
    """As in etcd, members answer on connections that the others opened."""
    cluster = form(3)
    moved, other = cluster.followers()
    moved.stop()
    (moved.peer_port,) = free_ports(1)
    cluster.restart(moved)
    put(moved)
    other.kill()
    put(moved)


@pytest.mark.nightly(part="clusters")
def test_moved_members_find_each_other_by_their_flags(form: FormCluster) -> None:
    cluster = form(3)
    put(cluster.members[0])
    for member in cluster.members:
        member.kill()
        change_addresses(member)
    for member in cluster.members:
        cluster.restart(member)
    cluster.wait_leader(everyone=True)
    put(cluster.members[0])
    wait_listed(cluster)
    for member in cluster.members:  # unchanged flags give no new address
        member.stop()
        cluster.restart(member)
    cluster.wait_leader(everyone=True)
    put(cluster.members[0])


def test_members_that_got_each_others_addresses_are_listed_there(form: FormCluster) -> None:
    cluster = form(3)
    wait_listed(cluster)
    ports = [member.peer_port for member in cluster.members]
    for member, port in zip(cluster.members, [*ports[1:], ports[0]], strict=True):
        member.stop()
        member.peer_port = member.announced_port = port
    cluster.start()
    wait_listed(cluster)
    put(cluster.members[0])


def test_old_peer_url_flag_does_not_undo_member_update(form: FormCluster) -> None:
    """`etcdctl member update` has the last word until the flag changes, as in etcd."""
    cluster = form(3)
    updated, other = cluster.followers()
    before = updated.peer_url
    updated.stop()
    (updated.peer_port,) = free_ports(1)
    now = f"http://{updated.host}:{updated.peer_port}"
    with client(other.target) as etcd:
        members = retry_while_too_early(etcd.members).members
        number = next(each.ID for each in members if each.name == updated.name)
        request = pb.MemberUpdateRequest(ID=number, peerURLs=[now])
        retry_while_too_early(
            lambda: etcd.call("etcdserverpb.Cluster/MemberUpdate", request, pb.MemberUpdateResponse)
        )
    assert updated.peer_url == before
    cluster.restart(updated)
    put(updated)
    assert listed_urls(other)[updated.name] == [now]


def test_moved_nodes_that_joined_find_each_other_by_their_certificates(node: NodeMaker) -> None:  # noqa: F811
    a, b = first(node), node("b")
    b.join(a.join_line())
    put_there(a, b"key", b"before")
    wait_on_nodes(lambda: get(b, b"key", serializable=True) == b"before", "it gets no data")
    for each in (a, b):
        each.kill()
        (each.peer,) = free_ports(1)
    urls = {each.name: f"https://127.0.0.1:{each.peer}" for each in (a, b)}
    everybody = ",".join(f"{name}={url}" for name, url in urls.items())
    for each in (a, b):
        here = urls[each.name]
        peers = ("--listen-peer-urls", here, "--initial-advertise-peer-urls", here)
        each.start(*peers, "--initial-cluster", everybody)
    wait_on_nodes(lambda: put_there(a, b"key", b"value") > 0, "it does not lead")
    wait_on_nodes(lambda: get(b, b"key", serializable=True) == b"value", "it is sent nothing")

    def urls_in_status() -> dict[str, object]:
        return {str(member["name"]): member["peer_urls"] for member in a.status()}

    wanted = {name: [url] for name, url in urls.items()}
    wait_on_nodes(
        lambda: urls_in_status() == wanted, lambda: f"they are listed at {urls_in_status()}"
    )


def test_lone_node_starts_without_its_address_and_others_can_join(node: NodeMaker) -> None:  # noqa: F811
    """A laptop on which add-node was run in another network."""
    a, b = first(node), node("b")
    a.join_line()
    (own,) = a.members()
    request = pb.MemberUpdateRequest(ID=own.ID, peerURLs=[f"https://192.0.2.7:{a.peer}"])
    a.ask("Cluster/MemberUpdate", request, pb.MemberUpdateResponse)
    a.kill()
    a.start()
    wait_on_nodes(lambda: put_there(a, b"key", b"one") and a.status(), a.log.read_text)
    assert LogEvent.PEER_ADDRESS_GONE in a.log.read_text()
    line = command("add-node", "--data-dir", str(a.data))
    assert line.startswith(f"kvshim join {own_host()}:{a.peer}#")
    b.join(line)
    wait_on_nodes(lambda: get(b, b"key") == b"one", b.log.read_text)


def test_moved_node_without_its_address_names_the_flags_to_change(node: NodeMaker) -> None:  # noqa: F811
    a = first(node)
    join_all(a, [node("b"), node("c")])
    (own,) = [member for member in a.members() if member.name == a.name]
    request = pb.MemberUpdateRequest(ID=own.ID, peerURLs=["https://192.0.2.7:2380"])
    a.ask("Cluster/MemberUpdate", request, pb.MemberUpdateResponse)
    a.kill()
    a.start()
    assert a.wait_exit(FIND_SECONDS_MAX) == 1
    last = a.log.read_text().splitlines()[-1]
    assert re.match(
        pattern("kvshim: " + wording("listen.peer_port_failed", host="192.0.2.7", port=2380)), last
    )
    assert says(
        last,
        wording("peer.new_address_advice", "--listen-peer-urls", "--initial-advertise-peer-urls"),
    )
