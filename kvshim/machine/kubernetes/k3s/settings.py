"""K3s's settings. Its command line overrides its YAML files, which override its environment."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.base.advice import Step
from kvshim.config.model import SetupFor
from kvshim.machine.kubernetes.distribution import (
    DistributionError,
    DistributionSettings,
    ExternalEtcd,
    SignOfUse,
    UnsupportedSettings,
    key_prefix,
)
from kvshim.machine.kubernetes.foreign_settings import (
    SettingInFile,
    files_in,
    flags_in,
    parse_yaml,
    read_text,
    section,
    texts,
)
from kvshim.machine.kubernetes.units import NO_COMMAND, read_unit, unit_files
from kvshim.machine.root_shell import as_root
from kvshim.pki.client_paths import ClientFiles
from raft.paths import exists, is_dir, is_file

DROP_IN_NAME: Final = "zz-kvshim.yaml"
TLS_SETTINGS: Final = ("datastore-cafile", "datastore-certfile", "datastore-keyfile")
AGENT_TOKEN: Final = ("agent-token", "agent-token-file")
_SHORT_FLAGS: Final = {"c": "config", "d": "data-dir", "s": "server", "t": "token"}
_VARIABLES: Final = {
    f"K3S_{name.upper().replace('-', '_')}": name
    for name in (
        "data-dir",
        "token",
        "token-file",
        *AGENT_TOKEN,
        "datastore-endpoint",
        *TLS_SETTINGS,
    )
}
_TRACES: Final = (
    "etc/systemd/system/k3s-*.service",  # from INSTALL_K3S_NAME
    "home/*/.rancher/k3s/server",  # of rootless K3s
    "etc/rancher/k3s/k3s.yaml",
)
"""What a server leaves, wherever its data is."""


class K3sSettings(DistributionSettings):
    """A K3s server that systemd runs."""

    kind = SetupFor.K3S
    name = "K3s"
    page = "docs/k3s.md"
    unit = "k3s"
    identity = "token"
    reset = "k3s-uninstall.sh"
    on_workers = "K3s on each agent"
    prefix_setting = "etcd-prefix in kube-apiserver-arg"
    cluster_versions: Sequence[str] = ()
    """Those of the cluster's servers, the newest first, once their settings have been taken."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self.read(unit_files(root, self.unit))
        self.folder = Path(self.text("data-dir") or root / "var/lib/rancher/k3s")
        self.server_dir = self.folder / "server"
        self.to_keep = f"K3s's token, {self.server_dir / 'token'}"
        self.db_dir = self.server_dir / "db"
        self.prefix = key_prefix(self.passed("kube-apiserver-arg").get("etcd-prefix", ""))
        self.kubectl = ["k3s", "kubectl"]
        self.kubeconfig = self.server_dir / "cred/admin.kubeconfig"
        self.certificates = root / "etc/rancher/k3s/kvshim"
        url = self.text("datastore-endpoint")
        is_etcd = url.startswith(("http://", "https://")) and not self.has_etcd()
        self.etcd = ExternalEtcd(url, *map(self.text, TLS_SETTINGS)) if is_etcd else None
        self.has_store_files = exists(self.db_dir / "state.db") or exists(
            self.db_dir / "etcd/member"
        )
        self.names_database = bool(url)
        if url and self.has_etcd():
            self.own_store = f"ignores datastore-endpoint, because {self.db_dir / 'etcd'} exists"

    @classmethod
    def is_installed_in(cls, root: Path) -> bool:
        return bool(unit_files(root, cls.unit))

    @property
    def has_run(self) -> bool:
        """A restore may have set its kubeconfig aside."""
        return super().has_run or exists(self.server_dir / "node-token")

    @property
    def embedded_etcd_settings(self) -> list[str]:
        """Those that are set, and have no effect with an external store."""
        names = (
            x for x in self.settings if x in ("cluster-init", "server") or x.startswith("etcd-")
        )
        return [name for name in names if self.text(name) not in ("", "false")]

    @property
    def has_agent(self) -> bool:
        """Is K3s's agent installed, which cannot run beside a server?"""
        return bool(unit_files(self.root, "k3s-agent"))

    @property
    def own_encryption_file(self) -> str:
        """The user's, which the API server then reads instead of K3s's."""
        return self.passed("kube-apiserver-arg").get("encryption-provider-config", "")

    def sign_of_use(self) -> SignOfUse | None:
        if (folder := self.text("data-dir")) and not folder.startswith("/"):
            origin = self.settings["data-dir"][-1].origin
            text = "write the absolute path there (~ is /root), and repeat this command"
            cure = Step(text, condition="if K3s runs as root")
            return SignOfUse(f"data-dir in {origin} is not an absolute path", cure)
        for path in (path for trace in _TRACES for path in sorted(self.root.glob(trace))):
            if exists(path) and (path.suffix != ".service" or _runs_server(path)):
                text = "uninstall that K3s or move this away, and repeat this command"
                return SignOfUse(f"{path} exists", Step(text, condition="if it is a leftover"))
        return None

    def read(self, units: Sequence[Path], ignored: str = "") -> None:
        command = self.command = read_unit(units) if units else NO_COMMAND
        if "agent" in command.words[1:3]:
            raise DistributionError(
                f"{command.origin} does not run `k3s server`: run this command on a server"
            )
        if units:
            command.require_direct("k3s", "server")
        flags = [(_SHORT_FLAGS.get(name, name), text) for name, text in flags_in(command.words)]
        named = command.variable("K3S_CONFIG_FILE") or dict(flags).get("config")
        if named and not named.startswith("/"):
            raise UnsupportedSettings(
                f"a --config that is not an absolute path in {command.origin}"
            )
        config = Path(named or self.root / "etc/rancher/k3s/config.yaml")
        self.config_file, self.drop_in = config, Path(f"{config}.d") / DROP_IN_NAME
        drop_ins = files_in(self.drop_in.parent)
        files = [config, *(path for path in drop_ins if path.suffix.lower() in (".yaml", ".yml"))]
        files = [path for path in files if is_file(path) and path.name != ignored]
        self.files = [*command.files, *files]
        self.settings = {
            name: [command.environment[variable]]
            for variable, name in _VARIABLES.items()
            if variable in command.environment
        }
        for path in files:
            for key, value in section(parse_yaml(read_text(path), path)).items():
                name = key.removesuffix("+")
                earlier = self.settings.get(name, []) if key != name else []
                self.settings[name] = earlier + [SettingInFile(x, path) for x in texts(value)]
        for name, text in flags:
            self.settings.setdefault(name, []).append(SettingInFile(text, command.origin))

    def without(self, drop_in: Path) -> K3sSettings:
        """The settings as they would be without one of kvshim's files."""
        others = K3sSettings(self.root)
        others.read(unit_files(self.root, self.unit), drop_in.name)
        return others

    def text(self, name: str) -> str:
        values = self.settings.get(name)
        return values[-1].text if values else ""

    def passed(self, name: str) -> dict[str, str]:
        """The flags that K3s passes on to a component."""
        return dict(flags_in([f"--{each.text}" for each in self.settings.get(name, ())]))

    def has_etcd(self) -> bool:
        """K3s decides by this directory, before it looks at any setting."""
        return is_dir(self.db_dir / "etcd/member/wal")

    def install_lines(self, endpoint: str, files: ClientFiles, *, is_empty: bool) -> Iterator[str]:
        """With an external store, K3s does not compare a new server's settings with the others'."""
        needs_token = not is_empty and not exists(self.server_dir / "token")
        if self.has_agent:
            yield "K3s's agent cannot run beside a server. Drain this node, and stop the agent:"
            yield f"  {as_root('systemctl disable --now k3s-agent')}"
        if self.is_installed:
            if self.cluster_versions:
                yield f"`k3s --version` must show {self.cluster_versions[0]}, as in the cluster."
            yield (
                "Next, start K3s, with the cluster's token:" if needs_token else "Next, start K3s:"
            )
            yield f"  {as_root('systemctl restart k3s')}"
        elif is_empty:
            yield "Next, install K3s:"
            yield "  curl -sfL https://get.k3s.io | sh -"
        else:
            yield from _further_server_lines(self.cluster_versions, needs_token=needs_token)

    def settings_file(self, endpoint: str, files: ClientFiles) -> tuple[Path, str]:
        return self.drop_in, "".join(f"{line}\n" for line in datastore_settings(endpoint, files))

    def notes(self) -> Iterator[str]:
        if not self.has_run and (names := self.embedded_etcd_settings):
            yield (
                "Note: these settings of K3s are for its own etcd, and will have no effect:"
                f" {', '.join(names)}."
            )


def _further_server_lines(versions: Sequence[str], *, needs_token: bool) -> Iterator[str]:
    what = "token and version" if needs_token else "version"
    if not versions:
        yield f"Next, install K3s with the cluster's {what}, which `k3s --version` shows"
        yield "on a server. If that has /etc/rancher/k3s/config.yaml or flags, use the same here:"
    else:
        if len(versions) > 1:
            yield f"The servers run K3s {' and '.join(versions)}. This one gets the newest."
        yield "If the servers have other settings, such as tls-san or disable, copy those first."
        yield f"Next, install K3s with the cluster's {what}:"
    variables = f"INSTALL_K3S_VERSION={versions[0] if versions else 'VERSION'}"
    yield f"  curl -sfL https://get.k3s.io | {variables}{' K3S_TOKEN=TOKEN' * needs_token} sh -"


def _runs_server(unit: Path) -> bool:
    with suppress(DistributionError):
        return "server" in read_unit([unit]).words
    return False


def datastore_settings(endpoint: str, files: ClientFiles) -> list[str]:
    """The lines of YAML that point K3s to kvshim."""
    values = zip(("datastore-endpoint", *TLS_SETTINGS), (endpoint, *files), strict=True)
    return [f"{name}: {value}" for name, value in values]
