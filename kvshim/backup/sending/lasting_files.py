"""Keeps a job that deletes old files from the few that a cluster needs at any age. Event loop.

Backups themselves keep their age: whoever set up such a job wants the old ones deleted.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Final

from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout import catalog
from kvshim.backup.layout.markers import ABOUT
from kvshim.backup.layout.names import KEYS, PREDECESSOR, ballot_box_folder, cluster_folder
from kvshim.backup.sending.progress import SenderState

REFRESH_SECONDS: Final = 3600.0


class LastingFiles:
    """The sender's schedule for refreshing them."""

    def __init__(self, progress: SenderState) -> None:
        self._progress = progress
        self._refreshed_at = float("-inf")

    async def step(self) -> None:
        """Refresh the files if that is due."""
        progress = self._progress
        if (now := progress.clock.now()) < self._refreshed_at + REFRESH_SECONDS:
            return
        self._refreshed_at = now
        try:
            destination = await progress.destination.open()
            await destination.refresh(self._names(destination))
        except Exception as error:  # a backup failure must not affect the node
            progress.reason_for(error)  # logs a bug; uploads report a destination that fails

    async def _names(self, destination: Destination) -> AsyncIterator[str]:
        host = self._progress.host
        own = cluster_folder(host.cluster_id)
        yield own + PREDECESSOR
        folders = [ballot_box_folder(host.cluster_id, host.founding())]
        for timeline in await catalog.timeline_names(destination, host.cluster_id):
            folders += (f"{own}{timeline}/{ABOUT}", f"{own}{timeline}/{KEYS}")
        for folder in folders:
            for file in await destination.files(folder):
                yield file.name
