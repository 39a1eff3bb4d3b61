"""The node that began a cluster is started on an empty disk, and its flags begin another one."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.machine.facts.local_node import ask_node
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING
from kvshim.store.backend.member_file import read_member
from tests.support.authority import Authority
from tests.support.messages import says, wording
from tests.support.receiver import Receiver
from tests.support.terminal import commands_in, paste_all
from tests.support.waiting import wait_until
from tests.system.cluster.addresses import put
from tests.system.cluster.backup_checks import kvshim
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.damage import KEYS, keys_at, put_all
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes
from tests.system.cluster.member_changes import ETCDCTL, add_learner, promote

SECONDS_MAX = 60.0
NIGHTLY = pytest.mark.nightly(part="repairs")


def wait_for_cause(data_dir: Path, code: str, severity: Severity = Severity.WARNING) -> Cause:
    """Wait until the cause advises a command."""

    def look() -> Cause | None:
        causes = (c for c in ask_node(data_dir).health.causes if commands_in(c.advice))
        return next((c for c in causes if (c.code, c.severity) == (code, severity)), None)

    return wait_until(
        look, SECONDS_MAX, lambda: str(ask_node(data_dir).health), ignoring=KvshimError, every=0.3
    )


def warnings_of(data_dir: Path) -> set[str]:
    """The certificates of `Authority` always expire soon."""
    causes = ask_node(data_dir).health.causes
    return {c.code for c in causes if c.severity is not Severity.INFO} - {"certificate"}


@pytest.fixture
def joined(tmp_path: Path) -> Iterator[list[Node]]:
    nodes = [Node(tmp_path, name) for name in ("one", "two", "three")]
    try:
        nodes[0].start()
        wait_on_nodes(nodes[0].members, nodes[0].tail)
        join_all(nodes[0], nodes[1:])
        wait_on_nodes((nodes[1].data / "pki" / "ca.key").exists, nodes[1].tail)
        yield nodes
    finally:
        for node in nodes:
            if node.running:
                node.kill()


def test_both_sides_warn_in_a_cluster_formed_by_join(joined: list[Node], tmp_path: Path) -> None:
    one, two, _ = joined
    one.kill()
    disk = one.data.rename(tmp_path / "disk")
    unreachable = wait_for_cause(two.data, StatusCode.LAST_MAJORITY)
    assert says(unreachable.advice, wording("diagnosis.if_started_empty", name="one"))
    one.start()

    move_aside, replace = commands_in(wait_for_cause(one.data, StatusCode.STARTED_EMPTY).advice)
    assert commands_in(wait_for_cause(two.data, StatusCode.OTHER_CLUSTER).advice) == [replace]
    assert replace in commands_in(unreachable.advice)

    wait_on_nodes(lambda: read_member(one.data).other_cluster_writes, one.tail)
    one.stop_cleanly(SECONDS_MAX)
    restore = ["restore", f"--from={disk}", f"--data-dir={one.data}", "--replace"]
    assert ALLOW_RUNNING in kvshim(*restore, code=1)
    paste_all(move_aside)
    one.join(paste_all(f"{replace} --data-dir {two.data}"))
    wait_on_nodes(lambda: one.voters() == 3, one.tail)
    wait_on_nodes(lambda: all(ask_node(node.data).health.healthy for node in joined), one.tail)


@NIGHTLY
def test_only_the_old_cluster_sends_a_message(joined: list[Node], tmp_path: Path) -> None:
    one, *others = joined
    for node in joined:
        node.kill()
    shutil.rmtree(one.data)
    with Receiver(tmp_path) as receiver:
        one.start(*receiver.flags("2s"))  # it would send first
        for node in others:
            node.start(*receiver.flags("20s"))
        text = wait_for_cause(others[0].data, StatusCode.OTHER_CLUSTER).text
        receiver.wait("problem", text)
        assert not receiver.of("problem", wait_for_cause(one.data, StatusCode.STARTED_EMPTY).text)


@pytest.fixture
def emptied(form: FormCluster, tmp_path: Path) -> Cluster:
    """Grown as by kubeadm. The first member then starts without its disk, which is in `disk`."""
    authority = Authority(tmp_path)
    issued = authority.issue("peer")
    cluster = form(
        1,
        f"--peer-cert-file={issued.cert_file}",
        f"--peer-key-file={issued.key_file}",
        f"--peer-trusted-ca-file={authority.ca_file}",
        prepare=lambda member: setattr(member, "peer_scheme", "https"),
    )
    (first,) = cluster.members
    for _ in range(2):
        member = cluster.add_member()
        member.peer_scheme = "https"
        with client(first.target) as etcd:
            member_id = add_learner(etcd, member)
            member.start(cluster.initial_cluster(), "existing")
            promote(etcd, member_id)
    put_all(first)
    first.stop()
    first.data_dir.rename(tmp_path / "disk")
    first.start(cluster.initial_cluster([first]))
    return cluster


def test_empty_node_stops_for_verified_members_and_is_replaced(emptied: Cluster) -> None:
    first, second, third = emptied.members
    own = wait_for_cause(first.data_dir, StatusCode.STARTED_EMPTY, Severity.CRITICAL)
    of_others = commands_in(wait_for_cause(second.data_dir, StatusCode.OTHER_CLUSTER).advice)
    remove, move_aside, *add, keep = commands_in(own.advice)
    assert of_others == [remove, *add]
    assert not ask_node(first.data_dir).health.can_read
    wait_on_nodes(lambda: read_member(first.data_dir).other_cluster_writes, first.tail)

    first.stop()
    recover = ["recover", "--from-this-node", "--yes", f"--data-dir={first.data_dir}"]
    assert keep in commands_in(kvshim(*recover, code=1))
    third.kill()
    emptied.restart(third)  # the advice must work while its connections are new
    put(third)
    for command in (remove, move_aside, *add):
        paste_all(
            f"export PATH={ETCDCTL.parent}:$PATH ETCDCTL_ENDPOINTS={second.target}; {command}"
        )
    first.start(emptied.initial_cluster(), "existing")
    put(first)
    assert keys_at(first) == KEYS


@NIGHTLY
def test_first_node_returns_once_its_disk_is_mounted(emptied: Cluster, tmp_path: Path) -> None:
    first, second, _ = emptied.members
    wait_for_cause(second.data_dir, StatusCode.OTHER_CLUSTER)
    first.stop()
    shutil.rmtree(first.data_dir)
    (tmp_path / "disk").rename(first.data_dir)
    first.start(emptied.initial_cluster([first]))
    put(first)
    assert keys_at(first) == KEYS
    wait_on_nodes(lambda: not warnings_of(second.data_dir), second.tail)


@NIGHTLY
def test_empty_node_stays_stopped_until_the_operator_keeps_it(emptied: Cluster) -> None:
    first = emptied.members[0]
    wait_for_cause(first.data_dir, StatusCode.STARTED_EMPTY, Severity.CRITICAL)
    for member in emptied.members:
        member.stop()
    first.start(emptied.initial_cluster([first]))
    *_, keep = commands_in(
        wait_for_cause(first.data_dir, StatusCode.STARTED_EMPTY, Severity.CRITICAL).advice
    )
    first.stop()
    paste_all(keep)
    first.start(emptied.initial_cluster([first]))
    put(first)
    assert not warnings_of(first.data_dir)
