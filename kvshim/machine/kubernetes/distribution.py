"""A Kubernetes distribution on this machine: where its files are, and which store it uses."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path

from kvshim.base.advice import Step
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.config.model import SetupFor
from kvshim.config.own_host import is_own_host
from kvshim.config.url import parse_url
from kvshim.pki.client_paths import ClientFiles
from raft.paths import exists


class DistributionError(KvshimError):
    """A distribution's settings cannot be read. The message says why."""


class UnsupportedSettings(DistributionError):
    """They have a form that kvshim does not understand."""

    def __init__(self, what: str) -> None:
        super().__init__(f"cannot read the settings of a distribution with {what}")
        self.what = what


class UsedStore(Enum):
    """Where a distribution keeps its cluster, by the settings that its next start will read."""

    NONE = auto()
    """It has not run, and its settings name no store."""
    KVSHIM = auto()
    """An external etcd on this machine."""
    OWN = auto()
    """It has run without an external etcd: on SQLite, Dqlite, its own etcd or a database."""
    ELSEWHERE = auto()
    """Its settings name an etcd on other machines, or a database that it has not used yet.

    Or it may have run with data that cannot be found.
    """


@dataclass(frozen=True, slots=True)
class ExternalEtcd:
    """An API server's settings for etcd. An empty name stands for no file."""

    urls: str = field(repr=False)
    """Separated by commas. They may hold a password."""
    ca_file: str
    cert_file: str
    key_file: str

    @property
    def is_on_this_machine(self) -> bool:
        return any(map(_is_own_url, self.urls.split(",")))


@dataclass(frozen=True, slots=True)
class SignOfUse:
    """A trace of a cluster whose data cannot be found."""

    finding: str
    cure: Step
    """What to do about the trace, other than moving the cluster by hand."""


class DistributionSettings:
    """A distribution's effective settings. If it is not installed, those that it would have.

    Each subclass reads them when it is created, and raises `DistributionError` if it cannot.
    """

    kind: SetupFor
    name: str
    page: str
    unit: str
    """The systemd service that runs the API server."""
    to_keep: str
    """What a restore needs besides the backups."""
    identity: str
    """What a server needs to be part of its cluster, such as a token."""
    reset: str
    """The command that removes its cluster from this machine."""
    prefix_setting: str
    on_workers = "the kubelet on each worker"
    """What keeps caches of the cluster there."""

    files: Sequence[Path]
    """The files that the settings were read from."""
    folder: Path
    """That of its data, which `reset` deletes."""
    prefix: str
    kubectl: Sequence[str]
    kubeconfig: Path
    """Its administrator's, which it writes at its first start."""
    certificates: Path
    """The folder in which kvshim puts the API server's client certificate."""
    etcd: ExternalEtcd | None
    own_store: str = "is still configured to use its own store"
    """Why it uses no external etcd, after its name."""
    has_store_files: bool
    names_database: bool = False

    def __init__(self, root: Path) -> None:
        self.root = root
        self.plan_file = root / "etc/kvshim/migration-plan.txt"
        """The latest plan for its move to kvshim, with the way back."""

    @classmethod
    def is_installed_in(cls, root: Path) -> bool:
        raise NotImplementedError

    @property
    def is_installed(self) -> bool:
        return self.is_installed_in(self.root)

    @property
    def has_run(self) -> bool:
        return exists(self.kubeconfig)

    @property
    def awaits_certificate(self) -> bool:
        """Do its settings name kvshim's certificate before that exists, as during a move?"""
        file = ClientFiles.in_folder(self.certificates).certificate
        return self.etcd is not None and self.etcd.cert_file == str(file) and not exists(file)

    @property
    def saved_plan_steps(self) -> list[Step]:
        """For a refusal that an unfinished migration may have caused."""
        read = shell("less", self.plan_file)
        text = "continue with its plan, or take the way back at its end"
        step = Step(text, read, condition="if you have begun a migration")
        return [step] if exists(self.plan_file) else []

    @property
    def store(self) -> UsedStore:
        if self.etcd is not None:
            return UsedStore.KVSHIM if self.etcd.is_on_this_machine else UsedStore.ELSEWHERE
        if self.has_store_files or self.has_run:
            return UsedStore.OWN
        return UsedStore.ELSEWHERE if self.names_database or self.sign_of_use() else UsedStore.NONE

    def sign_of_use(self) -> SignOfUse | None:
        """Why it may not be fresh, although its folder has no cluster."""
        return None

    def install_lines(self, endpoint: str, files: ClientFiles, *, is_empty: bool) -> Iterator[str]:
        """How to install it on kvshim. `is_empty`: this server is its cluster's first."""
        yield f"Next, install {self.name}: see {self.page}."

    def settings_file(self, endpoint: str, files: ClientFiles) -> tuple[Path, str] | None:
        """A file that points it to kvshim, and its text. None if the operator must do that."""
        return None

    def notes(self) -> Iterator[str]:
        """Notes about settings that were prepared before its first run."""
        yield from ()


def key_prefix(setting: str) -> str:
    """The beginning of all keys, as the API server derives it from --etcd-prefix."""
    return f"/{(setting or 'registry').strip('/')}".rstrip("/")


def _is_own_url(text: str) -> bool:
    try:
        url = parse_url(text.strip())
    except ValueError:
        return False
    return url.is_unix or is_own_host(url.host)
