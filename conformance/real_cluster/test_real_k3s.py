"""The K3s stories on the real K3s of `$K3S`, with its installer, kubelet and controllers."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from conformance.distributions.k3s_bootstrap import K3S
from conformance.distributions.printed import PrintedPlan, not_ok
from conformance.real_cluster import production, real_k3s
from conformance.real_cluster.blocks import block
from conformance.real_cluster.k3s_disk import k3s_disk
from conformance.real_cluster.lab import Lab
from conformance.real_cluster.member_down import k3s_pid
from conformance.real_cluster.node import Node
from conformance.real_cluster.production import BUCKET, KEY_QUESTION, LOCAL, log_in, printed
from conformance.real_cluster.production_steps import RPO_SECONDS, entries, keep_key, run, set_up
from conformance.real_cluster.real_k3s import ENCRYPT, INSTALLER, RootShell, agents, servers
from kvshim.machine.facts.verdict import NEEDS_ATTENTION
from tests.support.messages import says, wording

STALL_SECONDS = 25
ELECTION_SECONDS_MAX = 10
"""Less than any lease, so a controller that waits for its old one needs longer."""


@pytest.fixture
def disk() -> Path:
    return k3s_disk()


def add_machines(lab: Lab, *numbers: int) -> list[Node]:
    nodes = production.add_machines(lab, *numbers)
    lab.each(nodes, lambda node: run(lab, node, entries(block("production-first"))[0]))
    return nodes


def join(lab: Lab, node: Node, line: str) -> None:
    with log_in(lab, node) as shell:
        output = set_up(lab, shell, line)
        assert shell.asked == []
    real_k3s.install_as_printed(lab, node, output)


def check(lab):
    real_k3s.check(lab)
    real_k3s.check_members(lab)


# -- A new cluster


def first_server(lab):
    (node,) = add_machines(lab, 1)
    run(lab, node, ENCRYPT)
    with log_in(lab, node) as shell:
        output = set_up(lab, shell, "sudo kvshim setup --for k3s")
        keep_key(lab, shell)
    real_k3s.install_as_printed(lab, node, output)
    real_k3s.start_ledger(lab)
    real_k3s.check(lab)


def second_and_third(lab):
    """Nobody tells them the token, the version, or that Secrets are encrypted."""
    for node in add_machines(lab, 2, 3):
        (line,) = printed(run(lab, lab[1], block("production-add").strip()), "join")
        join(lab, node, line)
    lab[1].wait("[[ $(kvshim status) == *'3 of 3 reached, 1 may fail'* ]]")


def agent(lab):
    (node,) = production.add_machines(lab, 4)
    settings = f"K3S_URL=https://{lab[1].address}:6443 K3S_TOKEN={real_k3s.password(lab[1])}"
    run(lab, node, f"{INSTALLER} {settings} sh -")
    real_k3s.start_pod(lab, node)


def probes(lab):
    """What production.md says that a load balancer can check."""
    ask = f"curl -sk -o /dev/null -w '%{{http_code}}' https://{lab[1].address}:6443"
    assert [lab[4].run(f"{ask}/{page}") for page in ("ping", "readyz")] == ["200", "401"]


# -- Stalls and restarts


def stall(lab):
    nodes = servers(lab)
    before = lab.each(nodes, k3s_pid)
    kill = "sudo systemctl kill kvshim --signal"
    lab.each(nodes, lambda x: run(lab, x, f"{kill} STOP; sleep {STALL_SECONDS}; {kill} CONT"))
    real_k3s.check(lab)
    assert lab.each(nodes, k3s_pid) == before


def restart_waits_for_no_lease(lab):
    node, since = lab[1], time.time()
    real_k3s.restart(lab, [node])
    journal = f"journalctl -u k3s -o short-unix --since=@{since:.0f}"
    for lease in ("kube-controller-manager", "k3s-cloud-controller-manager"):
        asked, got = (
            float(node.wait(f"{journal} | grep -i '{words}.*/{lease}'").split()[0])
            for words in ("attempting to acquire", "successfully acquired")
        )
        print(f"{lease} was elected after {got - asked:.1f} s")
        assert got - asked < ELECTION_SECONDS_MAX


# -- Restores


@contextmanager
def taken_back(lab: Lab, *rotations: Callable[[Lab], None]) -> Iterator[str]:
    """Yields the command that restores. That takes back the keys and CAs, but never the token."""
    authority, old = lab[1].read(f"{K3S}/tls/server-ca.crt"), real_k3s.password(lab[1])
    time.sleep(4)
    moment = time.time()
    time.sleep(4)
    lab.ledger.allow_loss(moment - 2, float("inf"))
    lab[1].run("k3s kubectl create configmap mistake")
    for rotate in rotations:
        rotate(lab)
    new = real_k3s.password(lab[1])
    time.sleep(RPO_SECONDS)

    at = time.strftime("%FT%TZ", time.gmtime(moment))
    yield block("restore-guided").strip().replace("'1h ago'", at)

    lab.ledger.record.allowed_losses[-1] = (moment - 2, time.time())
    real_k3s.restart(lab, agents(lab))
    check(lab)
    assert not lab[1].succeeds("k3s kubectl get configmap mistake")
    for node in servers(lab):
        assert real_k3s.password(node) == new
        assert real_k3s.logins(node, new) == ["200", "200"]
        assert old == new or real_k3s.logins(node, old) == ["401", "401"]
        assert node.read(f"{K3S}/tls/server-ca.crt") == authority
        assert not node.succeeds("grep -rE '^token(-file)?:' /etc/rancher/k3s")


def go_back(lab, *rotations):
    first, *others = servers(lab)
    with taken_back(lab, *rotations) as restore:
        for node in others:
            run(lab, node, block("restore-stop").strip())
        with log_in(lab, first) as shell:
            output = set_up(lab, shell, restore)
            assert shell.asked == [KEY_QUESTION]
        for node, line in zip(others, printed(output, "join"), strict=True):
            with log_in(lab, node) as shell:
                set_up(lab, shell, line)
                assert shell.asked == [KEY_QUESTION]


def across_token(lab):
    go_back(lab, real_k3s.rotate_token)


def across_keys(lab):
    go_back(lab, real_k3s.rotate_keys)


def across_authorities(lab):
    go_back(lab, real_k3s.rotate_authorities)


def across_all(lab):
    """The token comes last: until a restart, K3s's own commands fail with the new one."""
    go_back(lab, real_k3s.rotate_keys, real_k3s.rotate_authorities, real_k3s.rotate_token)


def restore_on_bare_machines(lab: Lab, command: str) -> None:
    """All servers are lost. The operator has the bucket and the key, and nothing else."""
    lost = servers(lab)
    lab.each(lost, Node.cut_power)
    for node in lost:
        lab.destroy(node)
    lab.notes["transcript"].append(f"# Destroyed, and replaced by bare machines: {lost}\n")
    first, *others = add_machines(lab, *(node.number for node in lost))
    with log_in(lab, first) as shell:
        output = shell.run(command, (0, NEEDS_ATTENTION) if "--at" in command else (0,))
    real_k3s.install_as_printed(lab, first, output)
    first.wait("kvshim status --check")
    for node, line in zip(others, printed(output, "join"), strict=True):
        join(lab, node, line)


def bare_machines(lab):
    time.sleep(RPO_SECONDS)
    began = time.time()
    restore_on_bare_machines(lab, block("production-restore").strip())
    lab.ledger.allow_loss(began - RPO_SECONDS, began + 5)
    real_k3s.restart(lab, agents(lab))
    check(lab)


def bare_machine_across_token(lab):
    """The cluster gets its bucket and key only now."""
    lab.notes["destination"] = BUCKET
    with log_in(lab, lab[1]) as shell:
        set_up(lab, shell, f"sudo kvshim setup --backup-to {BUCKET}")
        keep_key(lab, shell)
    with taken_back(lab, real_k3s.rotate_token) as restore:
        restore_on_bare_machines(lab, restore)


# -- Moves


def on_sqlite(lab):
    (node,) = add_machines(lab, 1)
    run(lab, node, f"{INSTALLER} sh -s - --secrets-encryption")
    real_k3s.start_ledger(lab)
    real_k3s.start_pod(lab, node)
    real_k3s.check(lab)


def move(lab):
    with log_in(lab, lab[1]) as shell:
        said = set_up(lab, shell, entries(block("production-move"))[1])
    assert says(said, wording("setup.move_done"))
    check(lab)
    run(lab, lab[1], "sudo kvshim migrate check")
    real_k3s.check_pod_never_stopped(lab)


def on_embedded_etcd(lab):
    first, *others = add_machines(lab, 1, 2, 3)
    run(lab, first, f"{INSTALLER} sh -s - server --cluster-init")
    token = real_k3s.password(first)
    for node in others:
        flags = f"server --server https://{first.address}:6443"
        run(lab, node, f"{INSTALLER} K3S_TOKEN={token} sh -s - {flags}")
    real_k3s.start_ledger(lab)
    real_k3s.start_pod(lab, others[0])
    run(lab, first, "sudo k3s etcd-snapshot save")
    real_k3s.check(lab)


def follow_plan(lab):
    assert not_ok(PrintedPlan([RootShell(lab, node) for node in lab.nodes]).move()) == {}
    check(lab)
    real_k3s.check_pod_never_stopped(lab)
    objects = lab[1].run("k3s kubectl get nodes,etcdsnapshotfiles -o yaml")
    assert re.findall("managed-etcd.*|node-role.kubernetes.io/etcd", objects) == []


def back_to_etcd(lab):
    first, *others = shells = [RootShell(lab, node) for node in lab.nodes]
    for shell in shells:
        shell.run(block("k3s-back-stop"))
    first.run(block("k3s-back-restore"))
    for shell in others:
        shell.run(block("k3s-back-join"))
    real_k3s.check(lab)
    assert not any(node.succeeds("systemctl is-active kvshim") for node in lab.nodes)


@pytest.mark.nightly(part="k3s-one")
def test_k3s_one(story):
    rotations = (across_token, across_keys, across_authorities, bare_machine_across_token)
    production.tell(story, LOCAL, on_sqlite, move, stall, restart_waits_for_no_lease, *rotations)


@pytest.mark.nightly(part="k3s-three")
def test_k3s_three(story):
    new_cluster = (first_server, second_and_third, agent, check, probes)
    production.tell(story, BUCKET, *new_cluster, stall, go_back, across_all, bare_machines)


@pytest.mark.nightly(part="k3s-etcd")
def test_k3s_etcd(story):
    production.tell(story, LOCAL, on_embedded_etcd, follow_plan, back_to_etcd)
