"""What the operator asks of `kvshim setup`."""

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from pathlib import Path

from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.config.managed_files import FETCHED_FLAGS


@dataclass(frozen=True, slots=True)
class SetupOptions:
    """The fields are the command's options. Raises `CommandUsageError` for a contradiction."""

    given: Mapping[str, str]
    """The node's flags that the operator has passed."""
    _: KW_ONLY
    member: str | None = None
    """The address from which the settings are fetched."""
    overwrite: bool = False
    new_cluster: bool = False
    moves: bool = False
    allows_outage: bool = False
    dry_run: bool = False
    no_backups: bool = False
    no_encryption: bool = False
    new_key: bool = False
    credentials_file: Path | None = None

    def __post_init__(self) -> None:
        if self.member and self.chooses:
            raise CommandUsageError(
                "--from takes that member's settings, so pass no others with it"
            )
        if self.no_backups and self.given.get("backup-to"):
            raise CommandUsageError("--no-backups and --backup-to cannot be used together")
        if self.overwrite and not self.member:
            raise CommandUsageError("--overwrite needs --from")

    @property
    def chooses(self) -> bool:
        """Does it choose anything that members fetch from each other?"""
        switches = self.no_backups or self.no_encryption or self.new_key or self.new_cluster
        return bool(switches or self.credentials_file or self.given.keys() & FETCHED_FLAGS)

    @property
    def command(self) -> str:
        """Repeats this one after an interruption. It asks again before a move or an outage."""
        switches = {
            "--overwrite": self.overwrite,
            "--no-backups": self.no_backups,
            "--no-encryption": self.no_encryption,
            "--new-key": self.new_key,
        }
        file = self.credentials_file and self.credentials_file.absolute()
        values = {"from": self.member, "credentials-file": file}
        flags = {**{name: value for name, value in values.items() if value}, **self.given}
        words = [*filter(switches.get, switches), *(f"--{n}={text}" for n, text in flags.items())]
        return shell("kvshim", "setup", *words)
