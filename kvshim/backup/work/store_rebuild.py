"""The job that rebuilds a member's store from its backups and its log, without losing a write.

The backups are used up to an entry that the log holds too, and the log from there on.
docs/design/repair.md gives the reasons. Runs in `kvshim.backup.worker`, and changes neither the
backups nor the log.
"""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import Keyring, keyring_in
from kvshim.backup.layout.histories import History, group
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.names import EntryName
from kvshim.backup.restore.rebuild import DamagedBackup, fetch_full_backup, replay_changes
from kvshim.backup.work.jobs import RebuildJob
from kvshim.base.errors import KvshimError, StorageError
from kvshim.cluster.integrity.log_replay import replay_log
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.files import remove_database
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from raft.core.types import Compacted
from raft.history import HistoryVerdict
from raft.interface import Index, LogError
from raft.storage.log_reader import read_after

ANSWER_SECONDS_MAX: Final = 8.0
"""A destination that does not list one folder in this time is down."""

CANDIDATES: Final = 2
"""This many of a timeline's newest full backups are tried, and as many verified ones."""


async def rebuild_store(job: RebuildJob) -> str:
    """Write the store; returns the name of its full backup. Raises `KvshimError`, `OSError`."""
    keys = await keyring_in(job.key_file)
    try:
        async with asyncio.timeout(ANSWER_SECONDS_MAX):
            destination = await open_to_read(job.url)
            await catalog.timeline_names(destination, job.cluster_id)
    except TimeoutError:
        raise DestinationError("the destination is not responding") from None
    timelines = await catalog.timelines(destination, job.cluster_id)
    rebuild = _Rebuild(job, destination, keys, group(timelines))
    problem = ""
    for timeline in reversed(timelines):
        newest = timeline.full_backups[::-1]
        verified = [backup for backup in newest if backup.verified]
        for backup in dict.fromkeys(newest[:CANDIDATES] + verified[:CANDIDATES]):
            try:
                await rebuild.run(timeline, backup)
            except KvshimError as error:
                problem = problem or str(error)
            else:
                return backup.name.stem
    raise DestinationError(problem or "there is no full backup of this cluster")


class _Rebuild:
    """The attempts of one job. `histories` are those with this cluster's id in the destination."""

    def __init__(
        self, job: RebuildJob, destination: Destination, keys: Keyring, histories: list[History]
    ) -> None:
        self._destination = destination
        self._keys = keys
        self._histories = histories
        self._path, self._log_path = Path(job.target), Path(job.log_path)
        self._committed = job.committed

    async def run(self, timeline: Timeline, backup: FullBackup) -> None:
        """Build the store from this full backup. Raises `KvshimError`."""
        destination, path = self._destination, self._path
        window = await catalog.with_changes(destination, timeline, backup.index)
        if self._keys.secrets:  # anyone who can write to the destination can add a plain file
            if not backup.encrypted:
                raise DestinationError(
                    f"{backup.name.stem} is not encrypted, but this member has a backup key"
                )
            window = replace(window, changes=[file for file in window.changes if file.encrypted])
        cipher = timeline.cipher(self._keys)
        shared = self._shared_entry(window, backup)
        self._refuse_newer(timeline)
        remove_database(path)
        manifest = await manifest_of(destination, timeline, backup)
        require_space(path.parent, manifest.size + backup.size)
        await fetch_full_backup(destination, timeline, backup, cipher, path)
        with opened_store(path) as store:
            if damage := find_damage(store):
                raise DamagedBackup(f"{backup.name.stem} is damaged: {damage}")
            done = await replay_changes(destination, window, cipher, store, index=shared.index)
            if done.at != shared:
                raise DamagedBackup(done.problem or f"{backup.name.stem} does not match its name")
        replay_log(path, self._log_path, self._committed)

    def _shared_entry(self, window: Timeline, backup: FullBackup) -> EntryName:
        """The first entry from the backup on which proves that the log continues it.

        Two histories can have the same empty entry of a new leader, so that counts only if there is
        no sign of another history. Raises `KvshimError`.
        """
        empty: EntryName | None = None
        for named in (backup.name.at, *(file.last for file in window.since(backup.index))):
            own = self._own_entry(Index(named.index))
            if own is None or not own.crc or not named.crc:
                continue
            verdict = own.compare(named)
            if verdict is HistoryVerdict.FORKED:
                raise DestinationError(
                    f"they are of another history: entry {named.index} differs from the raft log's"
                )
            if verdict is HistoryVerdict.SAME:
                return named
            empty = empty or named
        if empty is None or len(self._histories) > 1:
            raise DestinationError("they do not connect to the raft log, so writes could be lost")
        return empty

    def _refuse_newer(self, timeline: Timeline) -> None:
        """Raise if the log ends before its backups: it was rolled back, so they hold more."""
        history = next(history for history in self._histories if timeline in history.timelines)
        last = max(sibling.end.entry.index for sibling in history.timelines)
        if self._own_entry(Index(last)) is None:
            raise DestinationError(f"they hold entry {last}, which is newer than the raft log")

    def _own_entry(self, index: Index) -> EntryName | None:
        """The log's entry, without a checksum if it was truncated; None if the log ends earlier."""
        try:
            part = read_after(self._log_path, index, index, 0)
        except Compacted:
            return EntryName(index, 0)
        except LogError as error:
            raise StorageError(str(error)) from error
        return None if part is None else EntryName(index, part.previous_term, part.previous_crc)
