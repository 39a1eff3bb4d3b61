"""`estimate_losses` says what a salvage would lose, and `salvage` builds the new store.

Neither changes the old files. Both block, so any thread but the event loop may call them, one at a
time for a folder. They raise only `SalvageError`, and then leave no file behind.
"""

import errno
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.store.apply.members import membership_of
from kvshim.store.backend.copying import check_copy
from kvshim.store.backend.disk_reserve import RESERVE_BYTES, disk_usage
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.raw_pages import opened_pages
from kvshim.store.backend.salvage_statements import is_full, open_scratch
from kvshim.store.mvcc.store import read_store_state
from kvshim.store.salvage.draft import write_draft
from kvshim.store.salvage.findings import SalvageFindings
from kvshim.store.salvage.inputs import Hooks, SalvageSource
from kvshim.store.salvage.old_store import OldStore
from kvshim.store.salvage.progress import SalvageProgress
from kvshim.store.salvage.report import (
    BelowGrade,
    Grade,
    NoRoom,
    Report,
    SalvageError,
    Unsalvageable,
)
from raft.core.types import Compacted
from raft.interface import Index, LogError, SnapshotMeta, Term
from raft.storage.database import has_content

DRAFT_NAME: Final = "kv-rebuild.tmp"
_SCRATCH_NAME: Final = f"{DRAFT_NAME}.packed"
"""Both match `own_files.REBUILD_DRAFT`, so 0.5.0 knows what a power cut leaves."""

_NO_HOOKS: Final = Hooks()


@dataclass(frozen=True, slots=True)
class Salvaged:
    """A new store that has passed the whole check. It is closed, synced, and has no WAL."""

    path: Path
    snapshot: SnapshotMeta
    report: Report


def estimate_losses(source: SalvageSource, folder: Path, hooks: Hooks = _NO_HOOKS) -> Report:
    """The price before the rest of the log is applied. Needs no space for a second store."""
    with _examined(source, folder, SalvageProgress(hooks, phases=1)) as found:
        for loss in found.price.losses():
            hooks.on_loss(loss)
        return found.report()


def salvage(
    source: SalvageSource,
    folder: Path,
    *,
    at_least: Grade,
    root_hash: bytes = b"",
    hooks: Hooks = _NO_HOOKS,
) -> Salvaged:
    """Build a new store in `folder`. `root_hash` becomes the password of a lost user root.

    Installing it, raising its revision and clearing its alarms are left to the caller.
    """
    path, progress = folder / DRAFT_NAME, SalvageProgress(hooks, phases=3)
    _remove(path)
    with _examined(source, folder, progress) as found, ExitStack() as on_error:
        report = found.report()
        if found.best_grade(report) < at_least:
            raise BelowGrade(report)
        if report.needs_root and not root_hash:
            raise SalvageError("the user root is lost, and needs a new password")
        if (missing_bytes := report.bytes_needed - disk_usage(folder).free) > 0:
            raise NoRoom(missing_bytes)
        on_error.callback(_remove, path)
        report = write_draft(path, found, root_hash, progress)
        if report.grade < at_least:
            raise BelowGrade(report)
        index, term, membership = check_copy(
            path, source.options, lambda session: read_store_state(session, membership_of)
        )
        for loss in found.price.losses():
            hooks.on_loss(loss)
        on_error.pop_all()
    return Salvaged(path, SnapshotMeta(Index(index), Term(term), membership), report)


@contextmanager
def _examined(
    source: SalvageSource, folder: Path, progress: SalvageProgress
) -> Iterator[SalvageFindings]:
    with _errors(source, folder), ExitStack() as stack:
        if not has_content(source.path):
            raise Unsalvageable(f"{source.path} is missing or empty")
        old = OldStore(source, stack.enter_context(opened_pages(source.path, source.options)))
        _remove(path := folder / _SCRATCH_NAME)
        stack.callback(_remove, path)
        # A running node's log needs the other half.
        scratch = stack.enter_context(closing(open_scratch(path, disk_usage(folder).free // 2)))
        yield SalvageFindings(old, scratch, progress)


@contextmanager
def _errors(source: SalvageSource, folder: Path) -> Iterator[None]:
    try:
        yield
    except SalvageError:
        raise
    except Compacted as error:
        raise Unsalvageable(f"the log does not continue {source.path}: {error}") from error
    except (KvshimError, LogError, OSError) as error:
        if is_full(error) or (isinstance(error, OSError) and error.errno == errno.ENOSPC):
            lacking = source.path.stat().st_size - disk_usage(folder).free
            raise NoRoom(max(lacking, 0) + RESERVE_BYTES) from error
        raise SalvageError(f"cannot rebuild the store: {error}") from error


def _remove(path: Path) -> None:
    with suppress(OSError):  # creating the file then fails, or the next start removes it
        remove_database(path)
