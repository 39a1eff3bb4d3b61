"""The job that finds the end of a cluster's backups, and deletes expired ones.

Runs in `kvshim.backup.worker`.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import Timeline, TimelineEnd
from kvshim.backup.layout.encryption import KeyFileError, Keyring
from kvshim.backup.layout.histories import History, group, not_replaced, read_histories, replaced_by
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.markers import ABOUT, HistoryId, TimelineOwner
from kvshim.backup.layout.names import (
    KEYS,
    MANIFEST,
    PREDECESSOR,
    EntryName,
    ballot_box_folder,
    cluster_folder,
)
from kvshim.backup.layout.position import Position
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.restore.restore_selection import contents_of, highest_revision
from kvshim.backup.work.job_reports import (
    FoundHistory,
    OnReport,
    OpensOldTimelines,
    RetentionApplied,
    Surveyed,
)
from kvshim.backup.work.jobs import SurveyJob
from kvshim.backup.work.pruning import Pruner
from kvshim.backup.work.retention import Deletable, Retention, expiry, newest_uptime
from kvshim.base.errors import StorageError
from raft.history import MARKS_MAX, EntryMark


async def survey(
    job: SurveyJob, destination: Destination, report: OnReport, now: Callable[[], float]
) -> None:
    """Report the histories of the job's cluster id, and then prune. Raises `KvshimError`."""
    timelines = await catalog.timelines(destination, job.job.cluster_id)
    histories = group(timelines)
    own = _own(job, histories)
    keep = None if job.retention is None else Retention(*job.retention)
    expired = None
    if own is not None and keep is not None:
        expired = expiry(own, job.job.uptime.now_ms(newest_uptime(own), now()), keep)
    next_number = max((timeline.name.number for timeline in timelines), default=0) + 1
    described = []
    for history in histories:
        found = await _describe(destination, history, histories, expired)
        if own is None and len(histories) > 1 and found.position is not None:
            timeline, keys = history.restorable_timelines[-1], Keyring(job.job.secrets)
            with suppress(DestinationError, KeyFileError):  # then nothing is proved
                preceding = await _back_to_command(destination, timeline, found.position.at, keys)
                found = replace(found, preceding=preceding)
        if job.log_end is not None and history.newest.index > job.log_end:
            found = replace(found, ahead_ms=await _ahead_ms(destination, history, job.log_end + 1))
        described.append(found)
    report(Surveyed(next_number, described, await _heads(job, destination, histories)))
    if job.refreshes:
        await destination.refresh(_lasting_files(job, own))
    if own is None or keep is None:
        return
    pruner = Pruner(destination, dry_run=job.dry_run)
    if expired is not None:
        await pruner.expire(expired)
    await pruner.thin_idle_markers(own)
    report(RetentionApplied(pruner.done))
    if job.scratch and not job.dry_run:
        report(OpensOldTimelines())
        await _mark_old_timelines(destination, own, Keyring(job.job.secrets), Path(job.scratch))


async def _ahead_ms(destination: Destination, history: History, index: int) -> int:
    """The time from the first file with entry `index` or a later one to the history's end."""
    times_ms = [backup.name.time_ms for _, backup in history.full_backups if backup.index >= index]
    for timeline in history.timelines:
        if timeline.first_index < index <= timeline.newest.index:
            listed = await catalog.with_changes(destination, timeline, index, index)
            times_ms += (file.time_ms for file in listed.changes)
    return history.newest.time_ms - min([history.newest.time_ms, *times_ms])


def _lasting_files(job: SurveyJob, own: History | None) -> Iterator[str]:
    """Backups are not among them: whoever deletes files by age wants the old ones gone."""
    yield cluster_folder(job.job.cluster_id) + PREDECESSOR
    yield ballot_box_folder(job.job.cluster_id, job.job.founding)
    for timeline in own.timelines if own else ():
        yield from (timeline.folder + ABOUT, timeline.folder + KEYS)


async def _heads(
    job: SurveyJob, destination: Destination, histories: Sequence[History]
) -> list[Restorable]:
    known = list(histories)
    if job.all_clusters:
        with suppress(DestinationError):  # the folders of other sites may be closed to this one
            known += await read_histories(destination, without=job.job.cluster_id)
    heads = not_replaced([history for history in known if history.restorable_timelines], known)
    return [await _head(job, destination, head) for head in heads if not head.is_dismissed]


async def _head(job: SurveyJob, destination: Destination, history: History) -> Restorable:
    head = Restorable.of(history)
    if _own(job, [history]) is None:
        with suppress(DestinationError):
            return replace(head, contents=await contents_of(destination, history))
    return head


def _own(job: SurveyJob, histories: Sequence[History]) -> History | None:
    return next(
        (history for history in histories if history.id and history.id == job.job.history), None
    )


async def _describe(
    destination: Destination,
    history: History,
    histories: Sequence[History],
    expired: Deletable | None,
) -> FoundHistory:
    oldest = 0 if expired is None else expired.base.backup.index
    position, recorded_ms = None, None
    if history.restorable_timelines:
        position, recorded_ms = await _position(destination, history)
    retained = (
        timeline
        for timeline in history.restorable_timelines
        if timeline.full_backups[-1].index >= oldest
    )
    return FoundHistory(
        label=history.label,
        history=history.id,
        number=history.timelines[-1].name.number,
        begun_ms=history.begun_ms,
        stamp_ms=newest_uptime(history),
        keys=sorted({timeline.key for timeline in retained}),
        replaced=[old.label for old in replaced_by(history, histories)],
        position=position,
        recorded_ms=recorded_ms,
        revision_max=await highest_revision(destination, [history]),
        is_dismissed=history.is_dismissed,
        dismissal="" if position is None else Restorable.of(history).dismissal,
        newest=history.newest,
    )


async def _position(destination: Destination, history: History) -> tuple[Position, int]:
    """The end of a history, and its `FoundHistory.recorded_ms`."""
    timeline = history.restorable_timelines[-1]
    backup = timeline.full_backups[-1]
    try:
        cluster_version = (await manifest_of(destination, timeline, backup)).cluster_version
    except DestinationError:
        # This raises if the whole destination is failing, not just one file.
        await catalog.with_full_backups(destination, timeline)
        cluster_version = 0  # makes the sender start a new timeline with an intact backup
    sent = await _up_to_last_change(destination, timeline, history.pruned_index)
    position = Position(
        timeline.name,
        history.id,
        *sent.end,
        key=timeline.key,
        cluster_version=cluster_version,
        full_backup_index=backup.index,
        full_backup_ms=backup.name.time_ms,
        verified_ms=next(
            (older.name.time_ms for older in timeline.full_backups[::-1] if older.verified), 0
        ),
        manifest=backup.name.stem + MANIFEST,
    )
    return position, _recorded_ms(sent)


async def _up_to_last_change(
    destination: Destination, timeline: Timeline, pruned_index: int
) -> Timeline:
    """The timeline, with an earlier end if its newest full backup arrived before its changes."""
    newest = timeline.full_backups[-1]
    before = timeline.full_backup_before(newest.index - 1)
    if timeline.changes or before is None or before.index < pruned_index:
        return timeline
    earlier = await catalog.with_changes(destination, timeline, before.index)
    chain = earlier.since(before.index)
    at, time_ms = before.name.at, before.name.time_ms
    end = (chain[-1].last, max(time_ms, chain[-1].time_ms)) if chain else (at, time_ms)
    return replace(earlier, end=TimelineEnd(*end))


async def _back_to_command(
    destination: Destination, timeline: Timeline, end: EntryName, keys: Keyring
) -> list[EntryName]:
    """The entries before an empty `end`, newest first, as far as the window of changes has them."""
    from kvshim.backup.layout.changes import decode_changes

    files, names = {file.last: file for file in timeline.changes}, [end]
    while len(names) < MARKS_MAX and not names[-1].mark.has_data and names[-1] in files:
        file = files[names[-1]]
        data = await destination.get(timeline.folder + file.file)
        changes = decode_changes(file, data, timeline.cipher(keys))
        for mark in (*map(EntryMark.of, changes.entries[-2::-1]), changes.previous.mark):
            names.append(EntryName(mark.index, mark.term, mark.crc))
            if mark.has_data:
                break
    return names[1:MARKS_MAX]


def _recorded_ms(timeline: Timeline) -> int:
    """The time up to which the timeline's gaps are uploaded.

    Gaps are uploaded before changes and idle markers, but not before a full backup. A sender that
    resumed from a later backup's time would omit the gaps that precede it.
    """
    at, end_ms = timeline.end
    times = [file.time_ms for file in timeline.changes if file.last.index <= at.index]
    if timeline.idle is not None and timeline.idle.index == at.index:
        times.append(timeline.idle.time_ms)
    if times:
        return min(end_ms, max(times))
    return min(backup.name.time_ms for backup in timeline.full_backups if backup.index == at.index)


async def _mark_old_timelines(
    destination: Destination, own: History, keys: Keyring, scratch: Path
) -> None:
    """Determine the owners of timelines written by 0.2.0, so that retention can delete ours."""
    assert own.id is not None
    for timeline in own.restorable_timelines:
        if timeline.owner is None and own.id.founding:  # it is 0 in all clusters created by 0.1.0
            # Without its key, or enough disk space, it stays unmarked.
            with suppress(KeyFileError, DestinationError, StorageError):
                founding = await _founding(destination, timeline, keys, scratch)
                history = own.id if founding == own.id.founding else HistoryId(founding)
                begun_ms = own.begun_ms if history == own.id else timeline.name.begun_ms
                marker = TimelineOwner(history, begun_ms, timeline.first_index)
                await destination.put(timeline.folder + marker.file, b"")


async def _founding(
    destination: Destination, timeline: Timeline, keys: Keyring, scratch: Path
) -> int:
    from kvshim.backup.work.full_backup_upload import founding_in

    return await founding_in(destination, timeline, timeline.cipher(keys), scratch)
