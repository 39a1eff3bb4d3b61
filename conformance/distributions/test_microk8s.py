"""MicroK8s: the plan, the check and the manual's page."""

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.printed import PrintedPlan, check, not_ok, take_advice
from conformance.distributions.stand_ins import DQLITE_SOCKET, SNAP
from conformance.real_cluster.blocks import block
from tests.support.dqlite import sample

pytestmark = [pytest.mark.timeout(1200), pytest.mark.nightly(part="conformance")]

BACKEND = DQLITE_SOCKET.parent


@pytest.fixture
def machine(boot) -> Machine:
    [machine] = boot(1)
    machine.install_microk8s()
    machine.run("microk8s start")
    machine.wait_ready()
    machine.kubectl("create configmap before")
    return machine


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
    machine.run("snap stop --disable microk8s.daemon-{apiserver-kicker,kubelite}")
    machine.run(block("microk8s-back-save"))
    machine.run(block("microk8s-back-restore"))
    machine.run(block("microk8s-back-start"))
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
