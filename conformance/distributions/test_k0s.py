"""k0s: the plan, the check and the manual's page."""

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.printed import PrintedPlan, check, not_ok
from conformance.real_cluster.blocks import block
from tests.support.distributions import K0S_CONFIG, SECRET
from tests.support.messages import says, wording

pytestmark = [pytest.mark.timeout(1200), pytest.mark.nightly(part="conformance")]

CONFIG = "/etc/k0s/k0s.yaml"


def restart(machine: Machine) -> None:
    machine.run("systemctl restart k0scontroller")
    machine.wait_ready()


def test_two_controllers_move_from_etcd_and_back(boot):
    first, second = controllers = boot(2)
    for machine in controllers:
        machine.write(CONFIG, K0S_CONFIG)
    first.install_k0s(f"--config={CONFIG}")
    restart(first)
    second.write("/etc/k0s/token", first.run("k0s token create --role=controller"))
    second.install_k0s(f"--config={CONFIG}", "--token-file=/etc/k0s/token")
    restart(second)
    first.kubectl("create configmap before")
    plan = PrintedPlan(controllers)

    assert not_ok(plan.move()) == {}

    assert SECRET not in plan.text
    assert second.config_maps() == ["before"]
    plan.go_back()
    assert second.config_maps() == ["before"]
    assert second.run(f"cat {CONFIG}") == K0S_CONFIG


def test_single_node_moves_from_sqlite_and_check_finds_a_wrong_prefix(boot):
    [machine] = boot(1)
    machine.install_k0s("--single=true")
    restart(machine)
    machine.kubectl("create configmap before")
    assert not_ok(PrintedPlan([machine]).move()) == {}
    machine.kubectl("create configmap later")

    machine.run(f"sed -i 's|etcdPrefix: /registry|etcdPrefix: k0s|' {CONFIG}")
    restart(machine)
    advice = wording("migrate.wrong_prefix", setting="etcdPrefix", prefix="/registry")
    assert says(check(machine, "identity"), advice)

    machine.run(f"systemctl disable --now k0scontroller; sed -i '/^    etcd:/,$d' {CONFIG}")
    machine.run(block("k0s-back-restore", {"10.0.0.1": machine.address}))
    assert machine.config_maps() == ["before", "later"]


def test_new_cluster_is_private_and_check_finds_a_missing_import(boot):
    [machine] = boot(1)
    machine.install_k0s("--single=true")
    restart(machine)
    machine.write(CONFIG, block("k0s-config"))
    machine.run(block("k0s-new"))
    machine.wait_ready()
    check(machine, "identity", "old store", "backups")
    machine.run("rm -r /var/lib/k0s/db")
    check(machine, "backups")
