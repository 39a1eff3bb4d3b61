"""The record of this node's last backup, which `kvshim status` reads. Any thread.

    <data-dir>/last-backup.json

Each command that makes a backup writes the record once the backup is complete and durable.
"""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from kvshim.base.files import write_text_durably
from kvshim.store.backend.own_files import BACKUP_COPY, is_emptied, remove_own

RECORD_NAME: Final = "last-backup.json"

COPY_NAME: Final = "backup-copy.tmp"
"""The store's copy while a backup is being made. Files that belong to it have longer names."""

OLD_COPY_NAME: Final = "backup-copy.old.tmp"
"""A full backup that 0.2.0 wrote, while it is being identified."""


@dataclass(frozen=True, slots=True)
class BackupRecord:
    """`taken_at` is in Unix seconds, `kind` the backup command, `path` the destination."""

    taken_at: float
    kind: str
    path: str
    revision: int
    may_lack_writes: bool = False
    """A snapshot for which no quorum confirmed that the member was up to date."""


def record_backup(data_dir: Path, record: BackupRecord) -> None:
    """Replace the record in one step. Raises `StorageError`."""
    if not is_emptied(data_dir):
        write_text_durably(data_dir / RECORD_NAME, json.dumps(asdict(record)) + "\n")


def last_backup(data_dir: Path) -> BackupRecord | None:
    """The record; None without one, or when it cannot be read, since it only informs people."""
    try:
        kept = json.loads((data_dir / RECORD_NAME).read_bytes())
        return BackupRecord(
            taken_at=float(kept["taken_at"]),
            kind=str(kept["kind"]),
            path=str(kept["path"]),
            revision=int(kept["revision"]),
            may_lack_writes=bool(kept.get("may_lack_writes")),
        )
    except OSError, ValueError, KeyError, TypeError:
        return None


def remove_copies(data_dir: Path) -> None:
    """Remove what an interrupted backup has left. Raises `OSError`."""
    remove_own(data_dir, BACKUP_COPY)
