"""Copies the live store for a full backup, the same way as for a Raft snapshot. Event loop."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import DestinationError
from kvshim.backup.layout.names import EntryName
from kvshim.base.blocking_calls import BlockingCalls
from kvshim.cluster.membership.integrity_messages import HashReply
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.last_backup import COPY_NAME, remove_copies
from kvshim.store.mvcc.store import Store
from raft.core.types import Compacted
from raft.interface import Index
from raft.storage.log_reader import read_after

SPARE_BYTES: Final = 256 << 20
"""Free space that a copy must leave on the data disk."""

_POLL_SECONDS: Final = 0.1
_APPLY_SECONDS_MAX: Final = 10.0
_HASH_SECONDS_MAX: Final = 600.0
_HASH_BYTES_PER_SECOND: Final = 1 << 20
"""Extends that limit. It is a tenth of the rate on an idle SD card."""

HashSource = Callable[[int], HashReply | Awaitable[HashReply | None] | None]


@dataclass(frozen=True, slots=True)
class LocalCopy:
    """A copy of the store up to `entry`. It includes every write acknowledged before `time_ms`."""

    path: Path
    entry: EntryName
    revision: int
    time_ms: int


class Copier:
    """Makes the local copy for a full backup, and collects the hashes that check it.

    `hashes` ask members, this one first, for the hash of their content at a revision.
    """

    def __init__(
        self,
        directory: Path,
        log_path: Path,
        store: Store,
        store_bytes: Callable[[], int],
        hashes: Callable[[], Sequence[HashSource]],
    ) -> None:
        self._directory = directory
        self._log_path = log_path
        self._store = store
        self.store_bytes = store_bytes
        self._hashes = hashes
        self._calls = BlockingCalls()

    def clean(self) -> None:
        """Remove copies left by an earlier process. Blocks."""
        remove_copies(self._directory)

    async def copy(self, time_ms: int, index: int) -> LocalCopy:
        """Copy the store once it holds entry `index`, the last one committed at `time_ms`.

        Raises `StorageError`, also if disk space is short, and `DestinationError` while the store
        is behind.
        """
        size = 2 * self.store_bytes()  # including the compressed copy
        await asyncio.to_thread(require_space, self._directory, size, SPARE_BYTES)
        until = time.monotonic() + _APPLY_SECONDS_MAX
        while self._store.applied_index < index:
            if time.monotonic() > until:
                raise DestinationError(
                    "this member is still applying its log, so the full backup is postponed"
                )
            await asyncio.sleep(_POLL_SECONDS)
        path = self._directory / COPY_NAME
        # Not on an executor thread: at shutdown the process would wait for the copy to finish.
        return await self._calls.run(partial(self._copy, path, time_ms), None)

    def _copy(self, path: Path, time_ms: int) -> LocalCopy:
        remove_database(path)
        index, term, revision = self._store.copy(path, lambda view: int(view.revision))
        try:
            part = read_after(self._log_path, Index(index), Index(index), 0)
            crc = 0 if part is None else part.previous_crc
        except Compacted:
            crc = 0
        return LocalCopy(path, EntryName(index, term, crc), revision, time_ms)

    async def hashes_at(self, revision: int) -> tuple[list[tuple[int, int]], str]:
        """`UploadJob.hashes`, and a sentence if a member took too long.

        A member that is unreachable, or has compacted the revision, is left out. To make the latter
        rare, all are asked at once.
        """
        seconds = _HASH_SECONDS_MAX + self.store_bytes() / _HASH_BYTES_PER_SECOND
        replies = await asyncio.gather(*(_reply(ask, revision, seconds) for ask in self._hashes()))
        results = (reply.result for reply in replies if reply is not None)
        hashes = [result for result in results if result is not None and result[1] <= revision]
        if None not in replies:
            return hashes, ""
        who = "the member that took the backup" if replies[0] is None else "a second member"
        return hashes, (
            f"{who} did not hash its store within {seconds:.0f} seconds: check whether its disk is"
            " slow or overloaded"
        )


async def _reply(ask: HashSource, revision: int, seconds_max: float) -> HashReply | None:
    """A member's reply once it has hashed its content; None if that takes too long."""
    until = time.monotonic() + seconds_max
    while True:
        asked = ask(revision)
        reply = await asked if isinstance(asked, Awaitable) else asked
        if reply is not None or time.monotonic() >= until:
            return reply
        await asyncio.sleep(_POLL_SECONDS)
