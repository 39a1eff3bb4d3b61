"""Options and helpers of commands that read backups: the destination and the key."""

import os
import re
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

import click

from kvshim.admin.calls import BACKUP_SETTINGS, Empty
from kvshim.advice.detection import pod_backups
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.destinations import (
    Destination,
    DestinationError,
    redacted_url,
)
from kvshim.backup.destination.folder_owner import ID_NAME, as_owner, owner_instead_of_root
from kvshim.backup.destination.opening import open_destination, open_to_read
from kvshim.backup.layout.catalog import clusters
from kvshim.backup.layout.encryption import Keyring, keys_in
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.names import PIN_NAME, cluster_named
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.base.text import shell
from kvshim.cli.admin_options import FilePath
from kvshim.cli.output import say
from kvshim.cli.slow_destination import require_response
from kvshim.cluster.operator.admin_socket import AdminError, NoAnswer
from kvshim.config.backup_url import BackupUrl, check_backup_url
from kvshim.config.managed_files import CONNECTION_VARIABLE
from kvshim.config.normalize import normalize_variable
from kvshim.config.service_variables import is_service_data_dir, service_setting, service_variables
from kvshim.machine.facts.local_node import node_at
from kvshim.machine.facts.permissions import refuse_unreadable
from kvshim.store.backend.member_file import read_member
from raft.paths import exists, is_dir

_KEY_VARIABLE: Final = "KVSHIM_BACKUP_KEY_FILE"
_CLOUD_PREFIXES: Final = ("AWS_", "AZURE_", "GOOGLE_")
_INSIDE: Final = re.compile(r"(.+)/[0-9a-f]{16}(/[0-9]{6}-[0-9T.]+Z(/.*)?)?/?")
_SUBFOLDERS_MAX: Final = 20
_CLUSTER: Final = re.compile(r"[0-9a-f]{1,16}(-[0-9a-f]{8})?")


class _KeyFilePath(FilePath):
    def split_envvar_value(self, rv: str) -> Sequence[str]:
        """Read the variable as the node does: one path, even if it contains a separator."""
        return [path] if (path := normalize_variable(rv)) else []


key_file_option = click.option(
    "--key-file",
    "key_files",
    envvar=_KEY_VARIABLE,
    type=_KeyFilePath(),
    multiple=True,
    help="Key of encrypted backups, as given in --backup-key-file. Repeat it for older keys.",
)

cluster_option = click.option(
    "--cluster",
    metavar="ID",
    default="",
    callback=lambda _context, _option, text: _parse_cluster(text),
    help="Cluster ID from `kvshim backup list`, if the destination holds several clusters.",
)


@dataclass(frozen=True, slots=True)
class BackupSource:
    """The destination that a command reads: the given one, or that of the local node."""

    url: str
    key_files: Sequence[Path]
    cluster_id: int | None = None
    """The id of the local node's cluster; None if it is unknown or a URL was given."""
    founding: int = 0

    @classmethod
    def of(cls, url: str | None, key_files: Sequence[Path], data_dir: Callable[[], Path]) -> Self:
        """Raises `KvshimError` if there is neither a URL nor a node with --backup-to, or if
        the folder hangs."""
        if url is not None:
            require_response(url)
            use_service_credentials()
            return cls(url, key_files or service_key_files())
        directory = data_dir()
        try:
            node = node_at(directory).call(BACKUP_SETTINGS, Empty())
        except AdminError as error:  # a pod that waits for a cluster refuses the call
            if of_pod := pod_backups(directory):
                return cls.of(of_pod, key_files, data_dir)
            if not isinstance(error, NoAnswer):
                raise
            raise NoAnswer(
                f"{error}; without a running node, pass the backup destination (the value of"
                " --backup-to) as an argument"
            ) from None
        require_response(node.url)
        use_service_credentials(directory)
        return cls(
            node.url, _with_own_key(key_files, node.key_file), node.cluster_id, node.founding
        )

    @classmethod
    def to_read(
        cls, url: str | None, key_files: Sequence[Path], data_dir: Callable[[], Path]
    ) -> Self:
        """Like `of`, but also for a waiting node or a stopped service, without naming a cluster."""
        if url is not None:
            return cls.of(url, key_files, data_dir)
        directory = data_dir()
        try:
            return cls.of(None, key_files, lambda: directory)
        except AdminError as error:
            if of_wait := _destination_of_wait(directory):
                keys = _with_own_key(key_files, NodeSetup.recorded(directory).backup_key_file)
                return cls.of(of_wait, keys, data_dir)
            is_stopped = isinstance(error, NoAnswer) and is_service_data_dir(directory)
            if not (is_stopped and (url := service_setting("backup-to"))):
                raise
        say(
            "The service does not respond, so this uses the destination in its settings:"
            f" {redacted_url(url)}",
            file=sys.stderr,
        )
        keys = _with_own_key(key_files, service_setting("backup-key-file"))
        return cls.of(url, keys, data_dir)

    def own(self, found: Sequence[History]) -> list[History]:
        """The local node's history; all of them if a URL was given."""
        if self.cluster_id is None:
            return list(found)
        own = [
            each
            for each in found
            if each.cluster_id == self.cluster_id
            and (each.id is None or each.id.founding == self.founding)
        ]
        return sorted(own, key=lambda each: (each.id is not None, each.timelines[-1].name))[-1:]


def _destination_of_wait(data_dir: Path) -> str:
    """Empty unless the node waits because its data is outdated, and has backups."""
    with suppress(KvshimError):  # the caller has an error to report
        if (note := read_member(data_dir)) is not None and note.wait.kind:
            return note.wait.backup_to or NodeSetup.recorded(data_dir).backup_to
    return ""


def _with_own_key(key_files: Sequence[Path], of_node: str) -> list[Path]:
    own_key = [Path(of_node)] if of_node else []
    return [*key_files, *(file for file in own_key if not key_files or exists(file))]


def read_keys(key_files: Sequence[Path]) -> Keyring:
    """The keys in the files, with a warning if one is ambiguous. Raises `KeyFileError`."""
    keys = keys_in(key_files)
    for warning in keys.warnings:
        say(f"Warning: {warning}.", file=sys.stderr)
    return keys


def holds_backups(folder: Path) -> bool:
    """Was the folder ever used for backups? Raises `KvshimError` if this user may not read it."""
    if not owner_instead_of_root(folder):
        refuse_unreadable(folder)
    with as_owner(folder):
        if exists(folder / ID_NAME):
            return True
        names = os.listdir(folder) if is_dir(folder) else []
    return any(cluster_named(name) is not None for name in names)


def refuse_backup_file(path: Path) -> None:
    """Raise `CommandUsageError` for a full backup's file, which is useless alone."""
    if path.name.endswith((".db.zst", ".db.zst.age")):
        raise CommandUsageError(
            f"{path} is a single file of a backup: pass the whole backup destination, as in"
            " --backup-to"
        )


async def open_backups(url: str) -> Destination:
    """Open a backup destination for reading, and never create one. Raises `KvshimError`."""
    folder = BackupUrl(url).folder
    if folder is None:
        try:
            check_backup_url(url)
        except ValueError as reason:
            raise CommandUsageError(f"{redacted_url(url)} cannot be used: {reason}") from None
    elif not holds_backups(folder):
        found = "contains no kvshim backups" if exists(folder) else "does not exist"
        raise DestinationError(f"{folder} {found}{await nearby_backups(str(folder.absolute()))}")
    return await open_destination(url)


def destination_above(url: str) -> str:
    """The destination, if `url` is named like a part of a cluster's backups; else empty."""
    found = _INSIDE.fullmatch(url)
    return found[1] if found else ""


async def nearby_backups(url: str) -> str:
    """A clause that names the backups above `url` or one folder below it; empty without any."""
    above, found = destination_above(url), []
    with suppress(DestinationError):
        if above and await clusters(await open_to_read(above)):
            found.append(above)
        destination = await open_to_read(url)
        for name in (await destination.folders())[:_SUBFOLDERS_MAX]:
            with suppress(DestinationError):  # such as lost+found
                if any(cluster_named(each[:-1]) for each in await destination.folders(name)):
                    found.append(f"{url.rstrip('/')}/{name[:-1]}")
    return f": did you mean {' or '.join(map(shell, found))}?" if found else ""


def service_key_files() -> list[Path]:
    """The service's key file, if this user may read it."""
    file = service_setting("backup-key-file")
    return [Path(file)] if file and os.access(file, os.R_OK) else []


def use_service_credentials(data_dir: Path | None = None) -> None:
    """Take the service's settings for each object store for which the shell has none.

    They are taken as a set, so its credentials go only to its endpoint. Its proxy and CAs are
    defaults, unless the shell has its own object store. `data_dir` may be that of another node,
    which has other settings.
    """
    if data_dir is not None and not is_service_data_dir(data_dir):
        return
    saved = service_variables()
    if not any(name.startswith(_CLOUD_PREFIXES) for name in os.environ):
        for name in filter(CONNECTION_VARIABLE.fullmatch, saved):
            os.environ.setdefault(name, saved[name])
    for prefix in _CLOUD_PREFIXES:
        if not any(name.startswith(prefix) for name in os.environ):
            os.environ.update({name: saved[name] for name in saved if name.startswith(prefix)})


def check_pin(name: str | None) -> str:
    """The name of a pin, or an empty one for None. Raises `CommandUsageError`."""
    if name is not None and not PIN_NAME.fullmatch(name):
        raise CommandUsageError(
            f"invalid pin name {name!r}: use up to 63 letters, digits, dots, dashes and"
            " underscores, such as before-1.34"
        )
    return name or ""


def _parse_cluster(text: str) -> str:
    label = text.strip().lower().removeprefix("0x")
    if text and not _CLUSTER.fullmatch(label):
        raise CommandUsageError(f"{text!r} is not a cluster id: kvshim backup list shows them")
    return label
