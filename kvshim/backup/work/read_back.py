"""The job that reads back the changes since a full backup, without a store to apply them to.

Runs in `kvshim.backup.worker`.
"""

from collections.abc import Callable
from contextlib import aclosing, suppress

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import Timeline
from kvshim.backup.layout.encryption import Keyring
from kvshim.backup.layout.histories import group
from kvshim.backup.layout.names import UPTIME, EntryName, TimelineName
from kvshim.backup.restore.rebuild import DamagedChanges, discontinuity, fetched_changes
from kvshim.backup.work.job_reports import ChangesIntact
from kvshim.backup.work.jobs import ReadBackJob
from kvshim.backup.work.retention import newest_uptime


async def read_back(
    job: ReadBackJob, destination: Destination, now: Callable[[], float]
) -> ChangesIntact:
    """Check the changes, and record the cluster's running time. Raises `KvshimError`.

    A restart loses the running time since the last stamp. With stamps only at full backups, nothing
    would expire on a machine that is switched on for less than their interval.
    """
    for history in group(await catalog.timelines(destination, job.job.cluster_id)):
        for timeline in history.restorable_timelines:
            if timeline.name == TimelineName(*job.timeline):
                stamp_ms = job.job.uptime.now_ms(newest_uptime(history), now()) + 1
                files = await _check_changes(job, destination, timeline)
                return ChangesIntact(files, await _stamp(destination, timeline, stamp_ms))
    raise DestinationError("their full backup is missing")


async def _stamp(destination: Destination, timeline: Timeline, stamp_ms: int) -> int:
    """Add a stamp to the newest full backup. Returns it, or 0 if it was not stored."""
    backup = timeline.full_backups[-1]
    if backup.stamps_ms:  # one without any must remain recognizable as that of 0.2.0
        with suppress(DestinationError):  # the next upload reports it
            await destination.put(f"{timeline.folder}{backup.name.stem}{UPTIME}{stamp_ms}", b"")
            return stamp_ms
    return 0


async def _check_changes(job: ReadBackJob, destination: Destination, timeline: Timeline) -> int:
    """Decode the files as a restore does, and return their number. Raises `KvshimError`."""
    if (end := timeline.end.entry.index) < job.last_index:
        raise DamagedChanges(f"entry {end + 1} is missing")
    at = timeline.full_backups[-1].name.at
    if job.after is not None:
        at = max(at, EntryName(*job.after))
    chain = timeline.since(at.index, job.last_index)
    cipher = timeline.cipher(Keyring(job.job.secrets))
    async with aclosing(fetched_changes(destination, timeline, chain, cipher)) as files:
        async for name, changes in files:
            if isinstance(changes, DamagedChanges):
                raise changes
            if problem := discontinuity(at, name, changes):
                raise DamagedChanges(problem)
            at = name.last
    return len(chain)
