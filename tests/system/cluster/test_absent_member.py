"""A member finds its cluster again, whoever joined, left or leads since it last ran."""

from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from tests.support.authority import Authority
from tests.support.ports import free_ports
from tests.support.previous_versions import RELEASES, Previous
from tests.support.waiting import wait_until
from tests.system.cluster import roles
from tests.system.cluster.addresses import FIND_SECONDS_MAX, change_addresses, put
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import Node, command, wait_on_nodes
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import add_learner, member_id_of, promote, remove
from tests.system.cluster.roles import NodeMaker, first, node  # noqa: F401 - a fixture
from tests.system.cluster.versions import previous, set_version  # noqa: F401 - a fixture

NIGHTLY = pytest.mark.nightly(part="clusters")
UNCHECKED = "--strict-reconfig-check=false"


def stop_follower(cluster: Cluster) -> Member:
    absent = cluster.followers()[0]
    put(absent)
    absent.stop()
    return absent


def replace_follower(cluster: Cluster) -> tuple[Member, Member]:
    """Replace the running follower by a new leader. Returns the former leader, and the new one."""
    known = cluster.wait_leader()
    (leaving,) = (member for member in cluster.followers() if member.running)
    newcomer = cluster.add_member()
    newcomer.peer_scheme = known.peer_scheme
    newcomer.program, newcomer.environment = known.program, known.environment
    with client(known.target) as etcd:
        newcomer_id = add_learner(etcd, newcomer)
        newcomer.start(cluster.initial_cluster(), "existing")
        promote(etcd, newcomer_id)
        put(newcomer)
        remove(etcd, member_id_of(leaving))
    leaving.kill()
    cluster.move_leader(newcomer)
    put(newcomer)
    return known, newcomer


def start_without_hints(member: Member) -> None:
    member.start(f"{member.name}={member.peer_url}", "existing")


@pytest.mark.parametrize("scheme", ["http", pytest.param("https", marks=NIGHTLY)])
def test_absent_voter_elects_a_newcomer_when_all_that_it_knew_are_down(
    form: FormCluster, tmp_path: Path, scheme: str
) -> None:
    flags = [UNCHECKED]
    if scheme == "https":
        authority = Authority(tmp_path)
        issued = authority.issue("peer")
        flags += [f"--peer-cert-file={issued.cert_file}", f"--peer-key-file={issued.key_file}"]
        flags += [f"--peer-trusted-ca-file={authority.ca_file}"]
    cluster = form(3, *flags, prepare=lambda member: setattr(member, "peer_scheme", scheme))
    absent = stop_follower(cluster)
    known, newcomer = replace_follower(cluster)
    known.kill()
    newcomer.kill()
    cluster.restart(newcomer)

    start_without_hints(absent)

    put(absent)


@NIGHTLY
@pytest.mark.parametrize("previous", list(RELEASES.values())[-1:], indirect=True)
def test_absent_voter_follows_a_newcomer_of_the_previous_version(
    form: FormCluster,
    previous: Previous,  # noqa: F811
) -> None:
    cluster = form(3, UNCHECKED, prepare=lambda member: set_version(member, previous))
    absent = stop_follower(cluster)
    replace_follower(cluster)

    set_version(absent, None)
    start_without_hints(absent)

    put(absent)


@NIGHTLY
def test_absent_voter_that_moved_gets_a_snapshot_from_a_newcomer(form: FormCluster) -> None:
    cluster = form(3, UNCHECKED)
    absent = stop_follower(cluster)
    _, newcomer = replace_follower(cluster)
    with client(newcomer.target) as etcd:
        for _ in range(100):  # more than the log keeps
            etcd.put(b"key", bytes(1 << 20))

    change_addresses(absent)
    start_without_hints(absent)

    put(absent)
    wait_until(lambda: LogEvent.SNAPSHOT_SENT in newcomer.log.read_text(), 30, newcomer.tail)


@NIGHTLY
def test_absent_voter_that_moved_finds_a_leader_that_moved(form: FormCluster) -> None:
    cluster = form(3)
    absent = stop_follower(cluster)
    (moved,) = (member for member in cluster.followers() if member.running)
    moved.stop()
    change_addresses(moved)
    start_without_hints(moved)
    put(moved)
    cluster.move_leader(moved)

    change_addresses(absent)
    start_without_hints(absent)

    put(absent)


def join_and_write(joiner: Node, voter: Node) -> None:
    joiner.join(voter.join_line())
    wait_on_nodes(lambda: roles.put(joiner, b"key", joiner.name.encode()), joiner.tail)


def retire(voter: Node, successor: Node) -> None:
    command("roles", "--standbys=2", f"--data-dir={voter.data}")
    join_and_write(successor, voter)
    wait_on_nodes(lambda: roles.served_by(successor) != roles.served_by(voter), successor.tail)
    # Only a write through its own log shows that it is connected in both directions.
    wait_on_nodes(lambda: roles.put(successor, b"role", b"standby"), successor.tail)
    command("remove-node", voter.name, f"--data-dir={voter.data}")
    assert voter.wait_exit(FIND_SECONDS_MAX) == 0


@pytest.mark.parametrize("role", ["spare", pytest.param("standby", marks=NIGHTLY)])
def test_absent_member_finds_the_successor_of_its_only_voter(node: NodeMaker, role: str) -> None:  # noqa: F811
    voter = first(node, "a", "--voters=1", f"--standbys={int(role == 'standby')}")
    absent, successor = node("b"), node("c")
    join_and_write(absent, voter)
    assert voter.members_with_role(role) == {"b"}
    absent.kill()
    retire(voter, successor)

    absent.start()

    wait_on_nodes(lambda: roles.get(absent, b"key") == b"c", absent.tail)


@NIGHTLY
def test_absent_member_that_moved_finds_a_newcomer_in_its_flags(node: NodeMaker) -> None:  # noqa: F811
    voter, absent, successor = first(node, "a", "--voters=1"), node("b"), node("c")
    join_and_write(absent, voter)
    absent.kill()
    retire(voter, successor)

    url = f"https://127.0.0.1:{free_ports(1)[0]}"
    hint = f"--initial-cluster=c=https://127.0.0.1:{successor.peer}"
    absent.start(f"--listen-peer-urls={url}", f"--initial-advertise-peer-urls={url}", hint)

    wait_on_nodes(lambda: roles.get(absent, b"key") == b"c", absent.tail)


@NIGHTLY
def test_absent_member_learns_of_its_removal_from_a_newcomer_in_its_flags(node: NodeMaker) -> None:  # noqa: F811
    voter, absent, successor = first(node, "a", "--voters=1"), node("b"), node("c")
    join_and_write(absent, voter)
    absent.kill()
    command("remove-node", "b", f"--data-dir={voter.data}")
    retire(voter, successor)

    absent.start(f"--initial-cluster=c=https://127.0.0.1:{successor.peer}")

    assert absent.wait_exit(FIND_SECONDS_MAX) == 0
    assert LogEvent.MEMBER_REMOVED in absent.log.read_text()
    assert successor.names() == {"c"}
