"""K3s: the plan, the check and the manual's page."""

import json
import re
from collections.abc import Sequence

import pytest

from conformance.distributions.life import live
from conformance.distributions.machines import Machine
from conformance.distributions.printed import (
    SAVED,
    PrintedPlan,
    check,
    not_ok,
    procedure,
    take_advice,
)
from conformance.real_cluster.blocks import block
from tests.support.distributions import SECRET
from tests.support.importing import ACCEPT
from tests.support.messages import pattern, says, wording
from tests.support.postgres import find_programs

pytestmark = pytest.mark.timeout(1200)
nightly = pytest.mark.nightly(part="conformance")

DB = "/var/lib/rancher/k3s/server/db"
DATABASE = f"postgres://k3s:{SECRET}@192.0.2.1/postgres"


def install(machine: Machine, *flags: str) -> None:
    machine.install_k3s(*flags)
    machine.wait_ready()


def install_etcd(first: Machine, *others: Machine) -> None:
    install(first, "--cluster-init")
    for machine in others:
        install(machine, "--server", f"https://{first.address}:6443")


def start_postgres(machine: Machine) -> None:
    if (programs := find_programs()) is None:
        pytest.skip("needs PostgreSQL")
    run = f"setpriv --reuid=nobody {programs}"
    machine.run(f"""
        install -d -o nobody /var/lib/database; cd /var/lib/database; echo {SECRET} > password
        {run}/initdb -U k3s --pwfile password -E UTF8 --no-sync data
        echo host all all all scram-sha-256 > data/pg_hba.conf
        {run}/pg_ctl start -D data -l log -o "-h {machine.address} -k $PWD"
    """)


class K3sPage:
    def add(self, member: Machine, new: Machine) -> None:
        member.run(block("k3s-add-copy", {"10.0.0.4": new.address}))
        install(new)

    def forget(self, member: Machine, lost: Machine) -> None:
        member.run(block("k3s-delete-node", {"node-3": lost.name}))
        assert lost.name not in member.kubectl("get nodes")

    def renew(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run(block("k3s-certificates"))
            machine.wait_ready()

    reconnect = renew

    def stop(self, machine: Machine) -> None:
        machine.run("systemctl stop k3s")

    def go_back(self, voter: Machine, others: Sequence[Machine]) -> None:
        for machine in (voter, *others):
            machine.run(block("k3s-back-stop"))
        voter.run(block("k3s-back-restore"))
        for machine in others:
            machine.run(block("k3s-back-join", {"10.0.0.1": voter.address}))
            machine.wait_ready()


@nightly
@pytest.mark.timeout(3000)
def test_whole_life_of_k3s(boot):
    machines = boot(4)
    install_etcd(machines[0])
    live(K3sPage(), machines)


def test_sqlite_moves_by_the_printed_steps(boot):
    [machine] = boot(1)
    install(machine)
    machine.kubectl("create configmap before")
    files = "find /run/lab/{etc,var}/upper /var/lib /etc/{rancher,default,systemd} -type f"
    before = machine.run(files)

    plan = PrintedPlan([machine])

    assert set(machine.run(files).split()) - set(before.split()) == {
        f"/run/lab/etc/upper{SAVED[4:]}"
    }
    assert machine.run(f"cat {SAVED}") in plan.text
    assert not_ok(plan.move()) == {}
    assert machine.config_maps() == ["before"]


@nightly
def test_ways_back_from_an_unfinished_and_a_second_attempt(boot):
    [machine] = boot(1)
    install(machine)
    for folder in ("/var/lib", "/var/unmounted/kvshim"):
        assert "--backup-to" in machine.run(f"kvshim migrate plan --backup-to {folder}", code=1)
    plan = PrintedPlan([machine])
    plan.move(until="import the data")
    with pytest.raises(AssertionError, match=f"(?s)no new cluster.*{SAVED}"):
        plan.move("point k3s")  # without the import
    plan.go_back()
    machine.wait_ready()
    plan.move()
    machine.kubectl("create configmap lost")
    plan.go_back()
    machine.reboot()
    assert machine.config_maps() == []
    assert machine.run("ls /run/units") == "k3s\n"

    machine.kubectl("create configmap before")
    assert not_ok(PrintedPlan([machine]).move()) == {}
    machine.kubectl("create configmap later")
    machine.run(f"rm -r {DB}.before-kvshim")
    with pytest.raises(AssertionError):
        plan.go_back()
    machine.run("systemctl is-active k3s")
    machine.run(block("k3s-back-stop") + block("k3s-back-restore"))
    assert machine.config_maps() == ["before", "later"]


@nightly
def test_lost_plan_is_named_and_k3s_cannot_start_empty(boot):
    [machine] = boot(1)
    install(machine)
    machine.kubectl("create configmap before")
    plan = PrintedPlan([machine], flags="--backup-to /run/lab/shared/nas")
    plan.move(until="start kvshim")

    machine.run("systemctl start --no-block k3s; sleep 5; ! k3s kubectl get namespaces")
    machine.run(f"test ! -e {DB}/state.db; systemctl stop k3s")
    assert SAVED in machine.run("kvshim migrate plan", code=1)
    assert SAVED in check(machine, "writes")

    plan = PrintedPlan.saved([machine])
    machine.run("chmod 755 /run/lab/shared")
    with pytest.raises(AssertionError, match=pattern(wording("setup.key_needs_terminal"))):
        plan.move("start kvshim")
    [setup] = re.findall(r"kvshim setup .*", plan.text)
    said = machine.run(f"script -qec '{setup}' /dev/null", "yes\n\n\n")
    assert "encrypted backup" in said
    assert SAVED in said
    assert not_ok(plan.move("start the api server")) == {}
    assert machine.config_maps() == ["before"]


@nightly
def test_three_servers_move_from_embedded_etcd_and_back(boot):
    first, *others = servers = boot(3)
    install_etcd(*servers)
    finalizers = ["wrangler.cattle.io/managed-etcd-controller", "wrangler.cattle.io/node"]
    roles = {
        "node-role.kubernetes.io/etcd": "true",
        "node-role.kubernetes.io/control-plane": "true",
    }
    server = {"name": "server", "finalizers": finalizers, "labels": roles}
    for metadata in (server, {"name": "agent"}):
        node = {"apiVersion": "v1", "kind": "Node", "metadata": metadata}
        first.kubectl("create -f -", json.dumps(node))
    plan = PrintedPlan(servers)
    first.run("systemctl stop k3s")  # so the member that imports is stale
    others[0].run("until k3s kubectl get cm before; do k3s kubectl create cm before || :; done")

    assert not_ok(plan.move()) == {}

    assert SECRET not in plan.text
    assert first.kubectl("get nodes -o jsonpath={..finalizers[*]}") == finalizers[1]
    labels = json.loads(first.kubectl("get node server -o jsonpath={.metadata.labels}"))
    assert labels.keys() & roles.keys() == {"node-role.kubernetes.io/control-plane"}
    others[1].kubectl("create configmap later")
    K3sPage().go_back(first, others)
    for machine in others:
        assert machine.config_maps() == ["before", "later"]


@nightly
def test_two_servers_move_from_postgres_to_members_and_to_front_ends(boot):
    first, second = servers = boot(2)
    start_postgres(first)
    first.write("/etc/systemd/system/k3s.service.env", f"K3S_DATASTORE_ENDPOINT='{DATABASE}'\n")
    install(first)
    install(second, f"--datastore-endpoint={DATABASE}")
    second.run("until k3s kubectl get endpoints | grep -F 192.0.2.2; do sleep 1; done")
    first.kubectl("create configmap before")
    plan = PrintedPlan(servers, f"{DATABASE}\n")

    output = plan.move()

    assert not_ok(output) == {}
    assert SECRET not in plan.text + output
    plan.go_back()
    assert second.config_maps() == ["before"]

    plan.move(until="point k3s")
    for machine in servers:
        machine.run(block("k3s-front-end-certificate"))
        machine.run(block("k3s-front-end"), f"{DATABASE}?sslmode=disable\n")
    plan.move("point k3s", "start kvshim")
    assert not_ok(plan.move("start the api server")) == {"backups": "SKIPPED"}
    assert second.config_maps() == ["before"]


@nightly
def test_new_cluster_is_private(boot):
    [machine] = boot(1)
    machine.run(block("k3s-new"))
    install(machine)
    check(machine, "backups")
    machine.run("chmod -R a+rX /etc/rancher/k3s/kvshim; systemctl disable kvshim")
    take_advice(machine, check(machine, "access", "backups", "reboot"))
    check(machine)
    machine.run(
        "kvshim install-service --listen-client-urls=https://127.0.0.1:2379,http://127.0.0.1:2381"
    )
    check(machine, "access")


@nightly
def test_check_finds_an_import_while_written_and_an_open_port(boot):
    [machine] = boot(1)
    install(machine)
    machine.kubectl("create configmap deleted")
    machine.run(f"kvshim import {DB}/state.db {ACCEPT} --data-dir /var/lib/kvshim")
    machine.run("kvshim install-service")
    machine.kubectl("create configmap written")
    machine.kubectl("delete configmap deleted")
    machine.write("/etc/rancher/k3s/config.yaml", "datastore-endpoint: http://127.0.0.1:2379\n")
    assert "mv -T" not in check(machine, "writes", "data", "old store", "access", "backups")
    machine.run("systemctl restart k3s")
    machine.wait_ready()

    output = check(machine, "data", "old store", "access", "backups")

    assert {"written", "deleted"} <= set(re.findall(r"/configmaps/default/(\w+)", output))
    take_advice(machine, output)
    machine.run(block("k3s-new") + "systemctl restart k3s")
    machine.wait_ready()
    check(machine, "data")


@nightly
def test_check_finds_a_stale_member(boot):
    first, second, _ = servers = boot(3)
    install_etcd(*servers)
    plan = PrintedPlan(servers)
    first.run("systemctl stop k3s")
    second.run("until k3s kubectl get cm lost; do k3s kubectl create cm lost || :; done")
    second.run("etcdctl --cacert /etc/lab.crt --cert /etc/lab.crt --key /etc/lab.key defrag")
    plan.move(until="etcd alone")
    first.run(f"kvshim import {DB}/etcd --accept-lost-entries {ACCEPT} --data-dir /var/lib/kvshim")
    plan.move("point k3s", "check the move")

    assert "/registry/configmaps/default/lost" in check(second, "data")


@nightly
def test_check_finds_embedded_etcd_that_was_left_in_place(boot):
    [machine] = boot(1)
    install_etcd(machine)
    machine.run("kvshim install-service --{listen,advertise}-client-urls=http://127.0.0.1:12379")
    machine.write("/etc/rancher/k3s/config.yaml", "datastore-endpoint: http://127.0.0.1:12379\n")
    machine.run("systemctl restart k3s")
    machine.wait_ready()
    machine.kubectl("create configmap before")

    assert says(check(machine, "writes"), wording("migrate.ignores_endpoint"))

    for command in procedure(machine.run("kvshim migrate plan", code=1), "if nothing else"):
        machine.run(command.strip() or ":")
    assert not_ok(PrintedPlan([machine]).move()) == {}
    assert machine.config_maps() == ["before"]


@nightly
def test_unit_with_a_shell_moves_by_hand(boot):
    [machine] = boot(1)
    install(machine)
    machine.write("/etc/systemd/system/k3s.service", "[Service]\nExecStart=sh -c 'k3s server'\n")
    machine.kubectl("create configmap before")
    assert "without-setup.md#migrate-by-hand" in machine.run("kvshim migrate plan", code=1)

    machine.run("systemctl disable --now k3s")
    machine.run(block("by-hand-import", {"SOURCE": f"{DB}/state.db"}))
    machine.run(f"mv {DB} {DB}.old")
    machine.run(block("by-hand-start", {"DIR": "/etc/rancher/k3s/kvshim"}))
    settings = re.findall(r"datastore-.*\n", block("k3s-new"))
    machine.write("/etc/rancher/k3s/config.yaml", "".join(settings))
    machine.run("systemctl enable --now k3s")

    assert machine.config_maps() == ["before"]
    machine.run("kvshim backup now")
