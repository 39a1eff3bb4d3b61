"""The Kubernetes distribution that `kvshim setup` prepares. It need not be installed yet."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.text import shell
from kvshim.config.model import Config, SetupFor
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.facts.state import Host
from kvshim.machine.facts.unit_state import unit_state
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.api_server import ApiServerCertificate
from kvshim.machine.root_shell import as_root
from kvshim.machine.services import systemd
from kvshim.pki.client_paths import ClientFiles
from raft.paths import exists


def detected() -> SetupFor:
    """The only distribution on this machine; NONE otherwise."""
    found = distributions.installed(distributions.ROOT)
    return found[0] if len(found) == 1 else SetupFor.NONE


class SetupTarget:
    """Connects the machine's distribution to the node, or says how to."""

    def __init__(self, host: Host) -> None:
        found = self._found = host.kubernetes
        self.kind, self.name, self.to_keep = found.kind, found.name, found.to_keep
        self.has_run, self.notes, self.on_workers = found.has_run, found.notes, found.on_workers
        self.files = ClientFiles.in_folder(found.certificates)
        """The API server's certificate."""
        if host.uses_kvshim:
            with suppress(KvshimError):  # it has none yet, or one that is not kvshim's
                self.files = ApiServerCertificate.of(found).files
        names_files = found.etcd is not None and found.etcd.cert_file == str(self.files.certificate)
        self._is_connected = host.uses_kvshim and (found.has_run or names_files)

    def settings_file(self, config: Config) -> tuple[Path, str] | None:
        """The file that points it to this node, if that is still missing."""
        if self._is_connected:
            return None
        return self._found.settings_file(local_endpoint(config), self.files)

    def write_settings(self, config: Config) -> None:
        """Write the file that points K3s to this node. Raises `KvshimError`."""
        if file := self.settings_file(config):
            with os_errors_as(KvshimError, f"cannot write {file[0]}"):
                systemd.write(*file)

    def restart_lines(self, purpose: str) -> Iterator[str]:
        if self._found.is_installed and self.kind is not SetupFor.KUBEADM:
            yield f"Restart {self.name}, {purpose}:"
            yield f"  {as_root(shell('systemctl', 'restart', self._found.unit))}"
        else:
            yield f"Restart the API server, {purpose}."

    def connect_lines(self, *, has_new_certificate: bool, follows_plan: bool) -> Iterator[str]:
        """How to connect a distribution that has run.

        It may be stopped for a migration or a repair.
        """
        found = self._found
        if follows_plan and systemctl("is-enabled", found.unit).returncode:
            saved = f" It is saved in {found.plan_file}." * exists(found.plan_file)
            yield f"Next, continue with the plan, which starts {self.name}.{saved}"
        elif has_new_certificate:
            yield from self.restart_lines("so that it uses the new certificate")
        elif self.kind is SetupFor.K3S and unit_state("k3s").is_stopped:
            yield "K3s is not running. Start it:"
            yield f"  {as_root('systemctl enable --now k3s')}"

    def install_lines(self, config: Config, *, is_empty: bool) -> Iterator[str]:
        return self._found.install_lines(local_endpoint(config), self.files, is_empty=is_empty)


def local_endpoint(config: Config) -> str:
    """Where this machine's API server reaches the node; empty if the node has no TLS."""
    for url in config.listen_client_urls:
        if url.tls and not url.is_unix:
            return f"https://127.0.0.1:{url.port}" if url.host == "0.0.0.0" else str(url)
    return ""
