"""Finds what keeps a process from files that may be intact, so that no loss is advised for them."""

import errno
import os
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from kvshim.advice.findings import with_procedure
from kvshim.base.advice import Step
from kvshim.base.errors import StartupError
from kvshim.base.text import shell
from kvshim.pki.certificates import PkiError
from kvshim.pki.files import Pki
from kvshim.store.backend.datadir import InUse
from kvshim.store.backend.disk_reserve import is_read_only
from kvshim.store.backend.own_files import LOCK_NAME, LOG, OF_A_MEMBER, STORE, own_files

_PROBE_BYTES: Final = 256 << 10
"""This exceeds the indexes of both WALs, which even a reader must write."""


@contextmanager
def access_advice(directory: Path) -> Iterator[None]:
    """Add steps to a refusal that has none, if permissions or space are lacking."""
    try:
        yield
    except (StartupError, PkiError) as refusal:
        if not with_procedure(refusal).steps and not isinstance(refusal, InUse):
            refusal.with_advice(_steps(directory, refusal.finding))
        raise
    except PermissionError as error:
        if steps := _steps(directory, str(error)):
            raise StartupError(str(error)).with_advice(steps) from error
        raise


def _steps(directory: Path, finding: str) -> list[Step]:
    denied: list[str] = []
    with suppress(OSError):
        denied = _denied(directory, finding)
    if denied:
        chown, chmod = shell("chown", str(os.geteuid()), *denied), shell("chmod", "u+rw", *denied)
        text = "fix 'permission denied' as root, and try again"
        return [Step(text, f"{chown} && {chmod}")]
    if _is_full(directory):
        text = (
            f"the disk of {directory} has no free space or inodes: delete files outside that"
            " directory, and try again"
        )
        return [Step(text)]
    return []


def _denied(directory: Path, finding: str) -> list[str]:
    needed = dict.fromkeys(own_files(directory, *OF_A_MEMBER), os.R_OK)
    written = own_files(directory, LOG, STORE, re.compile(LOCK_NAME))
    needed |= dict.fromkeys(written, os.R_OK | os.W_OK)
    # An unreadable folder is not known to be kvshim's, unless the start has needed it.
    if str((pki := Pki.of(directory)).folder) in finding:
        files = (pki.folder, pki.node_file, pki.ca_file, pki.ca_key_file, pki.client_ca_file)
        needed |= dict.fromkeys(filter(os.path.lexists, files), os.R_OK)
    denied = (
        file for file, mode in needed.items() if not os.access(file, mode, effective_ids=True)
    )
    return sorted(str(file.absolute()) for file in denied if not is_read_only(file))


def _is_full(directory: Path) -> bool:
    """SQLite may say "disk I/O error". Only a write shows quotas, and the space kept for root."""
    if sys.platform == "linux":
        try:
            with os.fdopen(os.open(directory, os.O_TMPFILE | os.O_WRONLY, 0o600), "wb") as probe:
                probe.write(os.urandom(_PROBE_BYTES))  # zeros could be compressed away
        except OSError as error:
            return error.errno in (errno.ENOSPC, errno.EDQUOT)
    return False
