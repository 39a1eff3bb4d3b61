"""k0s's settings. `spec.storage` in its one YAML file selects its store."""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvshim.base.text import shell
from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distribution import (
    DistributionSettings,
    ExternalEtcd,
    UnsupportedSettings,
    key_prefix,
)
from kvshim.machine.kubernetes.foreign_settings import (
    flags_in,
    is_true,
    parse_yaml,
    read_text,
    scalars,
    section,
    texts,
)
from kvshim.machine.kubernetes.units import NO_COMMAND, read_unit, unit_files
from kvshim.machine.root_shell import as_root
from kvshim.pki.client_paths import ClientFiles
from raft.paths import exists

EMPTY_CONFIG: Final = ("apiVersion: k0s.k0sproject.io/v1beta1", "kind: ClusterConfig", "spec:")
_TLS: Final = {"caFile": "ca.crt", "clientCertFile": "client.crt", "clientKeyFile": "client.key"}


class K0sSettings(DistributionSettings):
    """A k0s controller that systemd runs."""

    kind = SetupFor.K0S
    name = "k0s"
    page = "docs/k0s.md"
    unit = "k0scontroller"
    to_keep = "/var/lib/k0s/pki and /etc/k0s/k0s.yaml"
    identity = "CA"
    reset = "k0s stop && k0s reset"
    prefix_setting = "etcdPrefix"

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        units = unit_files(root, self.unit)
        command = self.command = read_unit(units) if units else NO_COMMAND
        if units:
            command.require_direct("k0s", "controller", "server")
        flags = dict(flags_in(command.words))
        self.config_file = Path(flags.get("config") or flags.get("c") or root / "etc/k0s/k0s.yaml")
        if not self.config_file.is_absolute():
            raise UnsupportedSettings(
                f"a --config that is not an absolute path in {command.origin}"
            )
        self.config_file = self.config_file.resolve()  # `sed -i` would replace a link
        self.folder = self.data_dir = Path(flags.get("data-dir") or root / "var/lib/k0s")
        self.pki_dir = self.data_dir / "pki"
        self.kine_folders = (self.data_dir / "db", root / "var/lib/k0s/db")
        self.has_scraper = is_true(flags.get("enable-metrics-scraper", ""))
        self.is_single = is_true(flags.get("single", ""))
        has_file = exists(self.config_file)
        self.written = read_text(self.config_file) if has_file else "\n".join(EMPTY_CONFIG)
        self.spec = section(parse_yaml(self.written, self.config_file), "spec")
        self.files = [*command.files, *([self.config_file] if has_file else [])]
        self.kubectl = ["k0s", "kubectl"]
        if "data-dir" in flags:
            self.kubectl.append(f"--data-dir={self.data_dir}")
        self.kubeconfig = self.pki_dir / "admin.conf"
        cluster = scalars(self.spec, "storage", "etcd", "externalCluster")
        self.etcd, prefix = None, self.passed("api").get("etcd-prefix", "")
        if cluster and self.storage_type() == "etcd":
            self.etcd = ExternalEtcd(*(cluster.get(x, "") for x in ("endpoints", *_TLS)))
            prefix = cluster.get("etcdPrefix", "")
        self.prefix = key_prefix(prefix)
        self.certificates = self.pki_dir / "kvshim"
        self.has_store_files = any(
            exists(self.data_dir / x) for x in ("db/state.db", "etcd/member")
        )

    @classmethod
    def is_installed_in(cls, root: Path) -> bool:
        return bool(unit_files(root, cls.unit))

    def storage_type(self) -> str:
        default = "kine" if self.is_single and "storage" not in self.spec else "etcd"
        return scalars(self.spec, "storage").get("type") or default

    def passed(self, *component: str) -> dict[str, str]:
        """The flags that k0s passes on to a component."""
        raw = texts(section(self.spec, *component).get("rawArgs"))
        return scalars(self.spec, *component, "extraArgs") | dict(flags_in(raw))

    def install_lines(self, endpoint: str, files: ClientFiles, *, is_empty: bool) -> Iterator[str]:
        folder = files.ca.parent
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


def storage_settings(endpoint: str, certificates: Path, prefix: str) -> list[str]:
    """The lines of YAML, below `spec`, that point k0s to kvshim."""
    settings = [f"endpoints: [{endpoint}]", f"etcdPrefix: {prefix or '/'}"]
    settings += [f"{key}: {certificates / name}" for key, name in _TLS.items()]
    headings = ["storage:", "  type: etcd", "  etcd:", "    externalCluster:"]
    return [*headings, *(f"      {each}" for each in settings)]
