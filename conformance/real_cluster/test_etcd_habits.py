"""What administrators bring from etcd: an intermediate CA, and the restore with etcdutl."""

import json
import re
import time
from contextlib import contextmanager
from functools import partial

import pytest

from conformance.real_cluster import kubeadm, stopped
from conformance.real_cluster.blocks import block
from conformance.real_cluster.node import CommandFailed, Node
from kvshim import __version__
from kvshim.base.advice import STEP_PREFIX
from tests.support.datastore import BUILD_DIR
from tests.support.messages import says, wording
from tests.support.terminal import command_in, steps_in
from tests.support.waiting import wait_until

PKI = "/etc/kubernetes/pki/etcd"
ETCDCTL = f"etcdctl --cacert {PKI}/ca.crt --cert {PKI}/server.crt --key {PKI}/server.key"
SNAPSHOT = "/mnt/shared/snapshot.db"
RESTORED = "/var/lib/etcd-restored"

INTERMEDIATE_CA = f"""
mkdir -p {PKI}
ca='req -x509 -newkey rsa:2048 -noenc -days 3650 -addext keyUsage=keyCertSign,digitalSignature'
openssl $ca -subj /CN=root -keyout root.key -out root.crt
openssl $ca -subj /CN=etcd-ca -CA root.crt -CAkey root.key -keyout {PKI}/ca.key -out {PKI}/ca.crt
rm root.key root.crt
"""


def install_with_intermediate_ca(lab):
    [node] = add_machines(lab, 1)
    node.run(INTERMEDIATE_CA)
    kubeadm.init(lab, node, block("kubeadm-config", {__version__: lab.current.version}))
    require_one_cluster(lab)


def one_over_the_old_folder(lab):
    with going_back_to_a_snapshot(lab):
        restore(lab, lab.nodes, over_the_old_folder)


def one_into_a_new_folder(lab):
    with going_back_to_a_snapshot(lab):
        restore(lab, lab.nodes, into_a_new_folder)


def put_the_folder_back(lab):
    stop(lab, [lab[1]])
    stopped.move_data([lab[1]])
    lab[1].follow("etcdutl-folder-back")
    lab[1].follow("etcdutl-start")
    require_one_cluster(lab)


def join_two(lab):
    for node in add_machines(lab, 2, 3):
        kubeadm.join(lab, node)
        assert "root" in node.run(f"openssl x509 -noout -issuer -in {PKI}/ca.crt")
    require_one_cluster(lab)


def first_over_the_old_folder(lab):
    """The others run, and the operator keeps their cluster, so nothing may be lost."""
    save_snapshot(lab)
    restore(lab, [lab[1]], over_the_old_folder)
    follow(lab, lab[1], refusal(lab[1]), "if you keep kvshim's data")
    require_one_cluster(lab)


def three_over_the_old_folders(lab):
    with going_back_to_a_snapshot(lab):
        restore(lab, lab.nodes, over_the_old_folder)
        first, second, third = lab.each(lab.nodes, refusal)
        assert first == second == third
        follow(lab, lab[3], third, "if you keep etcd's data")


def first_into_a_new_folder(lab):
    """The others run, and the operator keeps the restore."""
    with going_back_to_a_snapshot(lab):
        restore(lab, [lab[1]], into_a_new_folder)
        status = lab[1].wait(
            "{ etcd-run kvshim status --data-dir /var/lib/etcd || true; } > advice;"
            " grep -q 'Problem.*started-empty' advice && cat advice"
        )
        follow(lab, lab[1], steps_in(status), "if you keep the restore")


def three_into_new_folders(lab):
    """Only the first node's flags name no other member, so it converts."""

    def switch(node):
        new = f"{RESTORED}-again"
        node.follow("etcdutl-restore", {"snapshot.db": SNAPSHOT, RESTORED: new})
        # Many runbooks change --data-dir and the mount too.
        lines = "" if node is lab[3] else "/ path: /"
        node.run(f"sed -i '{lines}s#/var/lib/etcd.*#{new}#' /etc/kubernetes/stopped/etcd.yaml")

    with going_back_to_a_snapshot(lab):
        restore(lab, lab.nodes, switch)
        for node in lab.nodes[1:]:
            follow(lab, node, refusal(node), "if another member has already converted")


def add_machines(lab, *numbers):
    def prepare(node):
        node.import_image(lab.current)
        stopped.install_etcd_run(lab, node)
        for name in ("etcdctl", "etcdutl"):
            node.copy_in(BUILD_DIR / name, "/usr/local/bin")
        return node

    return lab.each(lab.add(*numbers), prepare)


def save_snapshot(lab):
    lab[1].run(f"{ETCDCTL} snapshot save {SNAPSHOT}")


@contextmanager
def going_back_to_a_snapshot(lab):
    """Afterwards one cluster must have a Secret that only the snapshot holds."""
    began = time.time()
    secret = f"precious-{began:.0f}"
    lab[1].run(f"kubectl create secret generic {secret}")
    save_snapshot(lab)
    lab[1].run(f"kubectl delete secret {secret}")
    yield
    lab.ledger.allow_loss(since=began)
    require_one_cluster(lab)
    for node in lab.nodes:
        node.run(f"kubectl --server https://{node.address}:6443 get secret {secret}")


def stop(lab, nodes):
    stopped.stop_api_servers(lab, nodes)
    stopped.stop_members(lab, nodes)


def restore(lab, nodes, place):
    stop(lab, nodes)
    lab.each(nodes, place)
    lab.each(nodes, lambda node: node.follow("etcdutl-start"))


def over_the_old_folder(node):
    node.follow("etcdutl-restore", {"snapshot.db": SNAPSHOT})
    node.follow("etcdutl-move-member")


def into_a_new_folder(node):
    node.follow("etcdutl-restore", {"snapshot.db": SNAPSHOT})
    node.follow("etcdutl-host-path")


def refusal(node):
    """The steps at the end of the member's log."""

    def has_refused():
        return STEP_PREFIX in kubeadm.etcd_log(node) and not node.succeeds("pgrep -x etcd")

    def steps():
        return has_refused() and steps_in(kubeadm.etcd_log(node))

    return wait_until(steps, 180, ignoring=(CommandFailed, AssertionError), every=2)


def follow(lab, here, steps, choice):
    """Paste the steps without a condition and those of `choice`, each where it says."""
    assert any(step.line.startswith(choice) for step in steps), steps
    others, in_turn, applies = [node for node in lab.nodes if node is not here], [], True
    machines = {node.name: [node] for node in lab.nodes}
    machines |= {"every other member": others, "every member": lab.nodes}
    printed = ""
    for step in steps:
        if not step.line.startswith("then "):
            applies = step.line.startswith(choice) or not step.line.startswith("if ")
        command = step.command
        if applies and says(step.line, wording("data_dir.advice_start_as_printed")):
            command = command_in(printed, "sed")
        if not (applies and command):
            continue
        if "on each other member in turn" in step.line:
            in_turn.append(command)
        else:
            named = re.search(rf"(?:^|then |, )on ({'|'.join(machines)})", step.line)
            nodes = machines[named[1]] if named else [here]
            printed, *_ = lab.each(nodes, partial(Node.paste, command=command))
    for node in others:
        for command in in_turn:
            node.paste(command)


def require_one_cluster(lab):
    """Each member is healthy, and lists all nodes as voters of the same cluster."""
    kubeadm.wait_ready(*lab.nodes)
    lab[1].follow("kubeadm-check")
    lists = [json.loads(node.run(f"{ETCDCTL} member list -w json")) for node in lab.nodes]
    assert len({each["header"]["cluster_id"] for each in lists}) == 1
    for each in lists:
        voters = [member["name"] for member in each["members"] if not member.get("isLearner")]
        assert sorted(voters) == [node.name for node in lab.nodes]


@pytest.mark.nightly(part="real-cluster-etcd-habits")
def test_etcd_habits(story):
    story.run(
        install_with_intermediate_ca,
        one_over_the_old_folder,
        one_into_a_new_folder,
        put_the_folder_back,
        join_two,
        first_over_the_old_folder,
        three_over_the_old_folders,
        first_into_a_new_folder,
        three_into_new_folders,
    )
