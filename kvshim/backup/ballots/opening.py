"""Opens a cluster's ballots at the backup destination. Event loop."""

import asyncio
from importlib import import_module
from pathlib import Path

from kvshim.backup.ballots.folder_box import FolderBallotBox
from kvshim.backup.destination.opening import needing_library
from kvshim.backup.layout.names import ballot_box_folder
from kvshim.cluster.tie_breaker.ballots import BallotBox
from kvshim.config.backup_url import BackupUrl


async def open_ballot_box(url: str, data_dir: Path, cluster_id: int, founding_id: int) -> BallotBox:
    """The box for this kind of destination.

    Makes no request to the destination. Raises `DestinationError`.
    """
    folder = ballot_box_folder(cluster_id, founding_id)
    if not BackupUrl(url).is_object_store:
        return FolderBallotBox(BackupUrl(url).path, folder, data_dir)
    with needing_library(url):
        await asyncio.to_thread(import_module, "kvshim.backup.ballots.object_box")
    from kvshim.backup.ballots.object_box import TIMES, ObjectBallotBox
    from kvshim.backup.destination.object_store import ObjectStore

    return ObjectBallotBox(await ObjectStore.open(url, TIMES), folder)
