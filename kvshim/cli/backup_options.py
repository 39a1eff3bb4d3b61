"""The options of commands that may read backups. It loads none of the code that reads them."""

import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from kvshim.backup.layout.names import PIN_NAME
from kvshim.base.errors import CommandUsageError
from kvshim.cli.admin_options import FilePath
from kvshim.config.normalize import normalize_variable
from kvshim.machine.backups.store_credentials import (
    credentials_among,
    lend,
    with_service_credentials,
)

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
