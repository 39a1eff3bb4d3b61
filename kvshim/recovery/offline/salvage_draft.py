"""Holds a salvaged store and the list of its losses until the operator has answered.

The calling thread owns everything, and no other process uses the draft's folder.
"""

import secrets
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from kvshim.auth.passwords import hash_password
from kvshim.base.errors import StorageError, os_errors_as
from kvshim.base.files import create_private, sync
from kvshim.base.progress import Progress
from kvshim.base.text import printable, shell
from kvshim.base.types import KeyRange
from kvshim.store.backend.files import remove_database
from kvshim.store.salvage.inputs import Hooks, SalvageSource
from kvshim.store.salvage.report import Grade, Loss, LossKind, Report

LOST_NAME: Final = "lost.txt"

_BCRYPT_COST: Final = 10
_LIST_BYTES_MAX: Final = 1 << 20
"""A longer list of losses waits on the disk."""


@dataclass(frozen=True, slots=True)
class SalvageDraft:
    """Names a closed store that passes the check."""

    path: Path
    report: Report
    root_password: str
    """This is empty unless the user root was lost."""
    _losses: IO[bytes]

    def losses(self) -> Iterator[str]:
        """Yield a line for every loss."""
        self._losses.seek(0)
        return (line.decode().removesuffix("\n") for line in self._losses)

    def save_losses(self, folder: Path) -> None:
        """Write them to `LOST_NAME`, durably. Raises `OSError`."""
        self._losses.seek(0)
        with create_private(folder / LOST_NAME) as file:
            file.writelines(self._losses)
        sync(folder / LOST_NAME)
        sync(folder)


@contextmanager
def salvage_draft(
    source: SalvageSource, folder: Path, progress: Progress
) -> Iterator[SalvageDraft]:
    """Salvage despite any loss. The draft is removed unless renamed. Raises `StorageError`."""
    from kvshim.store.salvage.rebuild import salvage

    password = secrets.token_hex(16)
    root_hash = hash_password(password.encode(), _BCRYPT_COST)
    with tempfile.SpooledTemporaryFile(_LIST_BYTES_MAX, dir=str(folder)) as losses:

        def on_loss(loss: Loss) -> None:
            losses.write(f"{loss_line(loss)}\n".encode())

        with progress("Rebuilding") as advance, os_errors_as(StorageError, f"cannot use {folder}"):
            hooks = Hooks(on_progress=advance, on_loss=on_loss)
            made = salvage(source, folder, at_least=Grade.LOSSY, root_hash=root_hash, hooks=hooks)
        try:
            password = password if made.report.needs_root else ""
            yield SalvageDraft(made.path, made.report, password, losses)
        finally:
            with suppress(OSError):  # the next start tries again
                remove_database(made.path)


def loss_line(loss: Loss) -> str:
    """Describe a loss in one line, whose keys are whole, and quoted for a shell."""
    if loss.keys is None:
        return f"{loss.kind.value}: {printable(loss.text)}"
    state = "lost" if loss.kind is LossKind.KEY else "uncertain"
    return f"{state} {_named(loss.keys)} ({printable(loss.text)})"


def _named(keys: KeyRange) -> str:
    if keys.is_single:
        return f"key {_quoted(keys.start)}"
    if not keys.start and keys.end is None:
        return "keys anywhere in the store"
    start = f"from {_quoted(keys.start)}"
    if keys.start.endswith(b"\0"):
        start = f"after {_quoted(keys.start[:-1])}"
    end = "to the last key" if keys.end is None else f"and before {_quoted(keys.end)}"
    return f"keys {start} {end}"


def _quoted(key: bytes) -> str:
    return shell(key.decode(errors="surrogateescape"))
