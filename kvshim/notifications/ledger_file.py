"""Keeps the ledger across restarts, in `<data-dir>/notified.json`. Event loop.

A node may refuse to start because that directory is full, read-only or not mounted. The file is
then kept in memory until the next boot: unlike /tmp, /dev/shm outlives a restart of the service or
of a pod's container. An unreadable file counts as empty, which repeats a message at worst.
"""

import hashlib
import json
import os
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.base.blocking_calls import BlockingCalls, CallTimeout
from kvshim.base.files import write_atomically
from kvshim.base.json_values import from_json, to_json
from kvshim.notifications.ledger import Ledger, merged
from raft.paths import exists

LEDGER_NAME: Final = "notified.json"

_LOAD_SECONDS_MAX: Final = 4.0
_SAVE_SECONDS_MAX: Final = 15.0


@dataclass(frozen=True, slots=True)
class _Saved:
    entries: Ledger


async def load_ledger(data_dir: Path) -> Ledger:
    """The entries of both places."""
    with suppress(CallTimeout, OSError):
        return await _calls(data_dir).run(partial(_load, data_dir), _LOAD_SECONDS_MAX)
    return {}


async def save_ledger(data_dir: Path, ledger: Ledger) -> bool:
    """Returns False if neither place can be written."""
    with suppress(CallTimeout, OSError):
        return await _calls(data_dir).run(partial(_save, data_dir, ledger), _SAVE_SECONDS_MAX)
    return False


def _calls(data_dir: Path) -> BlockingCalls:
    """XDG_RUNTIME_DIR may be any mount."""
    return BlockingCalls("notify file", Path(os.environ.get("XDG_RUNTIME_DIR") or data_dir))


def _load(data_dir: Path) -> Ledger:
    ledger: Ledger = {}
    for path in (data_dir / LEDGER_NAME, _in_memory(data_dir)):
        with suppress(OSError, ValueError):
            if path.parent == data_dir or path.lstat().st_uid == os.geteuid():
                ledger = merged(ledger, from_json(_Saved, json.loads(path.read_bytes())).entries)
    return ledger


def _save(data_dir: Path, ledger: Ledger) -> bool:
    data = json.dumps(to_json(_Saved(ledger))).encode()
    with suppress(OSError):
        if _may_write(data_dir):
            write_atomically(data_dir / LEDGER_NAME, data)
            _in_memory(data_dir).unlink(missing_ok=True)
            return True
    with suppress(OSError):
        write_atomically(_in_memory(data_dir), data)
        return True
    return False


def _may_write(data_dir: Path) -> bool:
    """An empty directory must stay empty, and the service's user could not read root's file."""
    is_other_users = os.geteuid() == 0 and data_dir.stat().st_uid != 0
    return not is_other_users and any(
        exists(data_dir / name) for name in ("raft.db", "member.json")
    )


def _in_memory(data_dir: Path) -> Path:
    digest = hashlib.sha256(os.fsencode(data_dir.absolute())).hexdigest()[:16]
    folder = os.environ.get("XDG_RUNTIME_DIR", "")
    name = f"kvshim-{os.geteuid()}-{digest}-{LEDGER_NAME}"
    return Path(folder if os.access(folder, os.W_OK) else "/dev/shm", name)
