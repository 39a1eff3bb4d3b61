"""`kvshim setup`, and the join that follows it. docs/production.md has a test of its own."""

import base64
import json
import re
import shlex

import pytest

from conformance.distributions.machines import Machine
from conformance.distributions.printed import WITHOUT_SETUP, PrintedPlan, procedure
from conformance.distributions.setup_steps import (
    CLIENT,
    ETCDCTL,
    FILES,
    KEYS,
    LOCAL,
    SETUP,
    SHARE,
    at_terminal,
    printed,
    run,
    settings,
)
from tests.machine.facts.made_up import k3s_node
from tests.support.messages import says, wording

pytestmark = pytest.mark.timeout(900)
nightly = pytest.mark.nightly(part="conformance")

RECEIVER = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200)
        self.end_headers()
    do_GET = do_POST
HTTPServer(("", 8000), Handler).serve_forever()
"""
DROP_INS = "/etc/rancher/k3s/config.yaml.d"
BUCKET = "s3://backups/k3s"
CREDENTIALS = {
    "AWS_ENDPOINT_URL": "http://192.0.2.1:9000",
    "AWS_ACCESS_KEY_ID": "dummy",
    "AWS_SECRET_ACCESS_KEY": "dummy-secret",
}


def keys_in(text: str) -> list[str]:
    return re.findall(r"AGE-SECRET-KEY-1\w+", text)


def process(machine: Machine) -> str:
    return machine.run("cat /run/units/kvshim")


def serve(machine: Machine, command: str, port: int) -> None:
    machine.run(f"setsid {command} < /dev/null &>> /run/lab/shared/port-{port}.log &")
    machine.run(f"until curl -s -o /dev/null 127.0.0.1:{port}; do sleep 0.1; done")


def join(voter: Machine, new: Machine) -> str:
    [line] = printed("join", voter.run("kvshim add-node"))
    assert run(new, line).splitlines()[-1].startswith("OK:")
    return line


def lose_data(machine: Machine) -> None:
    machine.run("systemctl stop kvshim; rm -r /var/lib/kvshim")


def test_node_without_answers_gets_certificates_and_local_backups(boot):
    [machine] = boot(1)
    before = machine.run(FILES)
    shown = run(machine, f"{SETUP} --dry-run")
    assert machine.run(FILES) == before

    assert run(machine, SETUP).splitlines()[-1].startswith("OK:")

    written = set(machine.run(FILES).split()) - set(before.split())
    assert [path for path in written if path.startswith("/etc/") and path not in shown] == []
    assert f"{DROP_INS}/zz-kvshim-leases.yaml" in written
    saved = settings(machine)
    assert "ETCD_ADVERTISE_CLIENT_URLS" not in saved
    assert "KVSHIM_BACKUP_KEY_FILE" not in saved
    assert (saved["KVSHIM_BACKUP_KEEP"], saved["KVSHIM_BACKUP_KEEP_DAILY"]) == ("24h", "168h")
    machine.run(f"{ETCDCTL} put key value; kvshim backup verify {LOCAL}")
    machine.run("! curl -ks https://192.0.2.1:2379/version")
    pid, files = process(machine), machine.run(f"cat {CLIENT}/*")
    run(machine, "kvshim setup")
    assert (process(machine), machine.run(f"cat {CLIENT}/*")) == (pid, files)


@nightly
def test_members_fetch_what_is_chosen_and_what_changes(boot, tmp_path):
    tmp_path.chmod(0o755)
    one, two, three = machines = boot(3)
    serve(one, f"python3 -c {shlex.quote(RECEIVER)}", 8000)
    urls = "json://192.0.2.1:8000/message-secret", "http://192.0.2.1:8000/heartbeat-secret"
    [key] = keys_in(at_terminal(one, SETUP, "nas", SHARE, "yes", "not a URL", *urls))
    two.run("useradd --system --uid 321 kvshim")  # as the package may, with another uid
    for machine in (two, three):
        line = join(one, machine)
        assert "secret" not in line
    assert "1 may fail" in run(three, line)  # as after an interruption
    health = one.run(f"{ETCDCTL} endpoint health --cluster")
    assert sorted(re.findall(r"https://([\d.]+):", health)) == [m.address for m in machines]
    for machine in machines:
        assert machine.run("stat -c '%a %U' /etc/kvshim/*").splitlines() == ["600 kvshim"] * 4
        assert "ETCD_ADVERTISE_CLIENT_URLS" not in settings(machine)
        places = f"/var/lib/kvshim {SHARE} /run/lab/shared/*-kvshim.log"
        machine.run(f"! grep -rlE -D skip '{key}|-secret' {places}")

    said = at_terminal(two, "kvshim setup --new-key; true", "yes")
    [new_key], [fetch] = keys_in(said), printed("setup", said)
    run(one, f"{fetch} || test $? = 5")
    run(three, fetch)
    assert [keys_in(machine.run(f"cat {KEYS}")) for machine in machines] == [[new_key, key]] * 3

    three.run("systemctl stop kvshim")
    one.run("until kvshim status | grep '2 of 3'; do sleep 1; done")
    before = process(one), settings(one)
    for command in ("setup", "install-service"):
        refusal = run(one, f"kvshim {command} --backup-keep 48h", code=1)
        assert says(refusal, wording("restarts.ends_quorum"))
    assert (process(one), settings(one)) == before
    said = at_terminal(one, "kvshim setup --backup-keep 48h", "yes", code=5)
    assert re.search(r"WARNING: [^;]*\n  -> 1\. ", said), "each step has its own line"
    three.run("kvshim install-service; kvshim status --wait")

    one.run("kvshim remove-node node-3")
    assert says(run(three, fetch, code=1), wording("setup.not_a_member"))


@nightly
def test_bucket_needs_a_key_and_is_restored_on_new_machines(boot):
    one, two, three = boot(3)
    bucket = "/run/lab/repository/build/gofakes3 -host :9000 -backend memory -initialbucket backups"
    serve(one, bucket, 9000)
    variables = " ".join(map("=".join, CREDENTIALS.items()))
    one.write("/root/s3.env", "".join(f"export {each}\r\n" for each in variables.split()))
    setup = f"{SETUP} --backup-to {BUCKET} --credentials-file s3.env"
    assert says(run(one, setup, code=2), wording("setup.key_needs_terminal"))
    for machine in (one, two):
        machine.write("/root/backup.key", "a passphrase of my own\n")
    run(one, f"{setup} --backup-key-file backup.key")
    one.run(f"{ETCDCTL} put key kept; kvshim backup now; kvshim backup list")
    one.run("AWS_ACCESS_KEY_ID=another kvshim setup")
    assert settings(one).items() >= CREDENTIALS.items()
    lose_data(one)

    again = f"{variables} {SETUP} --backup-to {BUCKET} --backup-key-file backup.key"
    refusal = run(two, again, code=1)
    assert says(refusal, wording("setup.no_new_cluster"))
    [restore] = re.findall("`(kvshim restore .*)`", refusal)
    at_terminal(two, f"{variables} {restore}", "", "yes", "", "")
    join(two, three)
    join(two, one)  # it has a certificate of the old cluster
    for machine in (one, two, three):
        assert machine.run(f"{ETCDCTL} get key --print-value-only") == "kept\n"
        assert "ETCD_ADVERTISE_CLIENT_URLS" not in settings(machine)
        assert settings(machine)["KVSHIM_BACKUP_KEY_FILE"] == KEYS


@nightly
def test_join_and_restore_take_the_settings_and_the_version_of_k3s(boot):
    one, two, three = boot(3)
    run(one, SETUP)
    node = base64.b64encode(k3s_node("one", "--secrets-encryption")).decode()
    one.run(f"echo {node} | base64 -d | {ETCDCTL} put /registry/minions/one")
    two.run("mkdir -p /etc/rancher/k3s; echo secrets-encryption: no > /etc/rancher/k3s/config.yaml")
    [line] = printed("join", one.run("kvshim add-node"))
    refusal = run(two, line, code=5)
    assert says(refusal, wording("setup.k3s_own_value", file="/etc/rancher/k3s/config.yaml"))
    assert "get.k3s.io" not in refusal
    joined = run(two, "rm /etc/rancher/k3s/config.yaml; kvshim setup")

    one.run(f"kvshim backup now; cp -r {LOCAL} /run/lab/shared/copy; systemctl stop kvshim")
    two.run("systemctl stop kvshim")
    restored = at_terminal(three, "kvshim restore --from /run/lab/shared/copy", "", "yes", "", "")

    for machine, said in ((two, joined), (three, restored)):
        assert "INSTALL_K3S_VERSION=v1.37.4+k3s1 " in said
        assert "secrets-encryption: true" in machine.run(f"cat {DROP_INS}/00-kvshim-cluster.yaml")


@nightly
def test_no_cluster_is_founded_in_place_of_one(boot):
    sqlite, microk8s, lost = boot(3)
    sqlite.install_k3s()
    sqlite.wait_ready()
    microk8s.install_microk8s()
    run(lost, SETUP)
    [line] = printed("join", lost.run("kvshim add-node"))
    for machine, command in ((sqlite, SETUP), (sqlite, line), (microk8s, "kvshim setup")):
        assert "kvshim migrate plan" in run(machine, command, code=1)
        machine.run("test ! -e /etc/default/kvshim -a ! -e /var/lib/kvshim/pki")

    lose_data(lost)
    for evidence in ("/etc/rancher/k3s/*", "/etc/default/kvshim", "/nothing"):
        assert says(run(lost, SETUP, code=1), wording("setup.no_new_cluster"))
        lost.run(f"test ! -e /var/lib/kvshim; rm -rf {evidence}")
    run(lost, f"{SETUP} --new-cluster || test $? = 5")  # status warns of the old backups
    lost.run(f"{ETCDCTL} put key value")


@nightly
def test_machine_that_was_set_up_by_mistake_is_told_how_to_join(boot):
    one, two = boot(2)
    for machine in (one, two):
        run(machine, SETUP)
    [line] = printed("join", one.run("kvshim add-node"))
    refusal = run(two, line, code=1)
    assert says(refusal, wording("setup.own_cluster"))
    outputs = [run(two, command) for command in procedure(refusal, "if it is only", line)]
    assert outputs[-1].splitlines()[-1].startswith("OK:")

    one.run("mkdir /var/nas; mount -t tmpfs tmpfs /var/nas")
    two.run("mkdir /var/nas")
    said = run(one, "kvshim setup --backup-to /var/nas --no-encryption; true")
    assert says(run(two, printed("setup", said)[0], code=1), wording("setup.lacks_share"))


@nightly
def test_member_that_joins_its_restored_cluster_keeps_its_name_and_keys(boot, tmp_path):
    tmp_path.chmod(0o755)
    old, new = boot(2)
    for machine in (old, new):
        machine.write("/root/backup.key", "a passphrase of my own\n")
    run(old, f"{SETUP} --name=kept --backup-to {SHARE} --backup-key-file backup.key")
    [key] = keys_in(at_terminal(old, "kvshim setup --new-key", "yes"))
    old.run("systemctl stop kvshim")
    new.write("/root/backup.key", f"{key}\na passphrase of my own\n")
    said = run(
        new, f"kvshim restore --from {SHARE} --key-file backup.key --data-dir /var/lib/kvshim"
    )
    run(new, f"{printed('setup', said)[0]} --name=restored")
    [line] = printed("join", new.run("kvshim add-node"))

    for command in procedure(run(old, line, code=1), "if the other one was restored", line):
        run(old, command)

    assert settings(old)["ETCD_NAME"] == "kept"
    assert keys_in(old.run(f"cat {KEYS}")) == [key]


@nightly
def test_status_notes_a_server_until_it_has_joined_the_restored_cluster(boot):
    one, two = boot(2)
    run(one, SETUP)
    join(one, two)
    two.run("systemctl stop kvshim")
    run(one, "kvshim restore --in-place")
    assert f": {two.address} [not-joined]" in run(one, "kvshim status")
    run(one, "kvshim status --check")

    [line] = printed("join", one.run("kvshim add-node"))
    run(two, f"{line} --yes")
    assert ["not-joined" in run(machine, "kvshim status") for machine in (one, two)] == [False] * 2


@nightly
@pytest.mark.parametrize("by_plan", [False, True], ids=["as advised", "by a plan"])
def test_reinstalled_k3s_keeps_its_new_cluster_by_a_migration(boot, by_plan):
    [machine] = boot(1)
    run(machine, SETUP)
    machine.run("rm -r /etc/rancher/k3s")  # as its uninstaller does
    machine.install_k3s()
    machine.wait_ready()
    machine.kubectl("create configmap newer")
    assert "[own-store]" in run(machine, "kvshim status")

    *aside, move = procedure(run(machine, "kvshim setup", code=1), "if you want the one that")
    for command in aside:
        run(machine, command)
    if by_plan:
        PrintedPlan([machine]).move()
    else:
        at_terminal(machine, move, "yes", "", "", "")

    assert "newer" in machine.config_maps()
    assert run(machine, "kvshim setup").splitlines()[-1].startswith("OK:")


@nightly
def test_migrated_node_keeps_its_clients_and_its_retention(boot, tmp_path):
    tmp_path.chmod(0o755)
    machine, second = boot(2)
    machine.install_k3s()
    machine.wait_ready()
    PrintedPlan([machine], release=WITHOUT_SETUP).move()
    machine.run("kvshim install-service --backup-keep=2000h; kvshim status")
    machine.run("sed -i /BACKUP_KEEP/d /etc/default/kvshim; systemctl restart kvshim")
    before, k3s = settings(machine), machine.run("cat /etc/rancher/k3s/*/*")

    run(machine, f"kvshim setup --backup-to {SHARE} --no-encryption")

    assert dict(settings(machine).items() - before.items()) == {
        "KVSHIM_SETUP_FOR": "k3s",
        "KVSHIM_BACKUP_TO": SHARE,
        "KVSHIM_BACKUP_KEEP": "2000h",
        "KVSHIM_BACKUP_KEEP_DAILY": "744h",
    }
    machine.run("mv /etc/rancher/k3s/config.yaml.d/zz-kvshim-leases.yaml /run")  # all that is new
    assert machine.run("cat /etc/rancher/k3s/*/*") == k3s
    machine.wait_ready()
    join(machine, second)
    assert "http://" not in machine.run(f"{ETCDCTL} member list")


@nightly
def test_failures_are_named_and_change_the_exit_code(boot):
    [machine] = boot(1)
    machine.run("mkdir -p /var/mnt/nas; install -d -o nobody /var/mnt/mine")
    for folder in ("/var/mnt/nas", "/var/mnt/mine"):
        said = run(machine, f"{SETUP} --backup-to {folder} --no-encryption", code=1)
        assert says(said, wording("setup.not_mounted"))
    said = run(machine, f"{SETUP} --backup-to /home/nas --no-encryption", code=1)
    assert says(said, wording("setup.hidden_folder"))
    machine.write("/root/urls", "json://127.0.0.1:1/\n")
    said = run(machine, f"{SETUP} --no-backups --notify-file urls", code=5)
    assert "/etc/kvshim/notify.urls" in said
    assert "OK:" not in said
    assert "get.k3s.io" not in said
    assert says(said, wording("setup.other_urls"))
    run(machine, "kvshim setup --notify-file=")
    assert not json.loads(machine.run("kvshim status -o json"))["backup_configured"]
    assert "/var/mnt/nas" in run(machine, "kvshim install-service --backup-to /var/mnt/nas")


@nightly
def test_printed_steps_start_k0s(boot):
    [machine] = boot(1)
    said = run(machine, "kvshim setup --for k0s")
    storage, commands = re.findall(r"(?m)(?:^  (?!-).*\n)+", said)
    machine.write("/etc/k0s/k0s.yaml", f"spec:\n{storage}")
    machine.distribution = "k0s"
    machine.run(commands)
    machine.wait_ready()
    run(machine, "kvshim setup")
    machine.run("test ! -e /var/lib/k0s/etcd/member; kvshim show /registry/namespaces/default")
