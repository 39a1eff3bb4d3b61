"""Keeps the stores that a member does not use, but that its log does not supersede. Blocks."""

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from kvshim.base.errors import StorageError
from kvshim.logs import LogEvent, Logger
from kvshim.recovery.directory.data_dir_facts import DataDirFacts, StoreSummary
from kvshim.recovery.directory.start_check import stores_to_keep
from kvshim.recovery.repairs.set_aside import copies_in, keep_store
from kvshim.store.backend.datadir import DataDir


def keep_unused_stores(data_dir: DataDir, facts: DataDirFacts) -> None:
    """Set the readable ones aside. It can be repeated with the same facts. Raises `StorageError`.

    Call this before the log is changed, and before other generations are removed.
    """
    for generation in stores_to_keep(facts):
        store, path = facts.stores[generation], data_dir.generation_path(generation)
        if not isinstance(store, StoreSummary):
            continue
        try:
            keep_store(data_dir.path, store.revision, store.applied_term, path)
        except OSError as error:
            raise StorageError(
                f"cannot set the unused store {path} aside ({error.strerror or error}): move it "
                "out of the data directory"
            ) from error


def log_kept_stores(directory: Path, logger: Logger) -> None:
    """Log each store that is set aside, since it takes space until the operator deletes it."""
    with suppress(OSError):  # the member does not need them
        for path in copies_in(directory):
            logger.info(LogEvent.SNAPSHOT_SET_ASIDE, path=str(path))


def log_removed_stores(paths: Iterable[Path], logger: Logger) -> None:
    """Log each store that a start has deleted."""
    for path in paths:
        logger.info(LogEvent.UNUSED_STORE_REMOVED, path=str(path))
