"""Rebuilds a store from its own readable rows, and advises if that is refused.

For a running member (`copy_sources`) and for a start (`repairs.lone_store`). Event loop.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress

from kvshim.advice.damage_steps import find_newest_data, salvage_store
from kvshim.advice.machine import Machine
from kvshim.base.advice import Step
from kvshim.base.errors import CorruptStore, KvshimError, StorageError
from kvshim.base.shortage import is_shortage
from kvshim.store.backend.disk_reserve import disk_usage
from kvshim.store.mvcc.store import Store
from kvshim.store.salvage.inputs import Hooks
from kvshim.store.salvage.report import (
    BelowGrade,
    Interrupted,
    LossKind,
    NoRoom,
    Report,
    Unsalvageable,
)
from raft.aio.futures import shielded
from raft.interface import LogError


async def run_salvage[T](work: Callable[[Hooks], T]) -> T:
    """Run `work` on a thread. A cancellation waits for it, since it reads the store's raw pages."""
    cancelled = threading.Event()
    running = asyncio.create_task(asyncio.to_thread(work, Hooks(is_cancelled=cancelled.is_set)))
    try:
        return await shielded(running)
    finally:
        cancelled.set()
        with suppress(Exception):
            await running


def require_alone(report: Report) -> None:
    """Raise `Unsalvageable` if the store, or its log, names another member that may have a copy."""
    if sum(not member.spare for member in report.members) > 1:
        raise Unsalvageable("another member may have an intact store")


def way_out(error: Exception, machine: Machine) -> list[Step]:
    """What the operator can do about a rebuild that has failed with `error`."""
    if isinstance(error, BelowGrade):
        return salvage_store(machine, error.report.summary())
    if isinstance(error, NoRoom):
        return [Step(f"free that much space on the disk of {machine.data_dir}")]
    return find_newest_data(machine)


def is_overwritten(store: Store, key: bytes, revision: int) -> bool:
    """Is the key's present version intact, and later than `revision`? Reports no damage."""
    with suppress(StorageError), store.read_short() as view, suppress(CorruptStore):
        present = view.get(key)
        return present is not None and present.mod_revision > revision
    return False


class FailedRebuild:
    """An attempt that is not repeated in vain: each one reads the whole store, and holds writes."""

    def __init__(self, error: Exception, store: Store) -> None:
        self.error = error
        self.is_expected = isinstance(error, KvshimError | LogError | OSError)
        self.reason = str(error) if self.is_expected else "rebuilding it failed: see the node's log"
        self._store = store
        self._free_bytes_then = self._free_bytes()

    def would_repeat(self) -> bool:
        if isinstance(self.error, NoRoom):
            return self._free_bytes() < self._free_bytes_then + self.error.missing_bytes
        if isinstance(self.error, BelowGrade):
            return not self._are_losses_overwritten(self.error.report)
        return not isinstance(self.error, Interrupted) and not is_shortage(self.error)

    def _are_losses_overwritten(self, report: Report) -> bool:
        return bool(report.losses) and all(
            loss.kind is LossKind.KEY
            and loss.keys is not None
            and is_overwritten(self._store, loss.keys.start, report.revision)
            for loss in report.losses
        )

    def _free_bytes(self) -> int:
        try:
            return disk_usage(self._store.backend.path.parent).free
        except OSError:
            return 0
