"""Fetches what a question needs from a destination: an index, a replay, or a store.

Everything goes into one private temporary folder. Methods raise `KvshimError` and `OSError`.
"""

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from kvshim.backup.destination.destinations import Destination, DestinationError, ProgressCallback
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import KeyFileError, Keyring
from kvshim.backup.layout.index_format import FORMAT, IndexReader, is_intact
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.times import format_time
from kvshim.backup.restore.change_recorder import ChangeRecorder
from kvshim.backup.restore.rebuild import (
    DamagedBackup,
    ReplayResult,
    fetch_full_backup,
    replay_changes,
)
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.work.copier import SPARE_BYTES
from kvshim.base.progress import Progress
from kvshim.inspection.backup_segments import Segment
from kvshim.inspection.source import NotKept
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store

_INSTEAD: Final = ", or set TMPDIR to a different directory"


class BackupReader:
    """`scratch` is the folder. Indexes stay readable until `close`."""

    def __init__(
        self, destination: Destination, keys: Keyring, scratch: Path, progress: Progress
    ) -> None:
        self._destination = destination
        self._keys = keys
        self._scratch = scratch
        self._progress = progress
        self._indexes: BinaryIO = tempfile.TemporaryFile(dir=scratch)  # noqa: SIM115

    async def stored_index(self, segment: Segment) -> IndexReader | None:
        """The segment's index from the destination; None if it has no usable one."""
        if (name := segment.index) is None:
            return None
        cipher = segment.timeline.cipher(self._keys)
        begin, download = self._indexes.seek(0, os.SEEK_END), self._scratch / "index.download"
        require_space(self._scratch, 0, SPARE_BYTES, _INSTEAD)  # which exceeds two of any index
        try:
            stored = segment.timeline.folder + name.file
            await self._destination.get_file(stored, download, lambda _done, _total: None)
            with download.open("rb") as source:
                if cipher is None:
                    shutil.copyfileobj(source, self._indexes)
                else:
                    cipher.decrypt_file(source, self._indexes)
        except DestinationError, KeyFileError:  # the replay shows whether more is wrong
            return None
        finally:
            download.unlink(missing_ok=True)
        end = self._indexes.tell()
        if not is_intact(self._indexes, begin, end):
            return None
        index = IndexReader(self._indexes, begin, end)
        found = index.format, index.first_revision, index.last_revision
        return index if found == (FORMAT, name.first_revision, name.last_revision) else None

    async def replay(self, segment: Segment, path: Path) -> tuple[IndexReader, ReplayResult] | str:
        """Make the segment's index by a replay, which leaves its store in the new file `path`.

        If the full backup is damaged, returns what is wrong with it.
        """
        destination, backup, last = self._destination, segment.backup, segment.last_index
        timeline = await catalog.with_changes(destination, segment.timeline, backup.index, last)
        cipher = timeline.cipher(self._keys)
        with self._bars() as bars:
            try:
                await self._fetch_intact(timeline, backup, path, bars)
            except DamagedBackup as error:
                return str(error)
            begin = self._indexes.seek(0, os.SEEK_END)
            with opened_store(path, SCRATCH) as store:
                recorder = ChangeRecorder(store, self._append)
                replayed = await replay_changes(
                    destination,
                    timeline,
                    cipher,
                    store,
                    index=last,
                    on_progress=bars.start(f"Replaying from {format_time(backup.name.time_ms)}"),
                    observer=recorder,
                )
                recorder.finish()
        return IndexReader(self._indexes, begin, self._indexes.tell()), replayed

    async def rebuild(self, segment: Segment, revision: int, path: Path) -> None:
        """Build the store of a revision in the new file `path`, as a restore does."""
        wanted = RestorePoint(revision=revision, cluster=segment.history.label, allow_missing=True)
        plan = await plan_restore(self._destination, wanted, self._keys)
        require_space(self._scratch, plan.manifest.size + plan.backup.size, SPARE_BYTES, _INSTEAD)
        remove_database(path)
        with self._bars() as bars:
            store, rebuilt = await plan.rebuild(path, bars.start)
        store.close()
        if rebuilt.damage:  # it may hide keys
            raise NotKept(f"revision {revision} cannot be read: {rebuilt.damage}")
        if rebuilt.revision != revision:
            raise NotKept(rebuilt.missing)

    def close(self) -> None:
        self._indexes.close()

    async def _fetch_intact(
        self, timeline: Timeline, backup: FullBackup, path: Path, bars: _Bars
    ) -> None:
        """Write the state of a full backup, from an earlier one if it is unreadable or damaged.

        An index has no checksums of rows, so it would show a damaged value as true. Raises as
        `fetch_full_backup` does.
        """
        destination, cipher, last = self._destination, timeline.cipher(self._keys), backup.index
        earlier = [each for each in timeline.full_backups if each.index < last]
        findings = []
        for start in (backup, *reversed(earlier)):
            remove_database(path)
            try:
                await self._require_space(timeline, start)
                fetching = bars.start("Fetching the full backup")
                await fetch_full_backup(destination, timeline, start, cipher, path, fetching)
            except (DestinationError, KeyFileError) as error:
                if isinstance(error, KeyFileError) and not timeline.key:
                    raise  # no marker shows that the key is the right one
                await catalog.with_full_backups(destination, timeline)  # raises on an outage
                findings.append(str(error))
                continue
            with opened_store(path, SCRATCH) as store:
                if damage := find_damage(store):
                    findings.append(f"{start.name.stem} holds damaged data ({damage})")
                    continue
                if start is backup:
                    return
                window = await catalog.with_changes(destination, timeline, start.index, last)
                replayed = await replay_changes(destination, window, cipher, store, index=last)
                if not replayed.problem:
                    return
                break  # an older one would need the same changes
        raise DamagedBackup(findings[0])

    def _append(self, data: bytes) -> None:
        require_space(self._scratch, len(data), SPARE_BYTES, _INSTEAD)
        self._indexes.write(data)

    async def _require_space(self, timeline: Timeline, backup: FullBackup) -> None:
        manifest = await manifest_of(self._destination, timeline, backup)
        require_space(self._scratch, manifest.size + backup.size, SPARE_BYTES, _INSTEAD)

    @contextmanager
    def _bars(self) -> Iterator[_Bars]:
        with ExitStack() as shown:
            yield _Bars(self._progress, shown)


class _Bars:
    """Shows one progress bar after another."""

    def __init__(self, progress: Progress, shown: ExitStack) -> None:
        self._progress = progress
        self._shown = shown

    def start(self, title: str) -> ProgressCallback:
        self._shown.close()
        return self._shown.enter_context(self._progress(title))
