"""The settings that advice needs for complete commands. Any thread.

A node records them in `member.json`, where `kvshim recover` finds them. They hold no secrets.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Self

from kvshim.base.errors import StartupError
from kvshim.base.launch import in_service
from kvshim.config.model import Config
from kvshim.pki.files import Pki
from kvshim.store.backend.last_backup import last_backup
from kvshim.store.backend.member_file import change_member, read_member


@dataclass(frozen=True, slots=True)
class NodeSetup:
    """How a node was started. Paths are absolute, and an empty value is not set."""

    backup_to: str = ""
    backup_key_file: str = ""
    peer_cert_file: str = ""
    peer_key_file: str = ""
    peer_ca_file: str = ""
    service_dir: str = ""
    """The data directory, if the service runs the node. A copy elsewhere is not the service's."""
    auto_dir: str = ""
    """The data directory, if --initial-cluster-state is auto or auto-join."""

    @classmethod
    def of(cls, config: Config) -> Self:
        """The setup of this process."""
        backup, tls = config.backup, config.peer_tls
        return cls(
            backup.url if backup else "",
            _absolute(backup.key_file if backup else None),
            _absolute(tls.client_cert_file or tls.cert_file),
            _absolute(tls.client_key_file or tls.key_file),
            _absolute(tls.trusted_ca_file),
            str(config.data_dir.resolve()) if in_service() else "",
            str(config.data_dir.resolve()) if config.initial_cluster_state.is_auto else "",
        )

    @classmethod
    def recorded(cls, data_dir: Path) -> Self:
        """The setup of the last run. 0.3.0 recorded only where it sent a full backup."""
        found = cls()
        with suppress(StartupError):
            if (note := read_member(data_dir)) is not None:
                found = cls(**{name: note.setup.get(name, "") for name in asdict(found)})
        if not found.backup_to and (last := last_backup(data_dir)) and last.kind == "backup-to":
            return replace(found, backup_to=last.path)
        return found

    def record(self, data_dir: Path) -> None:
        """Raises `StartupError`, `StorageError`."""
        values = {name: value for name, value in asdict(self).items() if value}
        change_member(data_dir, lambda note: replace(note, setup=values))

    def restore_options(self, data_dir: Path, peer_urls: Sequence[str]) -> list[str]:
        """The options of `kvshim restore` that keep the node's backups, key and peer address."""
        options = ["--from", self.backup_to]
        if self.backup_key_file:
            options += ["--key-file", self.backup_key_file]
        if peer_urls and peer_urls[0].startswith("https://") and Pki.of(data_dir).exists():
            options += ["--address", peer_urls[0].removeprefix("https://")]
        return options


def _absolute(path: Path | None) -> str:
    return "" if path is None else str(path.absolute())
