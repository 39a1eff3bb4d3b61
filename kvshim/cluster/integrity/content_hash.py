"""The hash of this member's whole history at a revision, for other members.

Computing it may take minutes, longer than a call between members may last, so they repeat the call
until the hash is ready. Each `ContentHash` computes one hash at a time. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable

from kvshim.base.errors import KvshimError, RequestError, StorageError
from kvshim.cluster.membership.integrity_messages import (
    HashReply,
    HashRequest,
)
from kvshim.store.mvcc.records import KeyValueHash
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.store_hash import hash_content
from raft.aio.futures import retrieve_error


class ContentHash:
    """Computes the hash on a thread, by `on_thread`.

    `is_unfit` is True while the store must not be compared.
    """

    def __init__(
        self,
        store: Store,
        on_thread: Callable[[Callable[[], KeyValueHash]], Awaitable[KeyValueHash]],
        is_unfit: Callable[[], bool],
    ) -> None:
        self._store = store
        self._on_thread = on_thread
        self._is_unfit = is_unfit
        self._task: asyncio.Task[HashReply] | None = None
        self._revision = 0
        """The revision that the task hashes."""

    async def handle(self, request: HashRequest) -> HashReply | None:
        """Answer another member with `at`."""
        return self.at(request.revision, request.index)

    def at(self, revision: int, index: int | None = None) -> HashReply | None:
        """The hash or a refusal; None until the hash is ready.

        The first call for a revision starts the computation. A store that lacks the revision at
        the log entry `index` has diverged, and may never reach it, so it does not wait for that.
        """
        if self._is_unfit():
            return HashReply(refused="the store cannot be compared now")
        if self._task is None or self._revision != revision:
            is_busy = self._task is not None and not self._task.done()
            has_entry = index is not None and self._store.applied_index >= index
            is_catching_up = revision > self._store.revision and not has_entry
            if is_busy or is_catching_up:
                return None
            self._revision, self._task = revision, asyncio.create_task(self._hash(revision, index))
            self._task.add_done_callback(retrieve_error)  # the caller may not ask again
        task = self._task
        if not task.done():
            return None
        self._task = None
        try:
            return task.result()
        except (RequestError, KvshimError) as error:
            return HashReply(refused=str(error))

    async def _hash(self, revision: int, index: int | None) -> HashReply:
        """Hash the history up to a revision. Raises `RequestError`, `StorageError`."""
        backend, last = self._store.backend, min(revision, self._store.revision)
        if last < revision and self._store.applied_index != index:
            return HashReply(refused="the store lacks that revision, and is past that entry")
        hashed = await self._on_thread(lambda: hash_content(self._store, last))
        if self._store.backend is not backend or self._is_unfit():
            raise StorageError("the store was replaced")
        if last < revision:
            # No other hash is negative, so only an equal store that also lacks it agrees.
            return HashReply(-1 - hashed.hash, hashed.compact_revision)
        return HashReply(hashed.hash, hashed.compact_revision)
