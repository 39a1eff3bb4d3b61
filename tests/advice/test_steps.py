"""How advice is rendered, and that its commands do what their steps say."""

import os
import re
import subprocess
from contextlib import closing

import pytest

from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice import detection
from kvshim.advice.findings import restore_advice
from kvshim.advice.machine import Machine
from kvshim.advice.next_steps import next_steps
from kvshim.advice.runners import Runner
from kvshim.base.advice import Needs, Step, last_error, lines, printed, under
from kvshim.base.json_values import from_json, to_json
from kvshim.config.loading import load
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.members import members_of
from kvshim.store.backend.paged_reader import PagedReader
from tests.backup.old_clusters import backups_of
from tests.support.program import KVSHIM
from tests.support.terminal import command_in, paste, steps_in

PLAN = [
    Step("wait"),
    *under("if x", [Step("look", "ls", Machine(name="b")), Step("erase", "rm f", loses="f")]),
    *under("if y", [Step("ask", condition="if z")]),
]

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


def test_each_step_has_a_line_with_its_condition_machine_and_loss():
    assert printed(PLAN) == [
        "  -> 1. wait",
        "  -> 2. if x, on b, look: `ls`",
        "  -> 3. then erase (this loses f): `rm f`",
        "  -> 4. if y, and if z, ask",
    ]


def test_steps_of_a_cause_survive_the_way_to_another_member():
    sent = to_json(StatusCode.NO_QUORUM.cause("text", PLAN))
    assert sent.keys() == {"code", "severity", "text", "advice", "member_id", "steps"}
    assert sent["advice"] == "; ".join(sent["steps"])
    received = from_json(Cause, sent)
    assert lines(received.plan) == lines(PLAN)
    assert received.with_advice("other").advice_lines == ["other"]


def test_steps_are_read_back_from_the_last_error_in_a_journal():
    journal = ["kvshim: old", "  -> old step", "{}", "kvshim: new", *printed(PLAN), "Stopped."]
    finding, steps = last_error(journal)
    assert (finding, lines(steps)) == ("new", lines(PLAN))


@pytest.mark.parametrize("runner", Runner)
def test_restore_that_replaces_data_follows_its_dry_run(runner):
    steps = Machine("/d", runner).restore(["--from", "/b"], "restore", "much")
    check, restore = steps_in("\n".join(printed(steps)))
    assert check.command == f"{restore.command} --dry-run"
    assert (check.loses, restore.loses) == (False, True)


def test_command_for_a_running_static_pod_runs_in_it():
    step = Step("look", "kvshim status", Machine("/d", Runner.KUBEADM), needs=Needs.RUNNING_NODE)
    assert re.fullmatch(r"kubectl .* exec .* -- kvshim status", command_in(printed([step])[0]))


def test_moving_the_data_aside_keeps_the_directory_and_every_earlier_copy(tmp_path):
    (data := tmp_path / "it's $(my) data").mkdir()
    for content in "ab":
        (data / "kv-1.db").write_text(content)
        paste(Machine(str(data)).move_data_aside().command)
        assert list(data.iterdir()) == []
    assert sorted(path.read_text() for path in tmp_path.glob("*/kv-1.db")) == ["a", "b"]


def own_processes(etc):
    """Runs a program as the first process, with `etc` in the place of /etc."""
    mount = 'mount --bind "$0" /etc && exec "$@"'
    return "unshare", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", mount, etc


@needs_root
def test_steps_for_kubeadm_stop_its_pods_and_start_the_member_alone(tmp_path, monkeypatch):
    monkeypatch.setattr("kvshim.advice.detection.KUBEADM_CA", tmp_path)
    (manifests := tmp_path / "kubernetes/manifests").mkdir(parents=True)
    own = f"{os.uname().nodename}=https://b:2380"
    (manifests / "etcd.yaml").write_text(f"- --initial-cluster=a=https://a:2380,{own},c=c\n")
    for name in ("kube-apiserver", "kube-vip"):
        (manifests / f"{name}.yaml").touch()
    advice = "\n".join(next_steps(Machine(str(tmp_path), Runner.KUBEADM)).lines)
    inside = own_processes(tmp_path)

    for _ in range(2):
        paste(command_in(advice, "pgrep"), prefix=inside)
        assert os.listdir(manifests) == ["kube-vip.yaml"]
    paste(command_in(advice, "sed"), prefix=inside)

    assert len(os.listdir(manifests)) == 3
    assert (manifests / "etcd.yaml").read_text() == f"- --initial-cluster={own}\n"


@needs_root
@pytest.mark.parametrize("has_kubeadm_ca", [False, True])
def test_main_process_of_a_container_advises_for_it(has_kubeadm_ca, tmp_path):
    (pki := tmp_path / "etc/kubernetes/pki/etcd").mkdir(parents=True)
    if has_kubeadm_ca:
        (pki / "ca.crt").touch()
    flags = f"--data-dir={tmp_path}/data", f"--backup-to={tmp_path}/backups"
    (tmp_path / "backups").mkdir()

    refused = subprocess.run(
        [*own_processes(tmp_path / "etc"), KVSHIM, *flags, "--initial-cluster-state=existing"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    _mount, stop, step = steps_in(refused.stderr)
    assert ("manifests" in stop.command) is has_kubeadm_ca
    assert step.command.startswith("etcd-run kvshim restore" if has_kubeadm_ca else "kvshim")
    assert ("--entrypoint" in step.line) is not has_kubeadm_ca


def test_node_that_forgets_the_other_members_is_kept_from_beginning_empty():
    assert "--initial-cluster-state=existing" in Machine().start_alone().text


@pytest.mark.parametrize(
    ("flags", "address"),
    [
        ([], ""),
        (["--listen-peer-urls=https://0.0.0.0:2380"], ""),
        (["--listen-peer-urls=http://127.0.0.2:2390"], ""),
        (["--listen-peer-urls=https://127.0.0.2:2390"], "127.0.0.2:2390"),
        (["--initial-advertise-peer-urls=https://127.0.0.3:2380"], "127.0.0.3:2380"),
    ],
)
def test_restore_on_an_empty_disk_keeps_the_peer_address(flags, address, tmp_path):
    data, backups = tmp_path / "data", backups_of(tmp_path, Member(id=1))
    config = load([f"--data-dir={data}", f"--backup-to={backups}", *flags], {}).config

    command = restore_advice(config)[-1].command

    assert ("--address" in command) is bool(address)
    if address:
        paste(command)
        with closing(PagedReader(data / "kv-1.db")) as store:
            assert [list(each.peer_urls) for each in members_of(store)] == [[f"https://{address}"]]


def test_node_of_setup_on_an_empty_disk_is_restored_by_one_command(monkeypatch, tmp_path):
    monkeypatch.setattr(detection, "in_service", lambda: True)
    flags = [f"--data-dir={tmp_path}", "--backup-to=/var/backups/kvshim", "--setup-for=k3s"]
    _mount, restore = restore_advice(load(flags, {}).config)
    assert restore.command == "kvshim restore"
