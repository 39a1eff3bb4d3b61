"""Keeps the WAL of raft.db small: copies it into the file between two appends. Raft thread."""

from collections.abc import Callable

from raft.storage.log_storage import LogStorage


class WalCheckpointer:
    """Copies the WAL of `storage` into the file when it exceeds its limit.

    `on_pinned` gets the WAL's bytes when another program's read keeps it from starting over; it is
    called once until `on_released`.
    """

    def __init__(
        self,
        storage: LogStorage,
        *,
        on_pinned: Callable[[int], None],
        on_released: Callable[[], None],
    ) -> None:
        self._storage = storage
        self._on_pinned = on_pinned
        self._on_released = on_released
        self._bytes_limit = storage.options.wal_bytes_max
        self._pinned = False

    def poll(self) -> None:
        """Copy a WAL that is too long. Raises `LogError`.

        If a read holds the WAL, the limit is raised and a later call tries again.
        """
        storage = self._storage
        if storage.wal_bytes <= self._bytes_limit:
            return
        is_copied = storage.checkpoint()
        self._bytes_limit = storage.options.wal_bytes_max + storage.wal_bytes
        if is_copied and self._pinned:
            self._on_released()
        elif not is_copied and not self._pinned:
            self._on_pinned(storage.wal_bytes)
        self._pinned = not is_copied
