"""Applies entries of the log to a store that no node uses, as a running member does.

The calling thread is the store's only user.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NoReturn

from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.short_commands import ENTRIES_MAX
from kvshim.store.mvcc.store import Store
from raft.interface import Entry

GROWTH_BYTES_MIN: Final = 4 << 20
GROWTH_SHARE: Final = 1 / 16
"""A store may grow by the larger of these before a replay carries out its compactions."""


class Replay:
    """Continues from the store's applied index."""

    def __init__(self, store: Store) -> None:
        self._store = store
        hooks = replace(offline_hooks(_raise), is_awaited=_nobody_waits)
        self._machine = ApplyMachine(store, hooks)
        self._compacted_bytes = store.backend.bytes_in_use

    def apply(self, entries: Sequence[Entry], *, revision_max: int | None = None) -> bool:
        """Apply those of the entries that the store lacks. Raises `KvshimError`.

        With `revision_max` it stops at that revision, and returns True once it is reached. Later
        entries are left out, even if they change no key.
        """
        missing = [entry for entry in entries if entry.index > self._store.applied_index]
        done = 0
        while done < len(missing):
            batch = ENTRIES_MAX  # short batches share a transaction, and fetch their keys together
            if revision_max is not None:  # an entry raises the revision by one at most
                batch = min(batch, revision_max - self._store.revision)
                if batch <= 0:
                    return True
            self._machine.apply_now(missing[done : done + batch])
            done += batch
        return revision_max is not None and self._store.revision >= revision_max

    def limit_growth(self) -> None:
        """Finish physical compaction if the store has grown a lot. Raises `KvshimError`.

        `apply` removes no versions, because each compaction reads the whole store.
        """
        backend, before = self._store.backend, self._compacted_bytes
        if backend.bytes_in_use > before + max(int(before * GROWTH_SHARE), GROWTH_BYTES_MIN):
            while self._machine.run_once():
                pass
            self._compacted_bytes = backend.bytes_in_use


def _raise(error: BaseException) -> NoReturn:
    raise error


def _nobody_waits(_: int) -> bool:
    return False
