"""The job that uploads a full backup, downloads it again and verifies it.

Runs in `kvshim.backup.worker`.
"""

import asyncio
import hashlib
import json
import os
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, Final, cast

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.destination.local_files import HashingReader
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import Cipher, cipher_for
from kvshim.backup.layout.histories import History, group
from kvshim.backup.layout.manifest import Manifest, manifest_of
from kvshim.backup.layout.names import MANIFEST, PIN, UPTIME, VERIFIED, TimelineName
from kvshim.backup.layout.zstd_frames import CompressingReader
from kvshim.backup.restore.rebuild import (
    PACKED,
    opened_backup,
    replay_changes,
    sha256_if_restorable,
)
from kvshim.backup.work.copier import SPARE_BYTES
from kvshim.backup.work.index_upload import IndexUpload, index_bytes_max
from kvshim.backup.work.job_reports import OnReport, Uploaded, Verified
from kvshim.backup.work.jobs import UploadJob
from kvshim.backup.work.retention import newest_uptime
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.base.types import KeyRange, Revision
from kvshim.store.apply.members import founding_of
from kvshim.store.backend.disk_reserve import disk_usage, require_space
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import SCRATCH, SCRATCH_REPLAY
from kvshim.store.mvcc.hashing import HashRun, hash_rest
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store
from kvshim.store.mvcc.view import ReadView

CHANGES_SECONDS_MAX: Final = 60.0
"""How long verification waits for the changes that lead up to a full backup."""

CACHED_BYTES_MAX = 100 << 20
"""A replayed store of this size probably stays in the page cache, where compactions are cheap."""

FREE_BYTES_MIN = SPARE_BYTES // 2
"""Verification gives up below this much free space, before the node has to refuse writes."""

_ALL_KEYS: Final = KeyRange(b"", None)
_LEVEL: Final = 3
_POLL_SECONDS: Final = 1.0


class BackupMismatch(KvshimError):
    """The full backup has the wrong content. The message says what is wrong."""


class FullBackupUpload:
    """Uploads one full backup, and verifies that it can be restored. `now` is monotonic."""

    def __init__(self, job: UploadJob, destination: Destination, now: Callable[[], float]) -> None:
        self._job = job
        self._destination = destination
        self._now = now
        secrets, cluster_id = job.job.secrets, job.job.cluster_id
        self._cipher: Cipher | None = cipher_for(secrets[0], cluster_id) if secrets else None
        self._timeline = Timeline(cluster_id, TimelineName(*job.timeline))
        self._stem = self._timeline.folder + job.name.stem
        self._path = Path(job.path)
        self._index_path = self._path.with_name(self._path.name + PACKED)
        """No download needs this name during or after the replay, and all releases clean it up."""
        self._index: IndexUpload | None = None
        self._damage = ""
        """What the whole check has found in the local copy."""
        self._packed_sha256 = ""
        """Of the uploaded file, if that unpacks to the local copy."""

    async def run(self, report: OnReport) -> None:
        """Run all steps. Raises `KvshimError` and `OSError`."""
        pin = self._job.pin
        if pin and pin in (await self._history()).pins:
            raise KvshimError(
                f"a backup is already pinned as {pin}: choose another name, or run `kvshim backup "
                f"unpin {shell(pin)}`"
            )
        sent, stamp_ms = await self.send()
        report(Uploaded(self._job.name.stem, stamp_ms))
        try:
            await self._verify_and_index(sent, report)
        finally:
            self._index_path.unlink(missing_ok=True)

    async def _verify_and_index(self, sent: Manifest, report: OnReport) -> None:
        await self.verify(sent)
        if pin := self._job.pin:
            await self._destination.put(self._stem + PIN + pin, b"")
            await self._stored()
        report(Verified(self._job.name.stem))
        if self._index is not None:
            await self._index.upload(self._destination, self._timeline, self._cipher)

    async def send(self) -> tuple[Manifest, int]:
        """Compress and upload the copy, then its manifest. Removes the local copy.

        Returns the manifest, and the cluster's running time that the backup is stamped with.
        """
        path = self._path
        packed = path.with_name(path.name + PACKED)
        # A damaged backup is still better than none.
        manifest, self._damage = _check_local_copy(path, self._job)
        try:
            manifest = replace(manifest, sha256=_pack(path, packed, self._cipher))
            remove_database(path)
            name = self._job.name.file(encrypted=self._cipher is not None)
            await self._destination.put_file(self._timeline.folder + name, packed)
            self._packed_sha256 = sha256_if_restorable(manifest, packed, self._cipher)
        finally:
            packed.unlink(missing_ok=True)
        newest_ms = newest_uptime(await self._history())
        stamp_ms = self._job.job.uptime.now_ms(newest_ms, self._now()) + 1
        await self._destination.put(f"{self._stem}{UPTIME}{stamp_ms}", b"")
        await self._destination.put(self._stem + MANIFEST, manifest.encode())
        return manifest, stamp_ms

    async def verify(self, sent: Manifest) -> None:
        """Download the backup and compare it with the manifest `sent`.

        The previous full backup plus all later changes must give the same content, unless it
        holds a store that was damaged.
        """
        if self._damage:
            raise BackupMismatch(f"{self._job.name.stem} is damaged: {self._damage}")
        require_space(self._path.parent, 2 * sent.size, SPARE_BYTES)
        timeline, backup = await self._stored()
        if not await self._is_stored_as_sent(timeline, backup, sent):
            await self._compare(timeline, backup, sent)
        before = timeline.full_backup_before(backup.index - 1)
        since = ""
        if before is not None:
            window = await self._wait_for_changes(timeline, before)
            if await self._compare_unless_damaged(window, before, sent):
                since = before.name.stem
        if self._job.not_compared:
            raise KvshimError(self._job.not_compared)
        record = json.dumps({"members_compared": sent.members_compared, "changes_since": since})
        await self._destination.put(self._stem + VERIFIED, record.encode() + b"\n")

    async def _is_stored_as_sent(
        self, timeline: Timeline, backup: FullBackup, sent: Manifest
    ) -> bool:
        """True if a download has the very bytes that `send` has checked. Needs no file."""
        digest = hashlib.sha256()
        name = timeline.folder + backup.name.file(encrypted=backup.encrypted)
        await self._destination.stream(name, digest.update, lambda _done, _total: None)
        stored = await manifest_of(self._destination, timeline, backup)
        return stored == sent and digest.hexdigest() == self._packed_sha256

    async def _history(self) -> History:
        """The timelines of the job's history, plus the job's own, even if 0.2.0 created it."""
        job = self._job.job
        own = [
            timeline
            for history in group(await catalog.timelines(self._destination, job.cluster_id))
            for timeline in history.timelines
            if history.id == job.history or timeline.name == self._timeline.name
        ]
        return History(job.cluster_id, job.history, own or [self._timeline])

    async def _stored(self) -> tuple[Timeline, FullBackup]:
        """The uploaded backup, from a fresh listing of the destination."""
        timeline = await catalog.with_full_backups(self._destination, self._timeline)
        for backup in timeline.full_backups:
            if backup.name == self._job.name:
                return timeline, backup
        raise BackupMismatch(
            f"{self._job.name.stem} is missing from the backup destination after its upload"
        )

    async def _wait_for_changes(self, timeline: Timeline, before: FullBackup) -> Timeline:
        """The timeline, once the changes up to this backup are stored or the wait times out."""
        last = self._job.name.at.index
        waited, seconds = 0.0, _POLL_SECONDS
        while True:
            window = await catalog.with_changes(self._destination, timeline, before.index, last)
            sent = any(file.last.index >= last for file in window.changes)
            if sent or waited > CHANGES_SECONDS_MAX + self._job.send_seconds:
                return window
            await asyncio.sleep(seconds)
            waited += seconds
            seconds = max(seconds, waited / 10)

    async def _compare_unless_damaged(
        self, timeline: Timeline, before: FullBackup, sent: Manifest
    ) -> bool:
        """Compare, or return False: a damaged store in `before` says nothing about the new one."""
        if not before.verified and await self._holds_damaged_store(timeline, before):
            return False
        try:
            await self._compare(timeline, before, sent)
        except DestinationError:
            raise
        except Exception:
            # Versions before 0.5.0 verified some damaged stores. A replay on one fails in any way.
            if before.verified and await self._holds_damaged_store(timeline, before):
                self._index = None
                return False
            raise
        return True

    async def _holds_damaged_store(self, timeline: Timeline, backup: FullBackup) -> bool:
        async with self._opened(timeline, backup) as store:
            return bool(find_damage(store))

    @asynccontextmanager
    async def _opened(self, timeline: Timeline, backup: FullBackup) -> AsyncIterator[Store]:
        """An earlier backup may be far larger than the new one, as after a runaway."""
        manifest = await manifest_of(self._destination, timeline, backup)
        require_space(self._path.parent, manifest.size + backup.size, FREE_BYTES_MIN)
        async with opened_backup(
            self._destination,
            timeline,
            backup,
            cipher=self._cipher,
            path=self._path,
            options=SCRATCH_REPLAY,
        ) as store:
            yield store

    async def _compare(self, timeline: Timeline, backup: FullBackup, sent: Manifest) -> None:
        """Raise `BackupMismatch` unless a stored backup and its changes give what was `sent`."""
        last = self._job.name.at.index
        what = backup.name.stem
        async with self._opened(timeline, backup) as store:
            if backup.index < last:
                what += f" with the changes up to entry {last}"
                if problem := await self._replay(timeline, backup, store):
                    raise BackupMismatch(f"{what} cannot be restored: {problem}")
            with store.read() as view:
                run = HashRun.of_revision(view, 0)
            if damage := find_damage(store, hashes=[run]):
                raise BackupMismatch(f"{what} was damaged when read back: {damage}")
            with store.read() as view:
                if hash_rest(view, run.finish(view).hash) != sent.content_hash:
                    raise BackupMismatch(f"{what} had different content when read back")

    async def _replay(self, timeline: Timeline, before: FullBackup, store: Store) -> str:
        """Apply and index the changes up to the new backup. Returns the problem, if any."""
        at = self._job.name.at
        limit = await index_bytes_max(self._destination, timeline, before, self._job.name)
        self._index = IndexUpload(store, before, at, limit, self._index_path)
        replayed = await replay_changes(
            self._destination,
            timeline,
            self._cipher,
            store,
            index=at.index,
            observer=self._index,
            allowed_bytes=_allowed_bytes(store),
            spare_bytes=FREE_BYTES_MIN,
        )
        self._index.finish()
        return replayed.problem


async def founding_in(
    destination: Destination, timeline: Timeline, cipher: Cipher | None, path: Path
) -> int:
    """Read the founding id from a timeline's newest full backup. Raises `KvshimError`."""
    backup = timeline.full_backups[-1]
    manifest = await manifest_of(destination, timeline, backup)
    require_space(path.parent, manifest.size + backup.size, SPARE_BYTES)
    remove_database(path)
    async with opened_backup(
        destination, timeline, backup, cipher=cipher, path=path, options=SCRATCH
    ) as store:
        with store.read() as view:
            return founding_of(view)


def _allowed_bytes(store: Store) -> int:
    """A large store may double in a replay, within a quarter of the disk's spare space.

    Appending versions and checking them is sequential, while removing each is a random write.
    """
    size = store.backend.bytes_in_use
    if size <= CACHED_BYTES_MAX:
        return 0
    return size + min(size, (disk_usage(store.backend.path.parent).free - SPARE_BYTES) // 4)


def _check_local_copy(path: Path, job: UploadJob) -> tuple[Manifest, str]:
    """The manifest without its SHA-256, and any damage that the whole check finds.

    Raises `BackupMismatch` if the copy differs from the members' data.
    """
    with opened_store(path, SCRATCH) as store:
        with store.read() as view:
            revision, compacted = view.revision, view.compact_revision
            starts = {compacted, *(at for _, at in job.hashes)}
            runs = {at: _hash_run(view, Revision(at)) for at in starts}
        damage = find_damage(store, hashes=list(runs.values()))
        with store.read() as view:
            own = {at: run.finish(view).hash for at, run in runs.items()}
            if any(own[at] != hashed for hashed, at in job.hashes):
                raise BackupMismatch(
                    f"the full backup at revision {view.revision} does not match the members' "
                    "data: run `kvshim status`"
                )
            content, keys = hash_rest(view, own[compacted]), view.count(_ALL_KEYS)
    manifest = Manifest(
        revision=revision,
        compact_revision=compacted,
        hash=own[compacted],
        content_hash=content,
        size=path.stat().st_size,
        sha256="",
        cluster_version=job.cluster_version,
        keys=keys,
        members_compared=len(job.hashes),
    )
    return manifest, damage


def _hash_run(view: ReadView, compacted: Revision) -> HashRun:
    """HashKV as computed by a member whose store is compacted at `compacted`."""
    newest = view.revision
    return HashRun(compacted, newest, newest if view.any_alive(newest) else compacted)


def _pack(path: Path, packed: Path, cipher: Cipher | None) -> str:
    """Compress and encrypt a file, and return its SHA-256."""
    descriptor = os.open(packed, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with path.open("rb") as file, os.fdopen(descriptor, "wb") as target:
        source = HashingReader(file)
        frame = cast(BinaryIO, CompressingReader(cast(BinaryIO, source), _LEVEL))
        if cipher is None:
            shutil.copyfileobj(frame, target)
        else:
            cipher.encrypt_file(frame, target)
    return source.digest.hexdigest()
