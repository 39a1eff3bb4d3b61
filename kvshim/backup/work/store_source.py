"""The backups as a source for a member whose store is unusable beside an intact log. Event loop."""

from pathlib import Path

from kvshim.backup.destination.destinations import DestinationError, redacted_url
from kvshim.backup.work.job_reports import Rebuilt
from kvshim.backup.work.jobs import RebuildJob, run_in_child
from kvshim.base.errors import KvshimError
from kvshim.config.model import BackupConfig
from kvshim.store.backend.files import remove_database


async def rebuild_from_backups(
    config: BackupConfig, log_path: Path, cluster_id: int, committed: int, path: Path
) -> None:
    """Write a checked store to `path`, as of the log's entry `committed` or a later one of it.

    A child process does the work (`kvshim.backup.work.store_rebuild`). Raises `DestinationError`.
    """
    key_file = str(config.key_file or "")
    job = RebuildJob(
        url=config.url,
        key_file=key_file,
        log_path=str(log_path),
        cluster_id=cluster_id,
        committed=committed,
        target=str(path),
    )
    try:
        (await run_in_child(job, lambda _: None)).require(Rebuilt)
    except (KvshimError, OSError) as error:
        remove_database(path)
        raise DestinationError(
            f"cannot rebuild the store from the backups in {redacted_url(config.url)}: {error}"
        ) from error
