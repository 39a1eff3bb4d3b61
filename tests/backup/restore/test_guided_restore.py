"""The guided restore with real backups, but without systemd and `setup`.

conformance/real_cluster/test_restore.py has those.
"""

import asyncio
import json
import math
import os
import pwd
import re
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import threading
from contextlib import closing, suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from kvshim.backup.destination.folder import Folder
from kvshim.backup.layout.encryption import cipher_for, new_backup_key
from kvshim.backup.layout.names import KEYS
from kvshim.backup.layout.times import format_moment
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.backup_options import use_service_credentials
from kvshim.cli.cluster import join
from kvshim.cli.data import backup, recover, restore
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.joining.joiner import JoinRefused
from kvshim.config import service_variables
from kvshim.inspection.store_source import StoreState
from kvshim.machine.facts import service_settings, service_state, unfinished, unit_state
from kvshim.machine.facts.replaced_clusters import replacing_options
from kvshim.machine.join import old_cluster
from kvshim.machine.join import procedure as join_procedure
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.k3s.bootstrap import K3sBootstrap, hash_of
from kvshim.machine.restore import restore_guided
from kvshim.machine.restore.restore_flags import NodeFlags
from kvshim.machine.restore.restore_steps import start_lines
from kvshim.machine.services import node_units, service
from kvshim.machine.setup.choices import NotMounted
from kvshim.pb.etcd.rpc_pb2 import PutRequest
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pki.tokens import JoinToken
from kvshim.recovery.offline import replacing, restored_member, second_writer
from kvshim.store.apply.members import store_members
from kvshim.store.backend.member_file import Began, MemberNote, read_member, write_member
from kvshim.store.backend.paged_reader import PagedReader
from tests.backup.old_clusters import commands
from tests.machine.facts.made_up import DROP_IN, HAS_RUN, ON_SQLITE, MadeUpHost
from tests.support.backups import BEGIN_MS, CLUSTER, Source
from tests.support.certs import write_certs
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.terminal import paste, steps_in

pytestmark = [pytest.mark.long, pytest.mark.ci]

KEY = new_backup_key()
VOLUMES = b"/registry/persistentvolumes/"
BEFORE_MISTAKE = format_moment(BEGIN_MS + 2500)
RUNNING = {"k3s": {"enabled", "active"}, "kvshim": {"enabled", "active"}}


def volume(name, policy):
    content = {"apiVersion": "v1", "kind": "PersistentVolume"}
    content["spec"] = {"persistentVolumeReclaimPolicy": policy}
    return Command(put=PutRequest(key=VOLUMES + name, value=json.dumps(content).encode()))


def back_up(folder, cluster_id=CLUSTER, peer_url="https://127.0.0.1:1", key=KEY):
    """Two members. After `BEFORE_MISTAKE`, one volume gets the policy Retain, and one loses it."""

    async def write():
        cipher = cipher_for(key, cluster_id) if key else None
        work = folder.with_name(f"source-{cluster_id}")
        source = Source(work, await Folder.open(folder), cluster_id, cipher)
        flags = ["--setup-for=k3s"]
        members = [Member(id=n, peer_urls=[peer_url], shared_flags=flags) for n in (1, 2)]
        with source.store.write() as batch:
            store_members(batch, members)
        if cipher:
            await source.place.put(source.folder + KEYS + cipher.name, b"")
        await source.copy()
        source.apply([volume(b"photos", "Delete"), volume(b"cache", "Retain")] * 20)
        source.apply([volume(b"photos", "Retain"), volume(b"cache", "Delete")] * 20)
        await source.send()
        source.close()

    folder.mkdir(exist_ok=True)
    asyncio.run(write())


class Machine:
    """Has the service's files below a folder, and records what would be run."""

    def __init__(self, root, patch, capsys):
        self.root, self._capsys = root, capsys
        self.data_dir, self.backups, self.key = root / "data", root / "backups", root / "key"
        self.units = {"k3s": set(), "kvshim": set()}
        self.answers, self.questions, self.set_up_with = [], [], None
        self.key.write_text(KEY)
        self.save()
        for module in (service_variables, service_settings):
            patch.setattr(module, "VARIABLES", root / "variables")
        for module in (node_units, unit_state, service_state):
            patch.setattr(module, "systemctl", self._systemctl)
        patch.setattr(distributions, "ROOT", root)
        patch.setattr(unfinished, "RESTORE", root / "restore.unfinished")
        patch.setattr(unfinished, "NOTE", root / "unfinished")
        patch.setattr(second_writer, "WATCH_SECONDS", 0)
        patch.setattr(service_state, "has_systemd", lambda: True)
        patch.setattr(service, "check", lambda _: None)
        patch.setattr(restore_guided, "set_up", self._set_up)
        patch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: True))
        patch.setattr("builtins.input", self._answer)
        patch.setattr("getpass.getpass", self._answer)
        patch.setattr(os, "environ", {"PATH": os.environ["PATH"]})
        patch.setattr(restore_guided, "os", SimpleNamespace(geteuid=lambda: 0, environ=os.environ))

    def save(self, **variables):
        variables = {"ETCD_DATA_DIR": self.data_dir, **variables}
        (self.root / "variables").write_text("".join(f"{n}={v}\n" for n, v in variables.items()))

    def become_node(self, *peer_urls):
        """A running node of `setup`, with the newest state."""
        back_up(self.backups)
        self.restore("--from", self.backups, "--data-dir", self.data_dir, "--key-file", self.key)
        peers = {number: (url,) for number, url in enumerate(peer_urls, 2)}
        note = replace(read_member(self.data_dir), cluster_id=CLUSTER, began=Began.FOUNDED)
        write_member(self.data_dir, replace(note, peers=peers))
        self.save(
            KVSHIM_SETUP_FOR="k3s",
            KVSHIM_BACKUP_TO=self.backups,
            KVSHIM_BACKUP_KEY_FILE=self.key,
            ETCD_INITIAL_CLUSTER_STATE="existing",
        )
        self.units = {name: set(states) for name, states in RUNNING.items()}

    def restore(self, *arguments):
        self._capsys.readouterr()
        assert restore.run(list(map(str, arguments))) == 0
        return self._capsys.readouterr().out

    def assert_unchanged(self):
        assert self.units == RUNNING
        assert read_member(self.data_dir).cluster_id == CLUSTER
        assert unfinished.noted() is None

    def _answer(self, question):
        self.questions.append(question)
        return self.answers.pop(0)

    def _set_up(self, _dialog, options, _credentials):
        self.set_up_with = [f"--{name}={text}" for name, text in options.given.items()]
        self.set_up_with += ["--no-encryption"] * options.no_encryption
        return 0

    def _systemctl(self, verb, *arguments):
        states, shown = self.units[arguments[-1].removesuffix(".service")], ""
        if verb == "show":
            active = "active" if "active" in states else "inactive"
            enabled = "enabled" if "enabled" in states else "disabled"
            shown = {"UnitFileState": enabled, "ActiveState": active}.get(arguments[1])
            shown = shown or f"ActiveState={active}"
        elif verb == "disable":
            states.clear()
        elif verb != "cat":
            states.add({"start": "active", "enable": "enabled"}[verb])
        return subprocess.CompletedProcess([], 0, shown, "")


@pytest.fixture
def machine(tmp_path, monkeypatch, capsys):
    return Machine(tmp_path, monkeypatch, capsys)


@pytest.fixture
def other_member(tmp_path):
    """The URL of a server with another CA's certificate, as on a machine that was restored."""
    certs = write_certs(tmp_path / "certs")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certs.server_cert, certs.server_key)

    def serve():
        with suppress(OSError):
            while connection := server.accept()[0]:
                with connection, suppress(OSError):
                    tls.wrap_socket(connection, server_side=True).close()

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=serve)
        thread.start()
        yield f"https://127.0.0.1:{server.getsockname()[1]}"
        server.shutdown(socket.SHUT_RDWR)
        thread.join()


def stopped_member():
    return f"https://127.0.0.1:{free_ports(1)[0]}"


def test_node_shows_the_loss_asks_once_and_prints_the_joins(machine):
    machine.become_node(stopped_member(), stopped_member())
    machine.answers = ["yes"]

    output = machine.restore("--at", BEFORE_MISTAKE)

    assert len(machine.questions) == 1
    assert wording("restore.unretained", names="photos") in output
    assert "GitOps" in output
    assert commands(output, "kvshim restore") == [["kvshim", "restore", "--at", BEFORE_MISTAKE]]
    assert machine.units == {"k3s": set(), "kvshim": set()}
    assert unfinished.RESTORE.exists()
    assert read_member(machine.data_dir).began is Began.RESTORED
    (kept,) = machine.data_dir.glob("backups/*")
    assert read_member(kept).cluster_id == CLUSTER
    assert f"--backup-to={machine.backups}" in machine.set_up_with
    assert [line[3] for line in commands(output, "kvshim join")] == ["--replace-cluster=c1"] * 2


@pytest.mark.parametrize("cluster_id", [CLUSTER, CLUSTER + 1])
def test_k3s_keeps_the_present_token_only_in_the_same_cluster(machine, monkeypatch, cluster_id):
    machine.become_node()
    source = machine.backups if cluster_id == CLUSTER else machine.root / "other"
    if cluster_id != CLUSTER:
        back_up(source, cluster_id)
    old, new = (K3sBootstrap(hash_of(x), x, n) for n, x in enumerate(("old", "new")))
    monkeypatch.setattr(K3sBootstrap, "in_file", lambda _: old)
    monkeypatch.setattr(K3sBootstrap, "of_node", lambda at: new if at == machine.data_dir else old)
    MadeUpHost(machine.root).write({"etc/kvshim/k3s-tokens": "old\nnew\n"})

    command = ("--in-place", "--from", source, "--key-file", machine.key)
    if cluster_id != CLUSTER:
        MadeUpHost(machine.root).write({**HAS_RUN, **DROP_IN})
        with pytest.raises(KvshimError, match=pattern(wording("k3s_token.other_cluster"))):
            machine.restore(*command)
        machine.assert_unchanged()
        for folder in ("var/lib/rancher", "etc/rancher", "etc/systemd"):  # as the advice does
            shutil.rmtree(machine.root / folder)

    output = machine.restore(*command)

    rotation = machine.root / "etc/kvshim/k3s-next-token"
    if cluster_id == CLUSTER:
        assert rotation.read_text() == f"{old.token_hash}\nnew"
        assert not commands(output, "kvshim join"), "they would accept the old token"
    else:
        assert not rotation.exists()


def test_error_of_setup_still_prints_the_joins_and_says_how_to_finish(machine, monkeypatch, capsys):
    machine.become_node(stopped_member())
    monkeypatch.setattr(restore_guided, "set_up", Mock(side_effect=KvshimError("failed")))
    with pytest.raises(KvshimError, match="failed"):
        machine.restore("--in-place")
    said = capsys.readouterr()
    assert len(commands(said.out, "kvshim join")) == 2
    assert "`kvshim setup`" in said.err


def test_new_destination_of_a_node_is_checked_before_the_stop(machine):
    machine.become_node()
    with pytest.raises(NotMounted):
        machine.restore("--in-place", "--", "--backup-to=/mnt/nas/none")
    machine.assert_unchanged()


def test_result_names_the_way_back_and_waits_for_the_joins_before_the_clean_up(machine):
    machine.become_node(stopped_member())
    back = wording("restore.way_back", command="kvshim restore --cluster c1")
    for _ in range(2):  # as after an interruption: the cluster in between has no backups
        output = machine.restore("--in-place", "--at", BEFORE_MISTAKE)
        assert says(output, back)
    assert says(output, wording("restore.clean_up", ready="all servers have joined"))
    (delete,) = steps_in(output)
    assert delete.loses

    machine.answers = ["yes"]
    machine.restore("--cluster", "c1")
    with closing(PagedReader(machine.data_dir / "kv-1.db")) as store:
        assert b"Retain" in StoreState(store, store.revisions()[1]).get(VOLUMES + b"photos").value

    assert replacing_options(machine.data_dir) == ["--replace-cluster=c1"]
    paste(delete.command)
    assert not list(machine.data_dir.glob("backups/*"))
    assert replacing_options(machine.data_dir) == [], "which is why the joins come first"


@pytest.mark.parametrize("lost", ["*c1", "*.db.zst.age"], ids=["cluster", "full backup"])
def test_result_names_no_way_back_that_the_destination_lacks(machine, lost):
    machine.become_node()
    copy = shutil.copytree(machine.backups, machine.root / "copy")
    next(machine.backups.rglob(lost)).rename(machine.root / "gone")
    output = machine.restore("--in-place", "--from", copy)
    assert not says(output, wording("restore.way_back"))
    assert says(output, wording("restore.clean_up", ready="everything works"))
    (delete,) = steps_in(output)
    assert "only copy" in delete.line


def test_node_takes_the_advised_flag_for_a_new_destination_without_a_key(machine, monkeypatch):
    machine.become_node()
    monkeypatch.setattr(restore_guided, "check_new_destination", lambda *_: None)
    flags = ("--backup-to=/mnt/new", "--backup-key-file=")
    machine.restore("--in-place", "--key-file", machine.key, "--", *flags)
    assert "--no-encryption" in machine.set_up_with


def test_command_that_status_names_for_a_scripts_restore_asks_first(machine, monkeypatch):
    machine.become_node()
    noted = []
    monkeypatch.setattr(node_units, "stop", lambda *_: noted.append(unfinished.noted().command))
    machine.restore("--in-place", "--at", BEFORE_MISTAKE)
    assert noted == [f"kvshim restore --at {BEFORE_MISTAKE}"]


def test_repeated_restore_still_names_the_way_back_to_the_first_cluster(machine):
    machine.become_node()
    machine.restore("--in-place", "--at", BEFORE_MISTAKE)
    back_up(machine.backups, second := read_member(machine.data_dir).cluster_id)
    output = machine.restore("--in-place", "--cluster", "c1", "--at", BEFORE_MISTAKE)
    assert re.findall(r"`kvshim restore --cluster (\w+)`", output) == [f"{second:x}", "c1"]


def test_ctrl_c_at_a_bare_machines_last_questions_is_not_silent(machine, monkeypatch, capsys):
    back_up(machine.backups)
    monkeypatch.setattr(restore_guided, "set_up", Mock(side_effect=KeyboardInterrupt))
    machine.answers = ["", "yes"]
    assert restore.run([f"--from={machine.backups}", f"--key-file={machine.key}"]) == 130
    assert says(capsys.readouterr().err, wording("procedure.unfinished"))


def test_answer_no_changes_nothing_and_says_how_to_start_the_others(machine):
    machine.become_node(stopped_member())
    machine.answers = ["no"]
    with pytest.raises(KvshimError, match="systemctl enable --now kvshim k3s"):
        machine.restore()
    machine.assert_unchanged()


def test_answer_y_is_asked_again(machine):
    machine.become_node()
    machine.answers = ["y", "YES", "yes"]
    machine.restore()
    assert not machine.answers


def test_member_that_answers_is_refused_before_the_question(machine, other_member):
    machine.become_node(other_member)
    with pytest.raises(KvshimError, match=pattern(wording("restore.members_run"))) as refusal:
        machine.restore("--at", BEFORE_MISTAKE)
    machine.assert_unchanged()
    restored, stop, again, _drill = refusal.value.steps
    assert "add-node" in restored.text
    assert "127.0.0.1 is running" in refusal.value.finding
    assert stop.command == "systemctl disable --now k3s kvshim"
    assert again.command == f"kvshim restore --at {BEFORE_MISTAKE}"


def test_member_that_starts_during_the_restore_undoes_the_stop(machine, other_member, monkeypatch):
    machine.become_node(stopped_member())
    ask, calls = restore_guided.running_members, []

    def with_late_member(data_dir, peers):
        calls.append(peers)
        return ask(data_dir, [replace(peers[0], peer_urls=(other_member,))] if calls[1:] else peers)

    monkeypatch.setattr(restore_guided, "running_members", with_late_member)
    with pytest.raises(KvshimError, match=pattern(wording("restore.members_run"))):
        machine.restore("--in-place")
    assert len(calls) == 2
    machine.assert_unchanged()


def test_lack_of_space_is_refused_before_the_question(machine, monkeypatch):
    machine.become_node()
    monkeypatch.setattr(restored_member, "SPARE_BYTES", 1 << 60)
    with pytest.raises(KvshimError, match=pattern(wording("store.no_space_for_copy"))):
        machine.restore()
    machine.assert_unchanged()


def test_k3s_with_its_own_store_is_not_stopped(machine):
    machine.become_node()
    MadeUpHost(machine.root).write(ON_SQLITE)
    with pytest.raises(KvshimError, match=pattern(wording("setup.other_store"))):
        machine.restore("--in-place")
    machine.assert_unchanged()


def test_node_restores_its_own_cluster_from_a_shared_destination(machine):
    machine.become_node()
    back_up(machine.backups, 0xC2)
    assert "the cluster c1 " in machine.restore("--dry-run")
    assert "the cluster c2 " in machine.restore("--dry-run", "--cluster", "c2")
    os.rename(next(machine.backups.glob("*c1")), machine.root / "gone")
    with pytest.raises(KvshimError, match="--cluster: c2"):
        machine.restore("--in-place")


def test_moment_that_local_backups_lack_points_to_the_other_members(machine, monkeypatch):
    machine.become_node(stopped_member())
    monkeypatch.setattr(service_variables, "SERVICE_BACKUP_DIR", machine.backups)
    with pytest.raises(KvshimError, match="`kvshim backup list` there"):
        machine.restore("--at", format_moment(BEGIN_MS - 60_000))


def test_copy_is_only_a_source_and_a_second_restore_names_the_first_cluster(machine):
    machine.become_node(stopped_member())
    copy = machine.backups.rename(machine.root / "copy")
    for _ in range(2):
        output = machine.restore("--in-place", "--from", copy)
    assert f"--backup-to={machine.backups}" in machine.set_up_with
    assert replacing_options(machine.data_dir) == ["--replace-cluster=c1"]
    (repeated,) = commands(output, "kvshim restore")
    assert repeated[2:] == ["--from", str(copy), "--in-place"]

    write_member(machine.data_dir, replace(read_member(machine.data_dir), peers={2: ("url",)}))
    assert replacing_options(machine.data_dir) == []


def test_repeated_restore_keeps_the_files_of_an_interrupted_swap_together(machine, monkeypatch):
    machine.become_node()

    def move_the_log_only(directory, folder):
        (directory / "raft.db").rename(folder / "raft.db")
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(replacing, "move_member", move_the_log_only)
        assert restore.run(["--in-place"]) == 130
    assert machine.units == {"k3s": set(), "kvshim": set()}
    machine.restore("--in-place")
    for kept in machine.data_dir.glob("backups/*"):
        assert {"raft.db", "kv-1.db", "member.json"} <= set(os.listdir(kept))


def test_bare_machine_asks_until_it_can_read_the_backups(machine):
    back_up(machine.backups)
    wrong = (machine.root / "typo", new_backup_key())
    machine.answers = [*map(str, (wrong[0], machine.backups, wrong[1], KEY)), "", "yes"]

    output = machine.restore()

    assert not machine.answers
    assert KEY not in output + shlex.join(machine.set_up_with)
    assert {"--backup-to=/var/backups/kvshim", "--setup-for=k3s"} <= set(machine.set_up_with)


def test_bare_machine_takes_the_name_of_a_key_file_as_the_key(machine):
    back_up(machine.backups)
    machine.answers = [KEY[:-3], str(machine.key), "", "yes"]
    output = machine.restore("--from", machine.backups)
    assert f"--backup-key-file={machine.key}" in machine.set_up_with
    assert "scratch" not in output


def test_bare_machine_takes_paths_in_the_home_of_the_user_of_sudo(machine, monkeypatch):
    back_up(machine.backups)
    os.environ.update(SUDO_USER="ada", HOME="/root")
    user, find = SimpleNamespace(pw_dir=str(machine.root)), pwd.getpwnam
    monkeypatch.setattr(pwd, "getpwnam", lambda name: user if name == "ada" else find(name))
    assert "the cluster c1 " in machine.restore(
        "--from=~/backups", "--key-file", machine.key, "--dry-run"
    )
    machine.answers = ["~/backups", "~/key", "", "yes"]
    output = machine.restore()
    assert f"kvshim restore --from {machine.backups}" in output
    assert f"--backup-key-file={machine.key}" in machine.set_up_with


def test_bare_machine_refuses_a_member_that_answers_before_any_further_question(
    machine, other_member
):
    back_up(machine.backups, peer_url=other_member)
    machine.answers = [str(machine.backups), KEY]
    with pytest.raises(KvshimError, match=pattern(wording("restore.members_run"))) as refusal:
        machine.restore()
    assert refusal.value.steps[-2].command == f"kvshim restore --from {machine.backups}"
    assert not machine.data_dir.exists()


def test_bare_machine_refuses_a_source_that_still_grows_before_any_question(machine, monkeypatch):
    back_up(machine.backups)
    monkeypatch.setattr(second_writer, "STOPPED_SECONDS", math.inf)
    monkeypatch.setattr(second_writer, "is_sent_to", lambda url, *_: url == str(machine.backups))
    with pytest.raises(KvshimError, match=pattern(wording("outdated.restore_beside_sender"))):
        machine.restore("--from", machine.backups, "--key-file", machine.key)
    assert not machine.questions


def test_recover_on_an_empty_disk_sends_a_node_of_setup_to_the_guided_restore(machine):
    machine.save(KVSHIM_SETUP_FOR="k3s", KVSHIM_BACKUP_TO=machine.backups)
    machine.data_dir.mkdir()
    with pytest.raises(KvshimError, match="run `kvshim restore`"):
        recover.run([f"--data-dir={machine.data_dir}"])


def test_printed_setup_names_the_variables_that_sudo_must_keep(machine):
    os.environ.update(SUDO_USER="ada", AWS_ACCESS_KEY_ID="dummy", AWS_SECRET_ACCESS_KEY="dummy")
    flags = NodeFlags.of(["--setup-for=k3s", "--backup-to=s3://backups/k3s"], as_service=True)
    _, command = start_lines(flags, starts=False)
    names = "AWS_ACCESS_KEY_ID,AWS_SECRET_ACCESS_KEY"
    assert command.split()[:4] == ["sudo", f"--preserve-env={names}", "kvshim", "setup"]


def test_bare_machine_checks_the_new_destination_before_it_restores(machine):
    back_up(machine.backups)
    source, unmounted = ("--from", machine.backups, "--key-file", machine.key), "/mnt/nas/none"
    with pytest.raises(NotMounted):
        machine.restore(*source, "--in-place", "--", f"--backup-to={unmounted}")
    assert not machine.data_dir.exists()

    machine.answers = [unmounted, "none", "yes"]
    machine.restore(*source)
    assert "--backup-to=/var/backups/kvshim" in machine.set_up_with


def test_script_must_choose_a_key_or_none_for_a_new_share(machine, monkeypatch):
    monkeypatch.setattr(restore_guided, "check_new_destination", lambda *_: None)
    back_up(machine.backups, key=None)
    command = ("--in-place", "--from", machine.backups, "--", f"--backup-to={machine.root}/share")
    with pytest.raises(CommandUsageError, match=pattern(wording("restore.choose_key"))):
        machine.restore(*command)
    assert not machine.data_dir.exists()

    machine.restore(*command, "--backup-key-file=")
    assert "--no-encryption" in machine.set_up_with
    machine.restore(*command, f"--backup-key-file={machine.key}")
    assert "--no-encryption" not in machine.set_up_with


def test_bare_machine_asks_the_members_of_the_backup(machine, other_member):
    back_up(machine.backups, peer_url=other_member)
    source = ("--from", machine.backups, "--key-file", machine.key, "--in-place")
    with pytest.raises(CommandUsageError, match="--backup-to"):
        machine.restore(*source)
    with pytest.raises(KvshimError, match=pattern(wording("restore.members_run"))):
        machine.restore(*source, "--", "--backup-to=/var/backups/kvshim")
    assert not list(machine.data_dir.glob("**/*.db"))


def test_printed_setup_does_not_name_a_copy_that_the_service_cannot_reach(machine, monkeypatch):
    back_up(machine.backups)
    monkeypatch.setattr(service, "_HIDDEN", (machine.root,))
    source = ("--from", machine.backups, "--key-file", machine.key)
    (setup,) = commands(machine.restore(*source, "--data-dir", machine.data_dir), "kvshim setup")
    assert "--backup-to=/var/backups/kvshim" in setup


@pytest.mark.parametrize("option", ["--dry-run", "--rehearse", "--replace", "--data-dir=/none"])
def test_released_forms_are_never_guided(machine, option):
    machine.become_node()
    with pytest.raises(CommandUsageError, match="--in-place"):
        machine.restore("--in-place", option)
    with suppress(CommandUsageError):
        machine.restore(option.replace("/none", str(machine.root / "new")))
    assert not machine.questions
    machine.assert_unchanged()


def test_script_without_the_flag_is_refused_as_before(machine, monkeypatch):
    machine.become_node()
    monkeypatch.setattr(sys, "stdin", SimpleNamespace(isatty=lambda: False))
    with pytest.raises(CommandUsageError, match=r"^missing --data-dir.*--in-place"):
        machine.restore("--from", machine.backups, "--yes")
    machine.assert_unchanged()


@pytest.mark.parametrize("options", [[], ["--dry-run"]])
def test_user_who_may_not_read_the_settings_is_sent_to_sudo(machine, monkeypatch, options):
    monkeypatch.setattr(service_state, "is_enabled", lambda: True)
    monkeypatch.setattr(os, "access", lambda path, _: path != service_variables.VARIABLES)
    with pytest.raises(CommandUsageError, match=pattern(wording("restore.needs_sudo"))):
        machine.restore(*options)


def test_restore_with_the_services_key_encrypts_the_new_backups(machine):
    machine.become_node()
    output = machine.restore("--data-dir", machine.root / "new")
    assert says(output, f"--backup-key-file={machine.key}")
    assert backup.run(["verify", str(machine.backups)]) == 0


@pytest.mark.parametrize("name", ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID"])
def test_saved_credentials_go_only_to_the_saved_endpoint(machine, name):
    saved = {"AWS_ENDPOINT_URL": "http://127.0.0.1:1", "AWS_ACCESS_KEY_ID": "saved"}
    machine.save(**saved)
    os.environ[name] = "own"
    use_service_credentials()
    assert {each: os.environ.get(each) for each in saved} == dict.fromkeys(saved) | {name: "own"}
    del os.environ[name]
    use_service_credentials()
    assert os.environ.items() >= saved.items()


def test_saved_proxy_and_ca_go_with_the_saved_credentials(machine):
    saved = {"HTTPS_PROXY": "http://127.0.0.1:1", "SSL_CERT_FILE": "/etc/kvshim/ca.crt"}
    machine.save(AWS_ACCESS_KEY_ID="saved", NO_PROXY="saved", **saved)
    os.environ.update(AWS_ACCESS_KEY_ID="own", NO_PROXY="own")
    use_service_credentials()
    assert not os.environ.keys() & saved
    del os.environ["AWS_ACCESS_KEY_ID"]
    use_service_credentials()
    assert os.environ.items() >= (saved | {"NO_PROXY": "own"}).items()


def test_rehearsal_under_sudo_prints_its_commands_with_sudo(machine):
    machine.become_node()
    os.environ["SUDO_USER"] = "user"
    output = machine.restore("--rehearse", "--data-dir", machine.root / "new", "--", "--client-tls")
    commands = [line.split()[:2] for line in output.splitlines() if line.startswith("  ")]
    assert commands[-4:] == [["sudo", "kvshim"]] * 3 + [["sudo", "etcdctl"]]


# -- The other machines


def test_join_moves_only_the_named_clusters_data(tmp_path):
    assert not old_cluster.is_held(tmp_path, {CLUSTER})
    write_member(tmp_path, MemberNote(CLUSTER, 1))
    assert old_cluster.is_held(tmp_path, {CLUSTER, 0xC2})
    assert not old_cluster.is_held(tmp_path, {0xC2})


def test_join_changes_nothing_until_a_voter_has_accepted_the_token(machine):
    machine.become_node()
    config = service_settings.config_of(service_settings.with_service_settings([]))
    with pytest.raises(KvshimError):
        old_cluster.agree(
            TERMINAL, config, JoinToken(bytes(16), "0" * 64), "127.0.0.1:1", asks=False
        )
    machine.assert_unchanged()


def test_used_token_is_not_blamed_on_the_directory_that_the_join_has_emptied(machine, monkeypatch):
    async def refuse(*_):
        raise JoinRefused("used")

    monkeypatch.setattr(join_procedure, "join", refuse)
    monkeypatch.setattr(join_procedure, "host_towards", lambda _: "127.0.0.1")
    line = f"127.0.0.1:1#{JoinToken(bytes(16), '0' * 64).text} --replace-cluster=c1"
    with pytest.raises(JoinRefused, match=r"^used$"):
        join.run([*line.split(), "--install-service", "--setup-for=k3s"])


@pytest.mark.parametrize(
    "option", ["--replace-cluster=c1", "--replace-cluster=c1,", "--replace-cluster"]
)
def test_join_refuses_the_option_outside_its_command(option):
    with pytest.raises(CommandUsageError, match="--replace-cluster needs"):
        join.run(["127.0.0.1:1", option])
