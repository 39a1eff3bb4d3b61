"""The record of a member's automatic repairs, their limit, and the damaged files. Any thread.

    <data-dir>/repairs.json      the latest repairs
    <data-dir>/damaged/<part>/   the files that the last repair of that part replaced

A repair checks the limit, and then calls `begin_repair`, `keep_damaged` and `end_repair`. One
that is interrupted repeats these calls, and counts once. Safety never depends on the record, so an
unreadable one is empty.
"""

import json
import os
import re
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from typing import Final

from kvshim.base.errors import StorageError
from kvshim.base.files import write_text_durably
from kvshim.base.json_values import from_json, to_json
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.own_files import DAMAGED_FOLDER, remove_own
from raft.paths import exists

RECORD_NAME: Final = "repairs.json"

REPAIRS_MAX: Final = 3
REPAIR_DAYS: Final = 7
"""A part that is damaged more often than this is on a failing disk."""

RECORDS_MAX: Final = 20

REBUILT: Final = "rebuilt the store from its own readable rows, and lost no key"
NOT_KEPT: Final = "; the old store could not be kept"
"""Parts of a record's action."""

_LOCK: Final = threading.Lock()


class Part(Enum):
    """What a repair replaces."""

    STORE = "store"
    LOG = "log"
    NOTES = "notes"
    CERTIFICATE = "certificate"


@dataclass(frozen=True, slots=True)
class RepairRecord:
    """One repair. Its texts are sent in notifications, so they hold no stored value."""

    part: Part
    began_at: float
    """In Unix seconds. With `part`, it identifies the repair."""
    finding: str
    """What was wrong."""
    action: str = ""
    """What kvshim did, such as "copied the store of two"; empty until the repair has ended."""


def recorded_repairs(data_dir: Path) -> list[RepairRecord]:
    """The latest repairs, the oldest first."""
    try:
        values = json.loads((data_dir / RECORD_NAME).read_bytes())
        return [from_json(RepairRecord, value) for value in values]
    except OSError, ValueError, TypeError:
        return []


def last_repair_time(data_dir: Path) -> float:
    """When a repair last began or ended, in Unix seconds; 0 if none is recorded."""
    try:
        return (data_dir / RECORD_NAME).stat().st_mtime
    except OSError:
        return 0.0


def update_repair_time(data_dir: Path) -> None:
    """Set `last_repair_time`, if possible. An operator's repair has no record, and no limit."""
    with _LOCK, suppress(OSError, StorageError):
        if exists(data_dir / RECORD_NAME):
            os.utime(data_dir / RECORD_NAME)
        else:
            _write(data_dir, [])


def has_unfinished_repair(data_dir: Path, part: Part) -> bool:
    return any(_is_unfinished(record, part) for record in recorded_repairs(data_dir))


def has_reached_limit(data_dir: Path, part: Part) -> bool:
    """True if `part` has had `REPAIRS_MAX` repairs in the last `REPAIR_DAYS` days."""
    now = time.time()
    ended = [
        record for record in recorded_repairs(data_dir) if record.part is part and record.action
    ]
    recent = [record for record in ended if abs(now - record.began_at) < REPAIR_DAYS * 86400]
    return len(recent) >= REPAIRS_MAX


def begin_repair(data_dir: Path, part: Part, finding: str) -> None:
    """Record a new repair, unless one of `part` is unfinished. Raises `StorageError`."""
    with _LOCK:
        records = recorded_repairs(data_dir)
        if not any(_is_unfinished(record, part) for record in records):
            with suppress(OSError):
                remove_own(data_dir, re.compile(f"{DAMAGED_FOLDER}/{part.value}"))
            _write(data_dir, [*records, RepairRecord(part, time.time(), finding)])


def end_repair(data_dir: Path, part: Part, action: str) -> None:
    """Complete the record of the unfinished repair, if there is one. Raises `StorageError`."""
    with _LOCK:
        old = recorded_repairs(data_dir)
        new = [
            replace(record, action=action) if _is_unfinished(record, part) else record
            for record in old
        ]
        if new != old:
            _write(data_dir, new)


def keep_damaged(data_dir: Path, part: Part, files: Iterable[Path]) -> Path | None:
    """Keep those of `files` that exist, with their WALs, and return their folder.

    Returns None if there are none, if they cannot be read or linked, or if the disk needs the
    space. The originals stay. A log must be closed, and a store must not be overwritten.
    """
    folder = data_dir / DAMAGED_FOLDER / part.value
    try:
        from kvshim.store.backend import kept_files

        new = kept_files.missing_in(folder, files)
        require_space(data_dir, 3 * sum(file.stat().st_size for file in new))
        if not new and not exists(folder):
            return None
        kept_files.make_folders(folder.parent, folder)
        way = kept_files.link if part is Part.STORE else kept_files.copy_atomically
        kept_files.duplicate(new, folder, way)
    except OSError, StorageError:
        return None
    return folder


def has_kept(data_dir: Path, part: Part) -> bool:
    """Are the files that the last repair of `part` replaced still there?"""
    return any((data_dir / DAMAGED_FOLDER / part.value).glob("*"))


def _is_unfinished(record: RepairRecord, part: Part) -> bool:
    return record.part is part and not record.action


def _write(data_dir: Path, records: Sequence[RepairRecord]) -> None:
    values = [to_json(record) for record in records[-RECORDS_MAX:]]
    write_text_durably(data_dir / RECORD_NAME, json.dumps(values) + "\n")
