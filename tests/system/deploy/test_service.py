"""The files that `kvshim install-service` writes; `make real-cluster` boots machines with them."""

import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli import install_service
from kvshim.cli.terminal import TERMINAL
from kvshim.config.service_variables import variables_in, with_variables
from kvshim.machine.facts import service_settings
from kvshim.machine.kubernetes.k0s.steps import K0s
from kvshim.machine.kubernetes.k3s.steps import K3s
from kvshim.machine.kubernetes.microk8s.steps import MicroK8s
from kvshim.machine.services import service
from tests.support.messages import pattern, without_progress, wording
from tests.support.program import KVSHIM

pytestmark = pytest.mark.ci

WRITTEN = """\
# ours
#ETCD_NAME=example
ETCD_NAME = old
KVSHIM_BACKUP_TO="/mnt/nas \\
continued"
ETCD_NAME=older
"""


def test_service_starts_before_and_stops_after_every_api_server():
    unit = (Path(__file__).parents[3] / "deploy/systemd/kvshim.service").read_text()
    lines = [line for line in unit.splitlines() if line.startswith("Before=")]
    later = {name for line in lines for name in line.removeprefix("Before=").split()}
    assert {"kubelet.service", "kubepods.slice"} <= later
    assert {f"{each.unit}.service" for each in (K3s, K0s, MicroK8s)} <= later


def test_service_variables_change_only_the_given_lines():
    made = with_variables(WRITTEN, {"ETCD_NAME": "new", "ETCD_DATA_DIR": "/var/lib/kvshim"})
    assert made.splitlines() == [
        "# ours",
        "#ETCD_NAME=example",
        "ETCD_NAME=new",
        'KVSHIM_BACKUP_TO="/mnt/nas \\',
        'continued"',
        "ETCD_DATA_DIR=/var/lib/kvshim",
    ]
    assert with_variables(WRITTEN, {"KVSHIM_BACKUP_TO": "/b"}).count("continued") == 0


def test_service_variables_are_quoted_for_systemd():
    variables = {"A": 'rack "7" $x \\', "B": "https://10.0.0.1:2379", "C": ""}
    made = with_variables("", variables)
    assert variables_in(made) == variables
    assert made == 'A="rack \\"7\\" \\$x \\\\"\nB=https://10.0.0.1:2379\nC=\n'


def test_service_variables_are_parsed_as_by_systemd():
    assert variables_in(WRITTEN) == {"ETCD_NAME": "older", "KVSHIM_BACKUP_TO": "/mnt/nas continued"}
    assert variables_in("A='b c'\nB=d e \n;C=1\nD=\"un\n") == {"A": "b c", "B": "d e", "D": '"un'}


def test_install_service_checks_new_flags_with_the_present_settings(monkeypatch):
    kept = "ETCD_DATA_DIR=/data/kv\nETCD_NAME=one\nKVSHIM_CLIENT_TLS=true\n"
    monkeypatch.setattr(service_settings, "service_variables", lambda: variables_in(kept))
    flags = service_settings.with_service_settings(["--name=two"])
    assert set(flags) == {"--name=two", "--data-dir=/data/kv", "--client-tls=true"}
    monkeypatch.setattr(
        service_settings, "service_variables", lambda: {"ETCD_CONFIG_FILE": "/etc/kv.yaml"}
    )
    with pytest.raises(
        KvshimError, match=pattern(wording("service.settings_in_file", file="/etc/kv.yaml"))
    ):
        service_settings.with_service_settings(["--name=two"])
    monkeypatch.setattr(service_settings, "service_variables", dict)
    assert service_settings.with_service_settings([]) == ["--data-dir=/var/lib/kvshim"]


def test_service_as_root_may_use_files_of_other_users():
    made = "".join(service._drop_in_sections(service.SERVICE_DATA_DIR, "root", "/mnt/nas"))
    assert "CapabilityBoundingSet=CAP_DAC_OVERRIDE\n" in made


@pytest.mark.parametrize(
    ("backup_to", "lines"),
    [
        ("s3://bucket", []),
        ("/mnt/nas/kvshim", ["ProtectSystem=full"]),
        ("file:///etcd-backups", ["ProtectSystem=full"]),
        ("/usr/local/backups", [f"ReadWritePaths=-{service.quoted(Path('/usr/local/backups'))}"]),
    ],
)
def test_sandbox_opens_only_for_a_backup_folder(backup_to, lines):
    made = "".join(service._drop_in_sections(service.SERVICE_DATA_DIR, "kvshim", backup_to))
    assert made.splitlines() == ["[Service]", "User=kvshim", *lines]


@pytest.mark.parametrize(
    ("flags", "advises"),
    [
        ([], True),
        (["--backup-to=/mnt/nas"], False),
        (["--datastore-endpoint=postgresql://kvshim@127.0.0.1/kvshim"], False),
    ],
)
def test_install_service_advises_backups_where_they_are_missing(flags, advises, tmp_path):
    assert service._lacks_backups([f"--data-dir={tmp_path}", *flags], tmp_path) is advises


def test_install_service_adds_nothing_to_a_config_file(monkeypatch, tmp_path):
    file = tmp_path / "kv.yaml"
    file.write_text(f"data-dir: {tmp_path / 'data'}\n")
    installed = []
    monkeypatch.setattr(service_settings, "service_variables", dict)
    monkeypatch.setattr(service, "check", lambda _: None)
    monkeypatch.setattr(service, "install", lambda _dialog, flags, *_: installed.extend(flags))
    install_service.run([f"--config-file={file}"])
    assert installed == [f"--config-file={file}"]


@pytest.mark.long
@pytest.mark.parametrize("command", [("install-service",), ("join", "a:1#b", "--install-service")])
def test_install_service_without_systemd_is_refused(command, tmp_path):
    command = [str(KVSHIM), *command, "--data-dir", str(tmp_path / "data")]
    no_systemctl = {**os.environ, "PATH": str(tmp_path)}
    done = subprocess.run(command, env=no_systemctl, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    said = without_progress(done.stderr)
    assert said.startswith("kvshim: " + wording("service.no_systemd")), said
    assert not (tmp_path / "data").exists()


def test_interrupted_install_service_leaves_the_service_as_it_was(monkeypatch, tmp_path):
    restored = []
    before = SimpleNamespace(restore=restored.append)
    monkeypatch.setattr(service.systemd.ServiceState, "now", lambda: before)
    monkeypatch.setattr(service, "make_user", lambda: None)
    monkeypatch.setattr(service, "_drop_in_sections", lambda *_: ())

    def interrupted():
        raise SystemExit(130)

    monkeypatch.setattr(service.systemd, "stop", interrupted)
    mask = os.umask(0o077)
    try:
        with pytest.raises(SystemExit):
            service.install(TERMINAL, [], tmp_path)
    finally:
        os.umask(mask)
    assert restored == [tmp_path]
