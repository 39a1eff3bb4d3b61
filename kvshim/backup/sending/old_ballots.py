"""Deletes the ballots of a pair that was replaced, so that neither node can win one. Event loop.

Without its ballots a running winner continues, and a complete pair creates new ones. So a copy that
was mistaken for a successor stops no running cluster.
"""

from collections.abc import Sequence

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout import catalog
from kvshim.backup.layout.histories import group
from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.names import BALLOT_BOXES, ballot_box_folder


async def delete_old_ballots(destination: Destination, replaced: Sequence[Predecessor]) -> None:
    """Delete the ballots of the `replaced` clusters.

    Skips a cluster that has sent backups since it was replaced. Raises `DestinationError`.
    """
    try:
        boxes = await destination.folders(BALLOT_BOXES) if replaced else []
    except DestinationError:  # without a tie-breaker, the credentials need not allow this
        return
    for old in replaced:
        folder = ballot_box_folder(old.cluster_id, old.founding)
        if folder.removeprefix(BALLOT_BOXES) not in boxes:
            continue
        if files := await destination.files(folder):
            histories = group(await catalog.timelines(destination, old.cluster_id))
            own = (
                history
                for history in histories
                if history.id and history.id.founding == old.founding
            )
            if not any(old.was_outlived_by(history.newest) for history in own):
                await destination.delete(file.name for file in files)
