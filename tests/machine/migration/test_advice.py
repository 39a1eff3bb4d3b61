"""Advice and `kvshim certs install` on each distribution's files, beside a real node."""

import os
import shlex
import shutil
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.progress import no_progress
from kvshim.cli.distribution_option import installed_distribution
from kvshim.cli.main import main
from kvshim.machine.kubernetes import advice
from kvshim.machine.kubernetes.sources import StoreEndpoint
from kvshim.machine.migration.check import check_migration
from kvshim.pki.certificates import inspect
from kvshim.pki.client_paths import ClientFiles
from kvshim.pki.files import certificate_in
from tests.machine.migration.made_up import ARGS, K0S, K3S, installed
from tests.support.distributions import SNAP, k0s_files, k3s_files, microk8s_files
from tests.support.dqlite import history, write_member
from tests.support.messages import says, wording
from tests.system.cluster.joined_nodes import TlsNode, wait_on_nodes

pytestmark = [pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

USER, GROUP = 4242, 4243
UNITS = {"k3s": "k3s", "k0s": "k0scontroller", "microk8s": "snap.microk8s.daemon-kubelite"}


class Site:
    """A machine whose API server reads the file names of a MicroK8s node that joined later."""

    def __init__(self, root: Path, capsys) -> None:
        self.root, self.node, self._capsys = root, TlsNode(root, "one"), capsys
        self.url, self.certs = f"https://127.0.0.1:{self.node.client}", root / SNAP / "certs"
        names = ("remote-etcd-ca.crt", "remote-etcd.crt", "remote-etcd.key")
        self.files = ClientFiles(*(self.certs / name for name in names))

    def run(self, *arguments: str, code: int = 0) -> str:
        result = main([*arguments, f"--data-dir={self.node.data}"])
        output = "".join(self._capsys.readouterr())
        assert result == code, output
        return output

    def start(self, folder: str) -> Path:
        """Returns a folder with a certificate that the node accepts."""
        self.node.start()
        wait_on_nodes(self.node.status, "the node does not start")
        self.run("certs", "client", f"--into={self.root / folder}", "--name=someone")
        wait_on_nodes(lambda: self.node.put(self.root / folder), "the node does not serve")
        return self.root / folder

    def install(self, name: str) -> None:
        ca, cert, key = self.files
        named = {"cafile": ca, "certfile": cert, "keyfile": key}
        if name == "k3s":
            lines = (f"datastore-{k}: {v}\n" for k, v in (named | {"endpoint": self.url}).items())
            files = k3s_files() | {K3S: "".join(lines)}
        elif name == "k0s":
            tls = f"caFile: {ca}, clientCertFile: {cert}, clientKeyFile: {key}"
            etcd = f"externalCluster: {{endpoints: ['{self.url}'], {tls}}}"
            files = k0s_files() | {K0S: f"spec:\n  storage:\n    etcd:\n      {etcd}\n"}
        else:
            lines = (f"--etcd-{k}=${{SNAP_DATA}}/certs/{v.name}\n" for k, v in named.items())
            files = microk8s_files() | {ARGS: f"--etcd-servers={self.url}\n{''.join(lines)}"}
        installed(self.root, files)

    def is_connected(self) -> bool:
        return StoreEndpoint.of(self.url, *self.files).serves_reads()


@pytest.fixture
def site(tmp_path, monkeypatch, capsys):
    site = Site(tmp_path, capsys)
    monkeypatch.setattr("kvshim.machine.kubernetes.distributions.ROOT", tmp_path)
    monkeypatch.setattr(advice, "service_data_dir", lambda: site.node.data)
    site.certs.mkdir(parents=True)
    try:
        for made, used in zip(ClientFiles.in_folder(site.start("first")), site.files, strict=True):
            shutil.copy(made, used)
            for path in (made, used):
                os.chown(path, USER, GROUP)
                path.chmod(0o660)
        yield site
    finally:
        site.node.kill()


def access(*paths: Path) -> set[tuple[int, int, int]]:
    return {(info.st_uid, info.st_gid, info.st_mode & 0o777) for info in map(os.stat, paths)}


def follow(site: Site, advice: str, name: str) -> None:
    """Start the node with its new CA, and run the advised command."""
    site.start("second")
    assert not site.is_connected()
    found = installed_distribution(None)
    with closing(check_migration(found, site.node.data, no_progress)) as lines:
        assert next(lines)[1].commands[0].startswith("kvshim certs install")
    assert all(str(path) in advice for path in site.files)
    [line] = (line for line in advice.splitlines() if line.startswith("  kvshim certs"))
    install, restart = line.split(" && ")
    site.run(*shlex.split(install)[1:])
    assert restart == f"systemctl restart {UNITS[name]}"
    assert site.is_connected()
    assert access(*site.files) == {(USER, GROUP, 0o660)}
    assert inspect(certificate_in(site.files.certificate)).subject == "someone"


@pytest.mark.parametrize("name", ["k3s", "microk8s"])
def test_advice_after_a_restore_reconnects_the_api_server(site, name, capsys):
    def restore(data_dir: Path) -> str:
        options = (f"--from={site.root}/saved.db", f"--data-dir={data_dir}")
        assert main(["restore", *options, "--", *site.node.flags]) == 0
        return capsys.readouterr().out

    site.install(name)
    site.node.process.terminate()
    site.node.process.wait()
    site.run("export", f"{site.root}/saved.db")
    shutil.rmtree(site.node.data)

    assert "--into=DIR" in restore(site.root / "not-the-service")
    follow(site, restore(site.node.data), name)


def test_advice_after_a_recovery_reconnects_and_an_old_certificate_is_refused(site):
    site.install("k0s")
    site.node.kill()
    follow(site, site.run("recover", "--from-this-node", "--new-ca", "--yes"), "k0s")
    for folder in ("first", "missing"):
        site.run("certs", "install", f"--from={site.root / folder}", code=1)
        assert site.is_connected()


def test_renewal_keeps_owners_and_names_the_files_in_use(site):
    site.install("microk8s")
    files = ClientFiles.in_folder(site.root / "first")
    files.key.chmod(0o664)

    output = site.run("certs", "client", f"--into={site.root}/first")

    assert files.key.read_bytes() != site.files.key.read_bytes()
    assert access(*files) == {(USER, GROUP, 0o660)}
    assert str(site.files.key) in output


def test_check_notices_a_leave_that_emptied_dqlite(site, monkeypatch):
    def mark() -> str:
        found = installed_distribution(None)
        return dict(check_migration(found, site.node.data, no_progress))["nodes"].mark

    no_nodes = subprocess.CompletedProcess([], 0, '{"items": []}')
    monkeypatch.setattr("kvshim.machine.migration.check.run_program", lambda *_command: no_nodes)
    write_member(site.root / SNAP / "var/kubernetes/backend", history(3))
    site.install("microk8s")
    assert mark() == "SKIPPED"
    installed(site.root, {f"{SNAP}/credentials/callback-token.txt": ""})
    assert mark() == "FAILED"
    installed(site.root, {f"{SNAP}/var/lock/no-cert-reissue": ""})
    assert mark() == "SKIPPED"


@pytest.mark.parametrize(("setup_for", "command"), [("k3s", "setup"), ("", "install-service")])
def test_check_turns_backups_on_with_the_command_that_made_the_node(
    site, monkeypatch, setup_for, command
):
    site.install("k3s")
    variables = {"KVSHIM_SETUP_FOR": setup_for}
    monkeypatch.setattr("kvshim.config.service_variables.service_variables", lambda: variables)
    nodes = subprocess.CompletedProcess([], 0, '{"items": []}')
    monkeypatch.setattr("kvshim.machine.migration.check.run_program", lambda *_command: nodes)
    lines = dict(check_migration(installed_distribution(None), site.node.data, no_progress))
    assert f"kvshim {command} --backup-to=" in str(lines["backups"])


def test_certificate_of_another_issuer_is_not_replaced(site):
    site.install("k3s")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=kubernetes -keyout /dev/null -out"
    subprocess.run([*request.split(), site.files.ca], check=True)
    before = [path.read_bytes() for path in site.files]
    assert str(site.files.ca) in site.run("certs", "install", code=1)
    assert [path.read_bytes() for path in site.files] == before


def test_files_that_were_edited_after_their_issue_are_not_installed(site):
    site.install("k3s")
    new = ClientFiles.in_folder(site.root / "first")
    before = [path.read_bytes() for path in site.files]
    other_ca = "req -x509 -newkey ed25519 -nodes -subj /CN=other -keyout /dev/null"
    encrypt = f"pkey -in {new.key} -aes128 -passout pass:secret"
    for path, kept, command in ((new.ca, before[0], other_ca), (new.key, b"", encrypt)):
        issued = path.read_bytes()
        path.write_bytes(kept + subprocess.check_output(["openssl", *command.split()]))
        assert str(path) in site.run("certs", "install", f"--from={path.parent}", code=1)
        path.write_bytes(issued)
    assert [path.read_bytes() for path in site.files] == before


def test_standby_takes_a_certificate_from_a_voter_and_its_removal_names_the_service(
    site, monkeypatch
):
    site.install("microk8s")
    standby = TlsNode(site.root, "two")
    install = ["certs", "install", f"--data-dir={standby.data}"]
    try:
        standby.join(site.node.join_line())
        wait_on_nodes(lambda: standby.put(site.root / "first"), "the standby does not serve")
        assert main(install) == 1
        assert "--from DIR" in site.run("certs", "client", f"--into={site.root}/copy")
        assert main([*install, f"--from={site.root}/copy"]) == 0
        assert site.files.key.read_bytes() == (site.root / "copy/client.key").read_bytes()
        said = site.run("remove-node", "two")
        assert f"disable --now {UNITS['microk8s']}" in said
        assert says(said, wording("migrate.removed_keeps_keys"))
    finally:
        standby.kill()
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert says(site.run("add-node"), wording("migrate.joins_later", page="docs/microk8s.md"))
