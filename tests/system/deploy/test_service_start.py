"""What `kvshim install-service` makes of a slow start: a real node, and a stand-in for systemd."""

import os
import pwd
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import grpc
import pytest

from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.json_values import to_json
from kvshim.cli.main import main
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.operator.status_values import with_diagnosis
from kvshim.config import service_variables
from kvshim.config.service_variables import variables_in
from kvshim.logs import LogEvent
from kvshim.machine.facts import service_state
from kvshim.machine.facts.local_node import ask_node
from kvshim.machine.services import service, systemd
from tests.recovery.data_dirs import formed
from tests.support.datastore import REPOSITORY
from tests.support.grpc_client import EtcdClient
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.previous_versions import RELEASES
from tests.support.process import Server
from tests.support.program import KVSHIM
from tests.support.terminal import steps_in
from tests.support.waiting import wait_until

GUARD = "ETCD_INITIAL_CLUSTER_STATE"


class Systemd(Server):
    """Starts the node with the service's variables, after a delay."""

    def __init__(self, directory: Path) -> None:
        self.data, self.file, self.log = (directory / name for name in ("data", "default", "log"))
        self.delay = 0.5
        self._began = 0.0

    def variables(self) -> dict[str, str]:
        return variables_in(self.file.read_text())

    def install(self, *flags: str) -> None:
        url = f"http://127.0.0.1:{free_ports(1)[0]}"
        urls = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
        service.install(TERMINAL, [f"--data-dir={self.data}", *urls, *flags], self.data)

    def systemctl(self, *words: str) -> subprocess.CompletedProcess[str]:
        answer = ""
        if words[0] == "start":
            self._began = time.monotonic()
        elif words[0] == "stop" and self.process is not None:
            self.terminate()
            self.process = None
            self.log.unlink()
        elif "Job" in words:
            answer = "" if self._is_ready() else "17"
        elif "ActiveState" in words and self.process is not None:
            answer = "active"
        return subprocess.CompletedProcess(words, 0, answer, "")

    def _is_ready(self) -> bool:
        if self.process is None and time.monotonic() > self._began + self.delay:
            self.spawn([KVSHIM], env=self.variables())
        if self.process is None:
            return False
        self.require_running()
        return LogEvent.READY in self.log.read_text()


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Systemd]:
    made = Systemd(tmp_path)
    monkeypatch.setattr(service_state, "systemctl", made.systemctl)
    monkeypatch.setattr(systemd, "UNIT_FILE", tmp_path / "unit")
    monkeypatch.setattr(systemd, "DROP_IN", tmp_path / "drop-in")
    for module in (systemd, service):
        monkeypatch.setattr(module, "VARIABLES", made.file)
    monkeypatch.setattr(service, "USER", pwd.getpwuid(os.geteuid()).pw_name)
    monkeypatch.setattr(service, "START_SECONDS", 0.1)
    mask = os.umask(0o022)
    yield made
    os.umask(mask)
    made.kill()


@pytest.mark.long
def test_slow_single_node_is_waited_for_and_gets_the_guard(manager: Systemd, capsys) -> None:
    manager.install()
    printed = capsys.readouterr().out
    assert says(printed, wording("service.running"))
    assert says(printed, wording("service.backup_advice"))
    assert manager.variables()[GUARD] == "existing"


@pytest.mark.long
def test_advised_command_raises_the_quota_of_a_full_store(manager: Systemd, monkeypatch) -> None:
    monkeypatch.setattr(service_variables, "VARIABLES", manager.file)
    monkeypatch.setattr(service, "check", lambda _: None)  # a real service cannot see /tmp
    manager.install("--quota-backend-bytes=1MiB")
    target = manager.variables()["ETCD_LISTEN_CLIENT_URLS"].removeprefix("http://")

    def fill() -> None:
        for number in range(30):
            etcd.put(b"%d" % number, bytes(100_000))

    with closing(EtcdClient(target)) as etcd, pytest.raises(grpc.RpcError):
        fill()
    status, here = ask_node(manager.data), Machine(str(manager.data), Runner.SERVICE)
    assert not status.health.can_write
    as_service = with_diagnosis(status, reads=True, writes=True, stores=[status.view], machine=here)

    program, *words = shlex.split(steps_in(to_json(as_service.health.causes[0]))[0].command)
    assert (program, main(words)) == ("kvshim", 0)

    wait_until(lambda: ask_node(manager.data).health.healthy, 30, manager.tail)
    with closing(EtcdClient(target)) as etcd:
        etcd.put(b"more", bytes(100_000))
        assert etcd.range(b"0").kvs


def test_only_the_local_backup_folder_is_created(manager: Systemd, tmp_path, monkeypatch) -> None:
    local, share = tmp_path / "backups/kvshim", tmp_path / "unmounted"
    monkeypatch.setattr(service, "SERVICE_BACKUP_DIR", local)
    monkeypatch.setattr(systemd, "wait_until_ready", lambda _seconds: True)
    for folder in (share, local, local):
        manager.install(f"--backup-to={folder}")
    assert local.stat().st_mode & 0o777 == 0o700
    assert not share.exists()


def test_start_that_does_not_end_is_no_success(manager: Systemd, monkeypatch) -> None:
    manager.delay = 1000
    monkeypatch.setattr(service, "START_SECONDS_MAX", 0.1)
    with pytest.raises(
        systemd.ServiceError,
        match=pattern(
            wording(
                "service.start_timed_out",
                advice="…" + wording("service.install_again", "kvshim install-service"),
            )
        ),
    ):
        manager.install()
    assert GUARD not in manager.variables()


@pytest.mark.long
async def test_member_with_data_gets_the_guard_while_it_waits(manager: Systemd, capsys) -> None:
    made = await formed(manager.data)
    manager.install(*made.flags, f"--listen-peer-urls=http://127.0.0.1:{free_ports(1)[0]}")
    assert says(capsys.readouterr().out, wording("service.waiting_for_members"))
    assert manager.variables()[GUARD] == "existing"


@pytest.mark.long
def test_first_member_gets_no_guard_before_its_cluster_begins(manager: Systemd, capsys) -> None:
    """With the guard its next start would look for a cluster that does not exist."""
    own, other = (f"http://127.0.0.1:{port}" for port in free_ports(2))
    urls = (f"--listen-peer-urls={own}", f"--initial-advertise-peer-urls={own}")
    manager.install("--name=a", *urls, f"--initial-cluster=a={own},b={other}")
    assert says(capsys.readouterr().out, wording("service.install_again", "kvshim install-service"))
    assert GUARD not in manager.variables()


@pytest.mark.parametrize("commit", RELEASES.values(), ids=RELEASES.keys())
@pytest.mark.parametrize("edit", ["", "Nice=5\n"], ids=["as written", "edited"])
def test_unit_of_any_release_is_updated_unless_it_was_edited(manager: Systemd, commit, edit):
    show = ["git", "-C", REPOSITORY, "show", f"{commit}:deploy/systemd/kvshim.service"]
    unit = subprocess.run(show, capture_output=True, text=True, check=False).stdout
    assert unit or commit == RELEASES["0.1.0"], "only 0.1.0 had no unit"
    old = unit.replace("ExecStart=/usr/bin/kvshim", "ExecStart=/opt/old/bin/kvshim") + edit
    systemd.UNIT_FILE.write_text(old)
    systemd.write_unit()
    assert (systemd.UNIT_FILE.read_text() == old) == bool(edit or not unit)
