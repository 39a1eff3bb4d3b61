"""k0s: the plan, the check and the manual's page."""

from collections.abc import Sequence

import pytest

from conformance.distributions.life import live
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


class K0sPage:
    def add(self, member: Machine, new: Machine) -> None:
        member.run(block("k0s-add-copy", {"10.0.0.4": new.address}))
        new.distribution = "k0s"
        new.run(block("k0s-scraper") + block("k0s-add-start"))
        new.wait_ready()

    def forget(self, member: Machine, lost: Machine) -> None:
        member.run(block("k0s-delete-node", {"node-3": lost.name}))
        assert lost.name not in member.kubectl("get nodes")

    def renew(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run(block("k0s-certificates"))
            machine.wait_ready()

    reconnect = renew

    def stop(self, machine: Machine) -> None:
        machine.run("systemctl stop k0scontroller")

    def go_back(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run("systemctl disable --now k0scontroller")
            machine.run(f"sed -i '/^    etcd:/,/clientKeyFile/d' {CONFIG}")
        voter.run(block("k0s-back-restore", {"10.0.0.1": voter.address}))
        voter.wait_ready()
        for machine in others:
            machine.write("/etc/k0s/token", voter.run("k0s token create --role=controller"))
            machine.run(block("k0s-back-join"))
            machine.wait_ready()


@pytest.mark.timeout(3000)
def test_whole_life_of_k0s(boot):
    machines = boot(4)
    machines[0].install_k0s("--enable-metrics-scraper")
    restart(machines[0])
    live(K0sPage(), machines)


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
    machine.install_k0s("--single=true", "--enable-metrics-scraper")
    restart(machine)
    machine.kubectl("create configmap before")
    assert not_ok(PrintedPlan([machine]).move()) == {}
    client = "/var/lib/k0s/pki/apiserver-etcd-client"
    scrape = f"curl -fks --cert {client}.crt --key {client}.key https://127.0.0.1:2379/metrics"
    assert "etcd_server_has_leader" in machine.run(scrape)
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
