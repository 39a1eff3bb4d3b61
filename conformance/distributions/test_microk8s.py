"""MicroK8s: the plan, the check and the manual's page."""

from collections.abc import Sequence

import pytest

from conformance.distributions.life import live
from conformance.distributions.machines import Machine
from conformance.distributions.microk8s_stand_in import BACKEND, DQLITE_SOCKET, NO_DQLITE
from conformance.distributions.printed import PrintedPlan, check, not_ok, take_advice
from conformance.distributions.stand_ins import SNAP
from conformance.real_cluster.blocks import block
from tests.support.dqlite import sample

pytestmark = [pytest.mark.timeout(1200), pytest.mark.nightly(part="conformance")]

RESTART = "systemctl restart snap.microk8s.daemon-kubelite"


def install(machine: Machine) -> None:
    machine.install_microk8s()
    machine.run("microk8s start")
    machine.wait_ready()


class MicroK8sPage:
    def add(self, member: Machine, new: Machine) -> None:
        install(new)
        new.run(member.run("microk8s add-node"))

    def forget(self, member: Machine, lost: Machine) -> None:
        member.run(f"while microk8s kubectl get endpoints | grep {lost.address}; do sleep 2; done")
        assert lost.name in check(member, "nodes")
        member.run(block("microk8s-forget", {"node-3": lost.name}))

    def renew(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run(block("microk8s-renew"))

    def stop(self, machine: Machine) -> None:
        machine.run(block("microk8s-stop"))

    def reconnect(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run("until test -e /var/lib/kvshim/pki/ca.key; do sleep 1; done")
            machine.run(block("microk8s-reconnect"))

    def go_back(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            self.stop(machine)
        voter.run(block("microk8s-back-copy"))
        for machine in (voter, *others):
            machine.run("systemctl disable --now kvshim")
        voter.run(block("microk8s-back-start"))
        for machine in others:
            token = voter.run("microk8s add-node").split()[-1]
            machine.run(block("microk8s-back-join", {"10.0.0.1:25000/TOKEN": token}))
            machine.reboot()


@pytest.fixture
def machine(boot) -> Machine:
    [machine] = boot(1)
    install(machine)
    machine.kubectl("create configmap before")
    return machine


@pytest.mark.timeout(2400)
def test_whole_life(boot):
    machines = boot(4)
    install(machines[0])
    live(MicroK8sPage(), machines)


def test_check_finds_a_join_without_kvshim_and_a_leave(boot):
    first, second = boot(2)
    install(first)
    plan = PrintedPlan([first])
    assert "microk8s remove-node" in plan.text.partition("After the move")[2]
    plan.move()

    MicroK8sPage().add(first, second)
    assert RESTART in check(second, "writes")
    second.run(f"{first.run('kvshim add-node').strip()}; {RESTART}")
    second.wait_ready()
    second.run("microk8s leave", code=1)
    assert not_ok(check(second)) == {"data": "SKIPPED"}

    second.run(f"rm {NO_DQLITE}; microk8s start; until microk8s dbctl backup -o own; do :; done")
    second.run("microk8s leave")
    take_advice(second, check(second, "old store", "nodes"))
    check(second)


def test_node_moves_and_takes_both_ways_back(machine):
    plan = PrintedPlan([machine])
    plan.move()
    plan.go_back()
    assert machine.config_maps() == ["before"]

    PrintedPlan([machine]).move()
    machine.run("microk8s start")
    machine.reboot()
    machine.wait_ready()
    check(machine)
    machine.run("microk8s dbctl backup -o abandoned", code=1)

    machine.kubectl("create configmap later")
    machine.kubectl("delete configmap before")
    assert "still writes" in machine.run(block("microk8s-back-copy"), code=1)
    MicroK8sPage().go_back(machine, [])
    machine.run(block("microk8s-back-copy"), code=1)
    assert machine.config_maps() == ["later"]


def test_check_finds_a_dqlite_that_starts_again_and_an_open_port(machine):
    machine.run(f"""
        snap stop microk8s.daemon-kubelite
        kvshim import --data-dir /var/lib/kvshim --from-endpoint unix://{DQLITE_SOCKET}
        snap stop --disable microk8s.daemon-k8s-dqlite
        kvshim install-service
        echo --etcd-servers=http://127.0.0.1:2379 > {SNAP}/args/kube-apiserver
        snap start microk8s.daemon-kubelite
    """)
    machine.wait_ready()
    check(machine, "old store", "access", "backups")
    machine.run("microk8s start; until microk8s dbctl backup -o abandoned; do sleep 1; done")

    take_advice(machine, check(machine, "old store", "access", "backups"))

    machine.run(block("microk8s-certificates"))
    assert machine.config_maps() == ["before"]
    check(machine)


def test_dqlite_that_does_not_start_is_rescued_from_its_files(boot, tmp_path):
    """The second node's log is unreadable, so only the first has data."""
    first, second = nodes = boot(2)
    files = sample("killed", tmp_path).relative_to(tmp_path)
    for node in nodes:
        node.install_microk8s()
    first.run(f"cp /run/lab/shared/{files}/* {BACKEND}")
    second.write(BACKEND / "0000000000000001-0000000000000009", "damaged")
    members = "".join(f"- Address: {node.address}:19001\n" for node in nodes)
    first.write(BACKEND / "cluster.yaml", members)

    PrintedPlan(nodes).move()

    assert not_ok(check(first)) == {}
    uid = second.kubectl("get namespace kube-system -o jsonpath={.metadata.uid}")
    assert uid in first.run(f"kvshim show ns/kube-system --from {BACKEND}.before-kvshim")
