"""etcd's restore recipe on nodes without peer flags, as `kvshim join` makes them.

`etcdctl member add` would cost such a node its quorum, since the new member can never reach it.
"""

import shlex

import pytest

from conformance.snapshots.in_place import listing, refused, restore_into
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.machine.facts.local_node import ask_node
from kvshim.pb.etcd import rpc_pb2
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import Node, join_all, wait_on_nodes

EXISTING = "--initial-cluster-state=existing"


@pytest.fixture
def nodes(tmp_path):
    members = [Node(tmp_path, name) for name in "abc"]
    yield members
    for each in members:
        each.kill()


def restore_on_all(nodes, saved):
    for each in nodes:
        own = f"--name={each.name}", f"--initial-advertise-peer-urls={each.peer_url}"
        restore_into(each.data_dir, saved, listing(nodes), *own)


def refusal_of(node, *flags):
    return refused(node.command_line(KVSHIM, node.usual_flags()) + list(flags))


def advises_member_add(advice):
    return any("member add" in step.command for step in steps_in(advice))


def start(node, *flags):
    node.flags = flags
    node.start()
    wait_on_nodes(node.status, node.tail)


def join_as_advised(first, others, advice):
    """`advice` is the first node's. All nodes share one machine, so each needs its own address."""
    for each in others:
        paste(command_in(advice, "mv").replace(str(first.data_dir), str(each.data_dir)))
        address = shlex.join(["--address", f"{first.host}:{first.peer_port}"])
        each.flags = [EXISTING]
        each.join(paste(f"{command_in(advice, 'add-node', '--data-dir')} {address}").stdout)
        wait_on_nodes(each.status, each.tail)


def require_one_cluster(nodes):
    wait_on_nodes(lambda: nodes[0].voters() == 3, nodes[0].tail)
    nodes[-1].ask("KV/Put", rpc_pb2.PutRequest(key=b"together"), rpc_pb2.PutResponse)
    everything = rpc_pb2.RangeRequest(key=b"\0", range_end=b"\0")
    for each in nodes:
        found = each.ask("KV/Range", everything, rpc_pb2.RangeResponse).kvs
        assert [pair.key for pair in found] == [b"saved", b"together"]


@pytest.mark.parametrize("followed", ["the start", "the import"])
def test_restore_for_three_members_ends_in_one_cluster(nodes, saved, followed):
    first, *others = nodes
    restore_on_all(nodes, saved)
    advice = refusal_of(first, EXISTING)
    printed = paste(command_in(advice, "--member")).stdout
    if followed == "the start":
        assert not advises_member_add(advice)
    else:
        advice = printed
    start(first, EXISTING)
    join_as_advised(first, others, advice)
    require_one_cluster(nodes)


def test_refused_import_has_the_steps_for_both_kinds_of_cluster(nodes, saved):
    restore_on_all(nodes[:2], saved)
    folder = str(nodes[0].data_dir)
    advice = paste(shlex.join(["kvshim", "import", folder, "--data-dir", folder]), check=False)
    adding = [each for each in steps_in(advice.stderr) if " add" in each.command]
    assert [each.command.split()[0] for each in adding] == ["etcdctl", "kvshim"]
    assert all(each.line.startswith("if ") for each in adding)


def test_flag_that_only_says_where_others_moved_does_not_lead_to_member_add(nodes, saved):
    restore_into(nodes[0].data_dir, saved)
    advice = refusal_of(nodes[0], EXISTING, listing(nodes))
    assert command_in(advice, "add-node")
    assert not advises_member_add(advice)


@pytest.mark.nightly(part="conformance")
def test_first_in_a_new_folder_takes_over_the_two_that_reach_it(nodes, saved, tmp_path):
    first, *others = nodes
    start(first)
    join_all(first, others)
    first.terminate()
    first.data_dir.rename(tmp_path / "earlier")
    restore_into(first.data_dir, saved)
    start(first)

    def causes():
        found = ask_node(first.data_dir).health.causes
        return [each for each in found if each.code == StatusCode.STARTED_EMPTY]

    advice = {"steps": wait_until(causes, 60, first.tail, ignoring=KvshimError)[0].steps}
    for each in others:
        each.terminate()
    join_as_advised(first, others, advice)
    require_one_cluster(nodes)
