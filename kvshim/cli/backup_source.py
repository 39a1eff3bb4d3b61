"""Finds the destination and the key of the backups that a command reads."""

import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from kvshim.admin.calls import BACKUP_SETTINGS, Empty
from kvshim.advice.detection import pod_backups
from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.destinations import (
    redacted_url,
)
from kvshim.backup.layout.histories import History
from kvshim.base.errors import KvshimError
from kvshim.cli.backup_options import use_service_credentials
from kvshim.cli.output import say
from kvshim.cli.terminal import TERMINAL
from kvshim.cluster.operator.admin_socket import AdminError, NoAnswer
from kvshim.config.service_variables import is_service_data_dir, service_setting
from kvshim.machine.backups.slow_destination import require_response
from kvshim.machine.backups.store_credentials import service_key_files
from kvshim.machine.facts.local_node import node_at
from kvshim.store.backend.member_file import read_member
from raft.paths import exists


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
