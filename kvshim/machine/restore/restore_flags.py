"""The flags of a restored node.

They come from the command line, the environment and the service's settings. The backup supplies
the rest: its member list has each old member's addresses and, since cluster version 9, its flags.
"""

import os
import platform
import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final, Self

from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.config.arguments import parse_arguments
from kvshim.config.backup_url import BackupUrl
from kvshim.config.environment import as_flags
from kvshim.config.flag import Passing
from kvshim.config.flag_tables import names_with
from kvshim.config.joiner_flags import retention_flags
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import QUOTA_BYTES_DEFAULT, ClusterState, Config, SetupFor
from kvshim.config.own_host import can_listen_at
from kvshim.config.url import ANYWHERE, Url, bind_problem, parse_url
from kvshim.machine.dialog import Dialog
from kvshim.machine.facts import service_settings, service_state
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.recovery.offline.restored_member import OldCluster

LOOPBACK: Final = "127.0.0.1"

_DEFAULT_CLIENT_URL: Final = "http://localhost:2379"
_CERTIFICATES: Final = ("client-tls", "auto-tls", "cert-file")
_CLIENTS: Final = names_with(Passing.WITH_TLS)


@dataclass(frozen=True, slots=True)
class NodeFlags:
    """Validated flags by name. If they name a config file, no flag can be added."""

    texts: Mapping[str, str]
    config: Config
    as_service: bool = False

    @classmethod
    def of(cls, flags: Sequence[str], *, as_service: bool = False) -> Self:
        """Raises `KvshimError` if a node could not start with these flags."""
        loaded = load(flags, {}, joins=True)
        if not isinstance(loaded, LoadedConfig):
            raise CommandUsageError("pass --help or --version without restore")
        return cls(parse_arguments(flags).settings.texts, loaded.config, as_service)

    @property
    def in_file(self) -> bool:
        """Are the settings in a config file?"""
        return "config-file" in self.texts

    @property
    def by_setup(self) -> bool:
        """Does `kvshim setup` start the node?"""
        return self.as_service and self.config.setup_for is not SetupFor.NONE

    def arguments(self) -> list[str]:
        """The command line, which works from any directory."""
        return [
            f"--{name}={service_settings.absolute(name, text)}" for name, text in self.texts.items()
        ]

    def changed(self, texts: Mapping[str, str]) -> Self:
        """A copy in which these flags override the current ones."""
        if self.in_file:
            return self
        return self.of(_arguments({**self.texts, **texts}), as_service=self.as_service)

    def completed(self, texts: Mapping[str, str]) -> Self:
        """A copy with these flags as defaults."""
        return self.changed({name: text for name, text in texts.items() if name not in self.texts})


def given_flags(arguments: Sequence[str], data_dir: Path, *, starts: bool) -> NodeFlags:
    """The flags for a real restore. Raises `KvshimError`."""
    flags = as_flags(arguments, {k: v for k, v in os.environ.items() if k != "ETCD_DATA_DIR"})
    as_service = not starts and is_for_service(data_dir)
    if as_service:
        flags = service_settings.with_service_settings(flags)
    return replace(_for_data_dir(data_dir, flags), as_service=as_service)


def rehearsal_flags(dialog: Dialog, arguments: Sequence[str], data_dir: Path) -> NodeFlags:
    """The flags for a rehearsal. The environment and the service belong to the real node."""
    if service_settings.is_installed() and service_settings.uses_data_dir(data_dir):
        raise CommandUsageError(
            f"the service would start a rehearsal in {data_dir} in place of the real node: choose"
            " another --data-dir"
        )
    texts = parse_arguments(as_flags(arguments, {})).settings.texts
    kept = {name: text for name, text in texts.items() if not name.startswith("backup-")}
    if kept != texts:
        dialog.say("The backup flags are ignored, because a rehearsal sends no backups.")
    return _for_data_dir(data_dir, _arguments(kept))


def _for_data_dir(data_dir: Path, flags: Sequence[str]) -> NodeFlags:
    """The flags for a node on `data_dir`, which must never bootstrap a cluster if that is empty."""
    texts = parse_arguments(flags).settings.texts
    own = {
        "data-dir": str(data_dir.absolute()),
        "initial-cluster-state": ClusterState.EXISTING.value,
    }
    made = NodeFlags.of(flags if "config-file" in texts else _arguments({**own, **texts}))
    if made.config.data_dir.resolve() != data_dir.resolve():
        raise CommandUsageError(
            f"the node's settings name the data directory {made.config.data_dir}, not {data_dir}:"
            " pass the same one in --data-dir"
        )
    return made if made.config.datastore_endpoint else made.changed(own)


def is_for_service(data_dir: Path) -> bool:
    """Would `kvshim install-service` start a node on this directory?"""
    return service_state.has_systemd() and service_settings.uses_data_dir(data_dir)


def as_sole_member(dialog: Dialog, flags: NodeFlags) -> NodeFlags:
    """The flags without other members in --initial-cluster: those join later."""
    config = flags.config
    if len(config.initial_cluster) == 1:
        return flags
    dialog.say(
        "The new cluster starts with only this member, without the others in --initial-cluster."
    )
    own = (f"{config.name}={url}" for url in config.initial_advertise_peer_urls)
    return flags.changed({"initial-cluster": ",".join(own)})


def with_backups(flags: NodeFlags, url: str, key_file: Path | None) -> NodeFlags:
    """Add a destination, in which the new cluster gets a folder of its own, and a key."""
    texts = {"backup-to": str(folder.absolute()) if (folder := BackupUrl(url).folder) else url}
    return flags.completed(texts | ({"backup-key-file": str(key_file)} if key_file else {}))


def with_old_flags(
    dialog: Dialog, flags: NodeFlags, old: OldCluster, address: Url, *, starts: bool
) -> NodeFlags:
    """Add all that the backup records. A node that `starts` opens only the requested ports."""
    flags = with_old_name(with_old_settings(dialog, flags, old, address), old, address)
    return flags if starts else with_old_clients(flags, old, address)


def with_old_settings(dialog: Dialog, flags: NodeFlags, old: OldCluster, address: Url) -> NodeFlags:
    """Add the old cluster's settings, such as its quota, timeouts and backup schedule."""
    recorded = _recorded(old, address)
    texts = {name: recorded[name] for name in names_with(Passing.CLUSTER) if name in recorded}
    if not flags.as_service:  # the join commands would install one
        texts.pop("setup-for", None)
    if any(name.startswith("auto-compaction") for name in flags.texts):
        texts = {name: text for name, text in texts.items() if not name.startswith("auto-")}
    if old.bytes_in_use > QUOTA_BYTES_DEFAULT:  # a backup of 0.2.0 does not have the quota
        texts.setdefault("quota-backend-bytes", str(2 * old.bytes_in_use))
    texts |= _texts(retention_flags(old.retention))
    if flags.config.backup is None:
        texts = {name: text for name, text in texts.items() if not name.startswith("backup-")}
    with suppress(KvshimError):
        return flags.completed(texts)
    for name, text in texts.items():  # one of them contradicts a given flag
        try:
            flags = flags.completed({name: text})
        except KvshimError as error:
            dialog.say(f"The old cluster's --{name} is left out: {error}.")
    return flags


def with_old_name(flags: NodeFlags, old: OldCluster, address: Url) -> NodeFlags:
    """Add the name and the failure domain of the old member that this one replaces."""
    own = _replaced_member(old, address) or Member()
    host_name = platform.node() if flags.as_service else ""  # as install-service names new nodes
    name = host_name if flags.by_setup or own.name in ("", "default") else own.name
    texts = {"name": name, "failure-domain": own.failure_domain}
    if "initial-cluster" in flags.texts:
        return flags
    return flags.completed({name: text for name, text in texts.items() if text})


def with_old_clients(flags: NodeFlags, old: OldCluster, address: Url) -> NodeFlags:
    """Add the client settings of the old member that this one replaces."""
    if any(name in flags.texts for name in (*_CLIENTS, "advertise-client-urls")):
        return flags
    texts = _client_settings(old, address)
    if flags.by_setup and ANYWHERE in texts.get("listen-client-urls", ""):
        del texts["advertise-client-urls"]  # each start detects it
    try:
        return flags.completed(texts)
    except KvshimError:  # they contradict the given flags; the output names the old addresses
        return flags


def with_local_clients(flags: NodeFlags, port: int = 2379) -> NodeFlags:
    """Serve only this machine, and only clients with a certificate, unless the flags differ."""
    if "listen-client-urls" in flags.texts:
        return flags

    def urls(scheme: str) -> dict[str, str]:
        url = f"{scheme}://{LOOPBACK}:{port}"
        return {"listen-client-urls": url, "advertise-client-urls": url}

    if flags.config.client_tls.available:
        return flags.completed(urls("https"))
    if not flags.config.peers_by_flags:
        with suppress(KvshimError):  # --client-tls=false, a front end, or --transport=grpcio
            return flags.completed({"client-tls": "true", **urls("https")})
    return flags.completed(urls("http"))


def with_rehearsal_ports(flags: NodeFlags, port: int) -> NodeFlags:
    """Add a name and a client port, unless the flags have client addresses."""
    if "listen-client-urls" in flags.texts:
        return flags
    return with_local_clients(flags.completed({"name": "rehearsal"}), port)


def unused_ports(count: int) -> list[int]:
    """Loopback ports that nothing uses now."""
    with ExitStack() as stack:
        probes = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        return [probe.getsockname()[1] for probe in probes]


def client_urls(old: OldCluster) -> list[Url]:
    """Where clients reached the old members."""
    return _urls(url for member in old.members for url in member.client_urls)


def _client_settings(old: OldCluster, address: Url) -> dict[str, str]:
    member = _replaced_member(old, address) or next(iter(old.members), Member())
    urls = [
        url if url.is_local or can_listen_at(url.host) else replace(url, host=address.host)
        for url in _urls(member.client_urls)
    ]
    recorded = _recorded(old, address)
    texts: dict[str, str] = {name: recorded[name] for name in _CLIENTS if name in recorded}
    if not texts and _comma_separated(urls) in ("", _DEFAULT_CLIENT_URL):
        return {}
    texts.setdefault(
        "listen-client-urls", _comma_separated(u for url in urls for u in _listeners(url))
    )
    texts["advertise-client-urls"] = _comma_separated(urls)
    if any(url.tls for url in urls) and not any(name in texts for name in _CERTIFICATES):
        texts["client-tls"] = "true"  # the only certificates that are sure to exist
    return texts


def _listeners(url: Url) -> list[Url]:
    """The listen addresses for clients that use `url`, and for local clients."""
    if url.is_local:
        return [url]
    if bind_problem(url) or url.host == ANYWHERE:
        return [replace(url, host=ANYWHERE)]
    return [url, replace(url, host=LOOPBACK)]


def _replaced_member(old: OldCluster, address: Url) -> Member | None:
    """The only old member, or the one that had this address, or at least this host."""
    if len(old.members) == 1:
        return old.members[0]
    peers = [(member, url) for member in old.members for url in _urls(member.peer_urls)]
    same = [member for member, url in peers if url.address == address.address]
    return next(iter(same or [member for member, url in peers if url.host == address.host]), None)


def _recorded(old: OldCluster, address: Url) -> dict[str, str]:
    """The flags that an old member published, preferably the member that this one replaces."""
    members = (_replaced_member(old, address) or Member(), *old.members)
    return _texts(next((member.shared_flags for member in members if member.shared_flags), ()))


def _urls(texts: Iterable[str]) -> list[Url]:
    found = []
    for text in texts:
        with suppress(ValueError):  # the API accepts URLs that are invalid in flags
            found.append(parse_url(text))
    return list(dict.fromkeys(found))


def _comma_separated(urls: Iterable[Url]) -> str:
    return ",".join(dict.fromkeys(map(str, urls)))


def _texts(flags: Iterable[str]) -> dict[str, str]:
    return {name: text for name, _, text in (f.removeprefix("--").partition("=") for f in flags)}


def _arguments(texts: Mapping[str, str]) -> list[str]:
    return [f"--{name}={text}" for name, text in texts.items()]
