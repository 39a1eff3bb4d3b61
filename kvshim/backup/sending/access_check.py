"""Checks that a member that does not send backups could take over. Event loop."""

from typing import Final

from kvshim.backup.layout.names import PREDECESSOR, cluster_folder
from kvshim.backup.sending.progress import RETRY_SECONDS, SenderState

CHECK_SECONDS: Final = 60.0


class AccessCheck:
    """Makes one request a minute with this member's own credentials, and more after a failure."""

    def __init__(self, progress: SenderState) -> None:
        self._progress = progress
        self._checked_at = progress.clock.now()
        self._failures = ("", "")

    @property
    def problem(self) -> str:
        """Why the key file cannot be read, or why the last two requests failed."""
        before, last = self._failures
        repeated_failure = last if before else ""
        return self._progress.destination.key_error or repeated_failure

    async def step(self) -> None:
        """Check if that is due."""
        progress, before, failure = self._progress, self._failures[1], ""
        if progress.clock.now() < self._checked_at + (RETRY_SECONDS if before else CHECK_SECONDS):
            return
        try:
            destination = await progress.destination.open()
            await destination.exists(cluster_folder(progress.host.cluster_id) + PREDECESSOR)
        except Exception as error:  # a backup failure must not affect the node
            failure = progress.reason_for(error)
        self._failures, self._checked_at = (before, failure), progress.clock.now()
