"""The Kubernetes distribution that `kvshim setup` prepares. It need not be installed yet."""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.text import shell
from kvshim.config import Config, SetupFor
from kvshim.machine.facts.permissions import as_root
from kvshim.machine.facts.service_state import systemctl
from kvshim.machine.facts.state import Host
from kvshim.machine.facts.unit_state import unit_state
from kvshim.machine.kubernetes import distributions
from kvshim.machine.kubernetes.api_server import ApiServerCertificate
from kvshim.machine.kubernetes.k0s.settings import storage_settings
from kvshim.machine.kubernetes.k3s.settings import K3sSettings, datastore_settings
from kvshim.machine.kubernetes.kubeadm import kubeadm_settings
from kvshim.machine.services import systemd
from kvshim.pki.client_files import ClientFiles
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
        self.has_run = found.has_run
        self.files = ClientFiles.in_folder(found.certificates)
        """The API server's certificate."""
        if host.uses_kvshim:
            with suppress(KvshimError):  # it has none yet, or one that is not kvshim's
                self.files = ApiServerCertificate.of(found).files
        names_files = found.etcd is not None and found.etcd.cert_file == str(self.files.certificate)
        self._is_connected = host.uses_kvshim and (found.has_run or names_files)

    def settings_file(self, config: Config) -> tuple[Path, str] | None:
        """The file that points K3s to this node, if that is still missing."""
        if not isinstance(self._found, K3sSettings) or self._is_connected:
            return None
        lines = datastore_settings(local_endpoint(config), self.files)
        return self._found.drop_in, "".join(f"{line}\n" for line in lines)

    def notes(self) -> Iterator[str]:
        """Notes about settings that were prepared for a distribution that has not run."""
        found = self._found
        if isinstance(found, K3sSettings) and not self.has_run and found.embedded_etcd_settings:
            yield (
                "Note: these settings of K3s are for its own etcd, and will have no effect:"
                f" {', '.join(found.embedded_etcd_settings)}."
            )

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
        """How to install a distribution that has not run here.

        `is_empty`: it is its cluster's first.
        """
        endpoint, folder = local_endpoint(config), self.files.ca.parent
        if isinstance(self._found, K3sSettings):
            yield from _k3s_lines(self._found, is_empty=is_empty)
        elif self.kind is SetupFor.K0S:
            yield "Next, put this under `spec:` in /etc/k0s/k0s.yaml:"
            yield from (f"  {line}" for line in storage_settings(endpoint, folder, "/registry"))
            token = "" if is_empty else " --token-file=/etc/k0s/token"
            if token:
                yield "Run `k0s token create --role=controller` on another controller, and save the"
                yield "token in /etc/k0s/token here (docs/k0s.md#add-and-remove-controllers)."
                yield "After a restore, omit the token: put back /var/lib/k0s/pki and k0s.yaml, and"
                yield f"run `{as_root('kvshim setup')}` again, to renew the copy's certificate."
            yield "Then install and start k0s:"
            yield f"  k0s install controller -c /etc/k0s/k0s.yaml{token}"
            yield f"  {shell('chown', '-R', 'kube-apiserver', folder)}"
            yield "  systemctl start k0scontroller"
        elif is_empty:
            yield "Next, put this into the ClusterConfiguration for `kubeadm init --config`. For"
            yield "more machines to join, HOST must be a DNS name or a load balancer for them all:"
            yield "  controlPlaneEndpoint: HOST:6443"
            yield from kubeadm_settings(folder, [endpoint])
        else:
            yield "Next, run `kubeadm join --control-plane`. After a restore, put back"
            yield f"/etc/kubernetes/pki, run `{as_root('kvshim setup')}` again, and `kubeadm init`."


def _k3s_lines(found: K3sSettings, *, is_empty: bool) -> Iterator[str]:
    """How to start or install K3s here.

    With an external store, K3s does not compare a new server's settings with the cluster's.
    """
    if found.has_agent:
        yield "K3s's agent cannot run beside a server. Drain this node, and stop the agent:"
        yield f"  {as_root('systemctl disable --now k3s-agent')}"
    if found.is_installed:
        yield "Next, start K3s:" if is_empty else "Next, start K3s, with the cluster's token:"
        yield f"  {as_root('systemctl restart k3s')}"
    elif is_empty:
        yield "Next, install K3s:"
        yield "  curl -sfL https://get.k3s.io | sh -"
    else:
        yield "Next, install K3s with the cluster's token and version, which `k3s --version` shows"
        yield "on a server. If that has /etc/rancher/k3s/config.yaml or flags, use the same here:"
        yield "  curl -sfL https://get.k3s.io | INSTALL_K3S_VERSION=VERSION K3S_TOKEN=TOKEN sh -"


def local_endpoint(config: Config) -> str:
    """Where this machine's API server reaches the node; empty if the node has no TLS."""
    for url in config.listen_client_urls:
        if url.tls and not url.is_unix:
            return f"https://127.0.0.1:{url.port}" if url.host == "0.0.0.0" else str(url)
    return ""
