"""The Kubernetes distribution that `kvshim setup` prepares. It need not be installed yet."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError, os_errors_as
from kvshim.base.text import shell
from kvshim.cli import systemd
from kvshim.cli.cluster.client_cert import kubeadm_settings
from kvshim.cli.service import as_root
from kvshim.config import Config, SetupFor
from kvshim.host import distributions
from kvshim.host.distribution import UsedStore
from kvshim.host.k0s import storage_settings
from kvshim.host.k3s import K3sSettings, datastore_settings
from kvshim.migration.api_server import ApiServerCertificate
from kvshim.pki.client_files import ClientFiles
from raft.paths import exists


def detected() -> SetupFor:
    """The only distribution on this machine; NONE otherwise."""
    found = distributions.installed(distributions.ROOT)
    return found[0] if len(found) == 1 else SetupFor.NONE


class SetupTarget:
    """One distribution, as it is on this machine. Raises `KvshimError` if that cannot be read."""

    def __init__(self, kind: SetupFor, *, node_has_data: bool) -> None:
        found = self._found = distributions.read(kind)
        self.kind, self.name, self.to_keep = kind, found.name, found.to_keep
        self.has_run = found.has_run
        self.files = ClientFiles.in_folder(found.certificates)
        """The API server's certificate."""
        is_beside_node = kind is SetupFor.KUBEADM and node_has_data and found.etcd is not None
        self.uses_kvshim = found.store is UsedStore.KVSHIM or is_beside_node
        if self.uses_kvshim:
            with suppress(KvshimError):  # it has none yet, or one that is not kvshim's
                self.files = ApiServerCertificate.of(found).files

    @property
    def has_used_kvshim(self) -> bool:
        return exists(self.files.certificate) or (self.uses_kvshim and self.has_run)

    def refuse_other_store(self) -> None:
        """Raise `KvshimError` if the distribution has its data elsewhere."""
        if self.uses_kvshim or self._found.store is UsedStore.NONE:
            return
        steps = [Step("print the steps that move its data to kvshim", "kvshim migrate plan")]
        if self.kind is SetupFor.K3S:
            condition = "if you have only just installed K3s"
            steps += [
                Step("uninstall it", "k3s-uninstall.sh", condition=condition, loses="its cluster"),
                Step("repeat this command, and then install K3s", condition=condition),
            ]
        raise KvshimError(
            f"{self.name} keeps its data in another store, so nothing was changed"
        ).with_advice(steps)

    def settings_file(self, config: Config) -> tuple[Path, str] | None:
        """The file that points K3s to this node, if that is still missing."""
        if not isinstance(self._found, K3sSettings) or self.uses_kvshim:
            return None
        lines = datastore_settings(local_endpoint(config), self.files)
        return self._found.drop_in, "".join(f"{line}\n" for line in lines)

    def write_settings(self, config: Config) -> None:
        """Raises `KvshimError`."""
        if file := self.settings_file(config):
            with os_errors_as(KvshimError, f"cannot write {file[0]}"):
                systemd.write(*file)

    def restart_lines(self) -> Iterator[str]:
        """For a distribution whose certificate was replaced."""
        if self._found.is_installed and self.kind is not SetupFor.KUBEADM:
            yield f"Restart {self.name}, so that it uses the new certificate:"
            yield f"  {as_root(shell('systemctl', 'restart', self._found.unit))}"
        else:
            yield "Restart the API server, so that it uses the new certificate."

    def install_lines(self, config: Config, *, is_new_cluster: bool) -> Iterator[str]:
        """For a distribution that has not run on this machine."""
        endpoint, folder = local_endpoint(config), self.files.ca.parent
        if self.kind is SetupFor.K3S and self._found.is_installed:
            yield "Next, start K3s:"
            yield f"  {as_root('systemctl restart k3s')}"
        elif self.kind is SetupFor.K3S:
            token = "" if is_new_cluster else "K3S_TOKEN=TOKEN "
            yield f"Next, install K3s{'' if is_new_cluster else ', with the token of the cluster'}:"
            yield f"  curl -sfL https://get.k3s.io | {token}sh -"
        elif self.kind is SetupFor.K0S:
            yield "Next, put this under `spec:` in /etc/k0s/k0s.yaml:"
            yield from (f"  {line}" for line in storage_settings(endpoint, folder, "/registry"))
            token = "" if is_new_cluster else " --token-file=/etc/k0s/token"
            if token:
                yield "Run `k0s token create --role=controller` on another controller, and save the"
                yield "token in /etc/k0s/token here (docs/k0s.md#add-and-remove-controllers)."
                yield "After a restore, follow docs/k0s.md#restore instead, without a token."
            yield "Then install and start k0s:"
            yield f"  k0s install controller -c /etc/k0s/k0s.yaml{token}"
            yield f"  {shell('chown', '-R', 'kube-apiserver', folder)}"
            yield "  systemctl start k0scontroller"
        elif is_new_cluster:
            yield "Next, put this into the ClusterConfiguration for `kubeadm init --config`:"
            yield from kubeadm_settings(folder, [endpoint])
        else:
            yield "Next, run `kubeadm join --control-plane`, or `kubeadm init` after a restore."


def local_endpoint(config: Config) -> str:
    """Where this machine's API server reaches the node; empty if the node has no TLS."""
    for url in config.listen_client_urls:
        if url.tls and not url.is_unix:
            return f"https://127.0.0.1:{url.port}" if url.host == "0.0.0.0" else str(url)
    return ""
