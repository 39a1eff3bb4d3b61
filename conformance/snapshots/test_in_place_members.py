"""etcd's folder on the members of a cluster of three. The printed steps end in one cluster."""

import os
import re
from dataclasses import replace

import pytest

from conformance.snapshots.in_place import keys_of, listing, refused, restore_into
from kvshim.admin.status import Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.errors import KvshimError
from kvshim.machine.facts.local_node import ask_node
from tests.support.authority import Authority
from tests.support.datastore import ETCDCTL, Datastore, Kind, start_together
from tests.support.messages import says, wording
from tests.support.terminal import command_in, paste, steps_in
from tests.support.waiting import wait_until

NIGHTLY = pytest.mark.nightly(part="conformance")


@pytest.fixture
def nodes(tmp_path):
    members = [Datastore(Kind.KVSHIM, tmp_path / name, name=name) for name in "abc"]
    for each in members:
        each.flags = [listing(members)]
    yield members
    for each in members:
        each.kill()


def run_cluster(nodes, key):
    start_together(nodes)
    wait_until(lambda: nodes[0].etcdctl("put", key, "1", check=False).returncode == 0, 60)


def start_alone(node):
    node.flags = [*node.flags, listing([node]), "--initial-cluster-state=existing"]
    node.start()


def join(node, first, add):
    """Paste `member add`, which is refused while connections are new, and use what it prints."""
    path = f"{ETCDCTL.parent}:{os.environ['PATH']}"
    env = {"PATH": path, "ETCDCTL_ENDPOINTS": first.client_url}
    printed = wait_until(lambda: paste(add, env=env, check=False).stdout, 60, every=1)
    members = re.search('ETCD_INITIAL_CLUSTER="(.*)"', printed)[1]
    node.flags = [*node.flags, f"--initial-cluster={members}", "--initial-cluster-state=existing"]
    node.start()


def join_as_advised(node, first, advice):
    paste(command_in(advice, "mv"))
    join(node, first, command_in(advice, "add", node.name))


def conversion_in(advice):
    return [step.command for step in steps_in(advice) if "--member" in step.command][-1]


def paste_on_all(nodes):
    """Each machine's own advice is pasted there, whichever machine it names."""
    first, *others = nodes
    paste(conversion_in(refused(first.command())))
    advice = [refused(each.command()) for each in others]
    for each, text in zip(others, advice, strict=True):
        said = paste(conversion_in(text), check=False).stderr
        assert says(said, wording("data_dir.etcd_other_member", name=each.name))
    start_alone(first)
    for each, text in zip(others, advice, strict=True):
        join_as_advised(each, first, text)


def require_one_cluster(nodes, *keys):
    nodes[-1].etcdctl("put", "together", "1")
    assert [keys_of(each) for each in nodes] == [[*keys, "together"]] * 3


def test_restore_for_three_members_converts_one(nodes, saved):
    for each in nodes:
        own = f"--name={each.name}", f"--initial-advertise-peer-urls={each.peer_url}"
        restore_into(each.data_dir, saved, listing(nodes), *own)
    paste_on_all(nodes)
    require_one_cluster(nodes, "saved")


@NIGHTLY
def test_plain_restore_over_three_members_whose_flags_name_no_other(nodes, saved):
    run_cluster(nodes, "mistake")
    for each in nodes:
        each.stop()
        each.flags = []
        restore_into(each.data_dir, saved)
    paste_on_all(nodes)
    require_one_cluster(nodes, "saved")


@NIGHTLY
def test_plain_restore_into_new_folders_with_kubeadms_flags(nodes, saved):
    for count, each in enumerate(nodes, 1):
        each.flags = [listing(nodes[:count])]
        restore_into(each.data_dir, saved)
    nodes[0].start()
    for each in nodes[1:]:
        advice = refused(each.command())
        assert not any(step.command.startswith("kvshim") for step in steps_in(advice))
        join_as_advised(each, nodes[0], advice)
    require_one_cluster(nodes, "saved")


@NIGHTLY
def test_rolling_change_of_the_image_converts_only_when_all_have_stopped(nodes):
    etcds = [replace(each, kind=Kind.ETCD) for each in nodes]
    try:
        run_cluster(etcds, "old")
        etcds[0].stop()
        said = paste(conversion_in(refused(nodes[0].command())), check=False).stderr
        assert all(each.peer_url in said for each in etcds[1:])
    finally:
        for each in etcds:
            each.stop()
    paste_on_all(nodes)
    require_one_cluster(nodes, "old")


@NIGHTLY
def test_restore_over_the_first_while_two_run_changes_nothing(nodes, saved):
    run_cluster(nodes, "current")
    nodes[0].stop()
    restore_into(nodes[0].data_dir, saved)
    advice = refused(nodes[0].command())
    assert paste(conversion_in(advice), check=False).returncode == 1
    paste(command_in(advice, "--set-aside"))
    nodes[0].start()
    require_one_cluster(nodes, "current")


@NIGHTLY
@pytest.mark.parametrize("kept", ["current", "saved"])
def test_first_in_a_new_folder_stops_when_two_reach_it(nodes, saved, kept, tmp_path, monkeypatch):
    url = property(lambda node: f"https://127.0.0.1:{node.peer_port}")
    monkeypatch.setattr(Datastore, "peer_url", url)
    authority = Authority(tmp_path)
    issued = authority.issue("peer")
    for each in nodes:
        each.flags = [f"--peer-cert-file={issued.cert_file}", f"--peer-key-file={issued.key_file}"]
        each.flags += [f"--peer-trusted-ca-file={authority.ca_file}"]
    first, *others = nodes
    run_cluster([first], "current")
    for each in others:
        join(each, first, f"etcdctl member add {each.name} --peer-urls={each.peer_url}")
    first.stop()
    earlier = first.data_dir.rename(tmp_path / "earlier")
    restore_into(first.data_dir, saved)
    first.spawn(first.command())

    def stopped():
        wanted = StatusCode.STARTED_EMPTY, Severity.CRITICAL
        return [c for c in ask_node(first.data_dir).health.causes if (c.code, c.severity) == wanted]

    advice = {"steps": wait_until(stopped, 60, first.tail, ignoring=KvshimError)[0].steps}
    first.stop()
    if kept == "current":
        first.flags = [*first.flags, f"--data-dir={earlier}"]
        first.start()
    else:
        for each in others:
            each.stop()
        paste(command_in(advice, "recover"))
        first.start()
        for each in others:
            paste(command_in(advice, "mv").replace(str(first.data_dir), str(each.data_dir)))
            add = command_in(advice, "add", "NAME")
            join(each, first, add.replace("NAME", each.name).replace("URL", each.peer_url))
    require_one_cluster(nodes, kept)
