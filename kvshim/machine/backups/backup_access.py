"""Opens backups and their keys for a command, and says what is wrong with an address."""

import os
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import (
    Destination,
    DestinationError,
    redacted_url,
)
from kvshim.backup.destination.folder_owner import ID_NAME, as_owner, owner_instead_of_root
from kvshim.backup.destination.opening import open_destination, open_to_read
from kvshim.backup.layout.catalog import clusters
from kvshim.backup.layout.encryption import Keyring, keys_in
from kvshim.backup.layout.names import cluster_named
from kvshim.base.errors import CommandUsageError
from kvshim.base.text import shell
from kvshim.config.backup_url import BackupUrl, check_backup_url
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts.permissions import refuse_unreadable
from raft.paths import exists, is_dir

_INSIDE: Final = re.compile(r"(.+)/[0-9a-f]{16}(/[0-9]{6}-[0-9T.]+Z(/.*)?)?/?")

_SUBFOLDERS_MAX: Final = 20


def read_keys(dialog: Dialog, key_files: Sequence[Path]) -> Keyring:
    """The keys in the files, with a warning if one is ambiguous. Raises `KeyFileError`."""
    keys = keys_in(key_files)
    for warning in keys.warnings:
        dialog.say(f"Warning: {warning}.", kind=Said.ASIDE)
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
