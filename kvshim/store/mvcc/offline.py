"""Opens a store that no node is using. The calling thread owns it."""

from contextlib import closing
from pathlib import Path

from kvshim.store.backend.backend import Backend
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.store import Store


def opened_store(path: Path, options: BackendOptions | None = None) -> closing[Store]:
    """Open the store at `path`, and make it durable on exit. Raises `StorageError`."""
    return closing(Store(Backend.open(path, options)))
