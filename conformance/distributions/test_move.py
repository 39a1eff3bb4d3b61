"""`kvshim setup` moves a single server. conformance/real_cluster/test_move.py interrupts it."""

import re

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.microk8s_stand_in import ARGS
from conformance.distributions.printed import SAVED, PrintedPlan, check, not_ok, procedure
from conformance.distributions.setup_steps import (
    ETCDCTL,
    FILES,
    LOCAL,
    SETUP,
    at_terminal,
    printed,
    run,
    settings,
)
from tests.support.messages import says, wording

pytestmark = pytest.mark.timeout(900)
nightly = pytest.mark.nightly(part="conformance")

MOVE, DB = "kvshim setup --move", "/var/lib/rancher/k3s/server/db"
DROP_IN = "/etc/rancher/k3s/config.yaml.d/zz-kvshim.yaml"
IMPATIENT = """/run/lab/environment/bin/python -c '
import sys
from kvshim.cli.main import main
from kvshim.machine.migration import move
move.READY_SECONDS_MAX, sys.argv[0] = %d, "/run/lab/bin/kvshim"
sys.exit(main())' setup --move"""


@pytest.fixture
def k3s(boot) -> Machine:
    [machine] = boot(1)
    machine.install_k3s()
    machine.wait_ready()
    machine.kubectl("create configmap before")
    return machine


def start_microk8s(machine: Machine) -> None:
    machine.install_microk8s()
    machine.run("microk8s start")
    machine.wait_ready()


def wrap(machine: Machine, program: str, script: str) -> str:
    """Run a script before a program. Returns the command that ends that."""
    path = f"/run/lab/bin/{program}"
    real = f"/run/lab/{program}"
    machine.run(f"cp -P $(command -v {program}) {real}; rm -f {path}")
    machine.write(path, f'#!/bin/bash\n{script}\nexec -a {program} {real} "$@"\n')
    machine.run(f"chmod 755 {path}")
    return f"cp -P --remove-destination {real} {path}"


def test_k3s_moves_only_when_told(k3s):
    refusal = run(k3s, "kvshim setup", code=1)
    assert says(refusal, wording("setup.other_store"))
    assert "--move" in refusal

    said = run(k3s, MOVE)

    assert says(" ".join(said.split()), wording("setup.move_is_experimental"))
    assert says(said, wording("setup.move_done"))
    assert said.splitlines()[-1].startswith("OK:")
    assert k3s.config_maps() == ["before"]
    k3s.run(f"test -e {DB}.before-kvshim/state.db -a ! -e {DB}/state.db")
    saved = settings(k3s)
    assert (saved["ETCD_NAME"], saved["KVSHIM_BACKUP_KEEP"]) == (k3s.name, "24h")


@nightly
def test_k3s_on_an_ssd_can_stay_there(boot):
    [machine] = boot(1)
    machine.run("mkdir -p /var/lib/rancher; mount -t tmpfs ssd /var/lib/rancher")
    machine.install_k3s()
    machine.wait_ready()
    machine.kubectl("create configmap before")
    (flag,) = re.findall(r"--data-dir=\S+", run(machine, "kvshim setup --dry-run"))

    assert says(run(machine, f"{MOVE} {flag}"), wording("setup.move_done"))

    machine.run("test -e /var/lib/rancher/kvshim/raft.db -a ! -e /var/lib/kvshim/raft.db")
    assert machine.config_maps() == ["before"]


@nightly
def test_dry_run_and_no_change_nothing(k3s):
    before, process = k3s.run(FILES), k3s.run("cat /run/units/k3s")
    assert "trial import" in run(k3s, "kvshim setup --dry-run")
    at_terminal(k3s, "kvshim setup", "y", code=1)
    run(k3s, f"{MOVE} --new-cluster", code=1)
    other_port = "--client-tls --listen-client-urls=https://0.0.0.0:1"
    assert "127.0.0.1:2379" in run(k3s, f"{MOVE} {other_port}", code=2)
    assert (k3s.run(FILES), k3s.run("cat /run/units/k3s")) == (before, process)

    k3s.run("systemctl disable k3s")
    refusal = run(k3s, MOVE, code=1)
    assert says(refusal, wording("setup.not_at_boot"))
    run(k3s, re.findall("`(.*)`", refusal)[0])
    run(k3s, f"{MOVE} --no-backups --data-dir /var/lib/elsewhere")
    assert k3s.config_maps() == ["before"]


@nightly
@pytest.mark.parametrize(
    ("flags", "files"),
    [
        (["--cluster-init"], {}),
        (["--cluster-init=false"], {}),
        ([], {"/etc/systemd/system/rancher-system-agent.service": ""}),
    ],
    ids=["embedded etcd", "flag in the unit", "Rancher"],
)
def test_other_servers_get_the_printed_plan(boot, flags, files):
    [machine] = boot(1)
    machine.install_k3s(*flags)
    machine.wait_ready()
    for path, text in files.items():
        machine.write(path, text)
    before = machine.run("cat /run/units/k3s")
    refusal = run(machine, MOVE, code=1)
    assert "kvshim migrate plan" in refusal
    assert "--move" not in refusal
    assert machine.run("cat /run/units/k3s") == before


@nightly
def test_no_cluster_is_displaced(boot):
    [machine] = boot(1)
    run(machine, SETUP)
    machine.run(f"{ETCDCTL} put key value; rm -r /etc/rancher/k3s")  # as K3s's uninstaller does
    machine.install_k3s()
    machine.wait_ready()
    machine.kubectl("create configmap newer")
    assert says(run(machine, MOVE, code=1), wording("setup.other_store"))

    machine.run("systemctl disable --now kvshim; mv /var/lib/kvshim /var/lib/unmounted")
    assert "/etc/default/kvshim belongs" in run(machine, MOVE, code=1)
    machine.run("rm /etc/default/kvshim")
    refusal = run(machine, MOVE, code=1)
    assert says(refusal, wording("setup.used_destination", url=LOCAL))
    machine.run(f"test ! -e {DROP_IN}; systemctl is-active k3s")

    for command in procedure(refusal, "if you no longer", MOVE):
        run(machine, command)
    assert machine.config_maps() == ["newer"]


@nightly
def test_it_goes_back_if_nothing_was_written_and_moves_at_the_second_attempt(k3s):
    unwrap = wrap(k3s, "kube-apiserver", '[[ "$*" != *https://127.0.0.1:2379* ]] || exit 1')

    said = run(k3s, IMPATIENT % 8, code=1)

    assert says(said, wording("setup.move_went_back"))
    k3s.run(f"test ! -e {DROP_IN}; ! systemctl is-enabled kvshim; ls {LOCAL}/*/*; {unwrap}")
    assert k3s.config_maps() == ["before"]
    k3s.kubectl("create configmap between")
    assert says(run(k3s, MOVE), wording("setup.move_done"))
    assert k3s.config_maps() == ["before", "between"]
    assert "between" in run(k3s, "kvshim backup now; kvshim show configmaps/default/between")
    run(k3s, "kvshim restore --dry-run")


@nightly
def test_it_goes_back_if_the_service_cannot_start(k3s):
    said = run(k3s, f"{MOVE} --listen-metrics-urls=http://192.0.2.99:2381", code=1)
    assert says(said, wording("setup.move_went_back"))
    assert k3s.config_maps() == ["before"]


@nightly
def test_it_stays_if_a_key_was_written(k3s):
    unwrap = wrap(k3s, "kubectl", '[[ "$*" != *readyz* ]] || exit 1')

    said = run(k3s, IMPATIENT % 45, code=1)

    assert says(said, wording("setup.move_stays"))
    assert SAVED in said
    assert "k3s.md#the-way-back" in said
    k3s.run(f"test -e {DROP_IN}; {unwrap}")
    k3s.wait_ready()
    k3s.kubectl("create configmap later")
    assert says(run(k3s, "kvshim setup"), wording("setup.move_done"))
    assert k3s.config_maps() == ["before", "later"]

    plan = PrintedPlan.saved([k3s])
    plan.go_back()
    assert k3s.config_maps() == ["before"]


@nightly
def test_server_that_is_started_during_the_switch_keeps_its_old_store(k3s):
    unwrap = wrap(k3s, "mv", '[[ "$*" != *yaml.new* ]] || systemctl start k3s')
    assert says(run(k3s, MOVE, code=1), wording("setup.started_during_import"))
    k3s.run(f"test ! -e {DROP_IN}; {unwrap}")
    k3s.kubectl("create configmap between")

    unwrap = wrap(k3s, "mv", '[[ "$*" != *yaml.new* ]] || systemctl start k3s')
    end = wrap(k3s, "sync", f"test ! -e {DROP_IN} || pkill -KILL -f 'kvshim setup --move$'")
    run(k3s, f"{MOVE} || true")
    k3s.run(f"test -e {DROP_IN}; {unwrap}; {end}")
    k3s.kubectl("create configmap missed")
    said = run(k3s, MOVE, code=1)
    assert says(said, wording("setup.old_store_was_written"))
    k3s.wait_ready()

    run(k3s, MOVE)
    assert k3s.config_maps() == ["before", "between", "missed"]


@nightly
def test_move_outlives_its_terminal_and_admits_no_second_one(k3s):
    wrap(k3s, "mv", "touch /run/paused; until test -e /run/go; do sleep 0.2; done")
    k3s.run(f"""
        printf '\\n\\n\\n' | script -qc '{MOVE}' /dev/null &> /dev/null &
        until test -e /run/paused; do sleep 0.2; done; kill -KILL $!
    """)

    assert says(run(k3s, f"timeout 20 {MOVE}", code=1), wording("procedure.beside_another"))

    k3s.run(
        f"touch /run/go; timeout 200 sh -c 'until test -e {DB}.before-kvshim; do sleep 1; done'"
    )
    assert k3s.config_maps() == ["before"]


@nightly
def test_move_whose_backups_fail_still_names_the_way_back(k3s):
    k3s.run("mkdir -p /var/mnt/full; mount -t tmpfs -o size=64k full /var/mnt/full")
    said = run(k3s, f"{MOVE} --backup-to /var/mnt/full/kvshim --no-encryption", code=5)
    assert says(said, wording("setup.old_store_is_aside", file=SAVED))
    assert not says(said, wording("setup.move_done"))


@nightly
def test_large_object_can_still_be_updated(k3s):
    value = "head -c 1800000 /dev/zero | tr '\\0' x"
    k3s.run(f"""
        python3 -c 'import sqlite3, sys
with sqlite3.connect("{DB}/state.db", timeout=30) as db:
    row = ("/large", b"x" * 1800000)
    db.execute("insert into kine values(null, ?, 1, 0, 0, 0, 0, ?, null)", row)'
    """)
    trial = run(k3s, f"kvshim import {DB}/state.db --accept-missing-writes --data-dir /var/trial")
    assert "--max-request-bytes" in trial
    run(k3s, MOVE)
    k3s.run(f"{value} | {ETCDCTL} put /large")


@nightly
def test_microk8s_moves_and_grows_by_one_paste(boot):
    first, second = nodes = boot(2)
    for node in nodes:
        start_microk8s(node)
    first.kubectl("create configmap before")
    first.write(f"{ARGS}.before-kvshim", "")  # as a power cut may leave it
    said = at_terminal(first, "kvshim setup", "yes", "", "", "")
    assert "microk8s leave" in said
    assert "kine.sock" in first.run(f"cat {ARGS}.before-kvshim")
    assert not_ok(check(first)) == {}

    assert "microk8s join" not in first.run("kvshim add-node")
    said = at_terminal(first, "kvshim add-node")
    assert says(said, wording("setup.abandons_cluster"))
    [line] = printed("join", said)
    said = run(second, line.partition(" && ")[0])  # as if the rest had failed
    assert says(said, wording("setup.microk8s_joins_next"))
    assert "[own-store]" in run(second, "kvshim status")
    assert "microk8s add-node" in run(second, "kvshim setup", code=1)
    run(second, line)

    assert second.config_maps() == ["before"]
    check(second)
    run(second, "kvshim status --check")


@nightly
def test_microk8s_with_other_nodes_neither_moves_nor_joins(boot):
    first, second, voter = nodes = boot(3)
    for node in nodes:
        start_microk8s(node)
    second.run(first.run("microk8s add-node"))
    members = "".join(f"- Address: {node.address}:19001\n" for node in (first, second))
    first.write(ARGS.parents[1] / "var/kubernetes/backend/cluster.yaml", members)
    run(voter, MOVE)
    for command in (MOVE, voter.run("kvshim add-node")):
        assert says(run(first, command, code=1), wording("setup.other_store"))
