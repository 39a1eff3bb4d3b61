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
    redacted_url,
)
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.names import PIN_NAME
from kvshim.base.errors import CommandUsageError, KvshimError
from kvshim.cli.admin_options import FilePath
from kvshim.cli.output import say
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.operator.admin_socket import AdminError, NoAnswer
from kvshim.config.normalize import normalize_variable
from kvshim.config.service_variables import is_service_data_dir, service_setting
from kvshim.machine.backups.backup_access import (
    service_key_files,
)
from kvshim.machine.backups.slow_destination import require_response
from kvshim.machine.backups.store_credentials import (
    credentials_among,
    lend,
    with_service_credentials,
)
from kvshim.machine.facts.local_node import node_at
from kvshim.store.backend.member_file import read_member
from raft.paths import exists

_KEY_VARIABLE: Final = "KVSHIM_BACKUP_KEY_FILE"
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
            require_response(TERMINAL, url)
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
        require_response(TERMINAL, node.url)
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


def refuse_backup_file(path: Path) -> None:
    """Raise `CommandUsageError` for a full backup's file, which is useless alone."""
    if path.name.endswith((".db.zst", ".db.zst.age")):
        raise CommandUsageError(
            f"{path} is a single file of a backup: pass the whole backup destination, as in"
            " --backup-to"
        )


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


def use_service_credentials(data_dir: Path | None = None) -> None:
    """Reach object stores with the shell's credentials, or else with those of the service."""
    lend(with_service_credentials(credentials_among(os.environ), data_dir))
