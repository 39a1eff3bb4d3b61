"""Builds a store from a full backup and the entries after it.

Used by restores and verification. The calling thread is the store's only user; other threads
download files meanwhile. A replay stops at a damaged or missing file, and its result
says why.
"""

import asyncio
import hashlib
import shutil
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final, Protocol, cast

from kvshim.backup.destination.destinations import (
    Destination,
    DestinationError,
    LostFile,
    ProgressCallback,
)
from kvshim.backup.destination.local_files import HashingReader, created
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.changes import Changes, TimeMark, decode_changes
from kvshim.backup.layout.encryption import Cipher, KeyFileError
from kvshim.backup.layout.manifest import Manifest, manifest_of
from kvshim.backup.layout.names import FULL_BACKUPS, ChangesName, EntryName
from kvshim.backup.layout.times import latest_time
from kvshim.backup.layout.zstd_frames import StreamDecompressor
from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, StorageError
from kvshim.base.version import FORMAT_VERSION
from kvshim.store.apply.replay import Replay
from kvshim.store.backend.disk_reserve import RESERVE_BYTES, require_space
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store import Store
from raft.interface import Entry
from raft.storage.format import entry_crc

PACKED: Final = ".packed"
"""Suffix of a download that is not decompressed yet."""

FILES_AT_ONCE: Final = 8
"""Files fetched ahead: an hour has 720 files, and an object store takes about 50 ms for each."""

OUTAGE_SECONDS_MAX: Final = 120.0
OUTAGE_RETRY_SECONDS: Final = 2.0
"""Retry a file after a network error: without it, all later changes would be lost."""

_CHUNK_BYTES: Final = 1 << 20


class NewerFormat(KvshimError):
    """A newer version of kvshim wrote the backup."""


class DamagedChanges(DestinationError):
    """One file of changes is unusable, although the destination works."""


class DamagedBackup(DestinationError):
    """The full backup does not match its manifest."""


class NoSpaceToReplay(StorageError):
    """The changes would fill the disk, which a running node may share."""


@dataclass(frozen=True, slots=True)
class ReplayResult:
    """The state of the store after a replay."""

    at: EntryName
    entries: int
    """Number of entries applied."""
    time_ms: int
    """Time of the newest moment that the store holds completely; 0 if there is none."""
    problem: str = ""
    """Why the replay ended early; empty if it did not."""


class ReplayObserver(Protocol):
    """Follows a replay, and may read its store."""

    def at_moment(self, time_ms: int) -> None:
        """All that the store holds was committed before this time."""

    def after_file(self) -> None:
        """A file of changes has been applied."""


def check_format_version(cluster_version: int) -> None:
    """Raise `NewerFormat` for a cluster version that this binary cannot read."""
    if cluster_version > FORMAT_VERSION:
        raise NewerFormat(
            f"the backup has cluster version {cluster_version}, but this kvshim supports only up "
            f"to {FORMAT_VERSION}: restore it with the version of kvshim that wrote it, or a newer "
            "one"
        )


# -- the full backup


async def fetch_full_backup(  # noqa: PLR0917
    destination: Destination,
    timeline: Timeline,
    backup: FullBackup,
    cipher: Cipher | None,
    path: Path,
    on_progress: ProgressCallback = lambda _done, _total: None,
) -> Manifest:
    """Download a full backup and write the original database to the new file `path`.

    The compressed file temporarily needs space next to it. Raises `DamagedBackup`,
    `DestinationError`, `KeyFileError`, `NewerFormat` and `OSError`; then neither file is left.
    """
    manifest = await manifest_of(destination, timeline, backup)
    check_format_version(manifest.cluster_version)
    if backup.encrypted and cipher is None:
        raise KeyFileError("the backup is encrypted: pass --key-file")
    packed = path.with_name(path.name + PACKED)
    packed.unlink(missing_ok=True)
    size = 0

    def fetched(done: int, of: int) -> None:
        nonlocal size
        size = of
        on_progress(done, of + manifest.size)

    def written(done: int) -> None:
        on_progress(size + done, size + manifest.size)

    name = backup.name.file(encrypted=backup.encrypted)
    try:
        await destination.get_file(timeline.folder + name, packed, fetched)
        unpacking = _Decompression(path, manifest.size, written)
        await asyncio.to_thread(unpacking.run, packed, cipher if backup.encrypted else None)
        if damage := _damage(unpacking, manifest):
            raise DamagedBackup(f"{name} is damaged: {damage}")
    except BaseException:
        remove_database(path)
        raise
    finally:
        packed.unlink(missing_ok=True)
    return manifest


@asynccontextmanager
async def opened_backup(
    destination: Destination,
    timeline: Timeline,
    backup: FullBackup,
    *,
    cipher: Cipher | None,
    path: Path,
    options: BackendOptions,
    on_progress: ProgressCallback = lambda _done, _total: None,
) -> AsyncIterator[Store]:
    """A full backup as a store in the new file `path`, which is removed after the block.

    Raises as `fetch_full_backup` and `opened_store` do.
    """
    try:
        await fetch_full_backup(destination, timeline, backup, cipher, path, on_progress)
        with opened_store(path, options) as store:
            yield store
    finally:
        remove_database(path)


def sha256_if_restorable(manifest: Manifest, packed: Path, cipher: Cipher | None) -> str:
    """The file's SHA-256, or "" if `fetch_full_backup` would refuse it. Raises `OSError`."""
    unpacking = _Decompression(None, manifest.size, lambda _: None)
    try:
        with packed.open("rb") as file:
            source = HashingReader(file)
            unpacking.read(cast(BinaryIO, source), cipher)
    except KeyFileError:
        return ""
    return "" if _damage(unpacking, manifest) else source.digest.hexdigest()


class _Decompression:
    """Unpacks a stream into the new file `path`, if given, and computes its size and SHA-256."""

    def __init__(
        self, path: Path | None, bytes_max: int, on_progress: Callable[[int], None]
    ) -> None:
        self._path = path
        self._bytes_max = bytes_max
        self._on_progress = on_progress
        self._file: BinaryIO | None = None
        self.size = 0
        self.digest = hashlib.sha256()
        self.broken = ""

    def run(self, packed: Path, cipher: Cipher | None) -> None:
        """Blocks. Raises `OSError`, and `KeyFileError` for a wrong key."""
        with packed.open("rb") as source:
            self.read(source, cipher)

    def read(self, source: BinaryIO, cipher: Cipher | None) -> None:
        """`run`, for an open file."""
        output = nullcontext() if self._path is None else created(self._path)
        with output as self._file:
            target = cast(BinaryIO, _WriteSink(partial(self._unpack, StreamDecompressor())))
            if cipher is None:
                shutil.copyfileobj(source, target, _CHUNK_BYTES)
                return
            try:
                cipher.decrypt_file(source, target)
            except OSError as error:
                if error.errno is not None:
                    raise
                self.broken = str(error)  # the key is correct, but the encrypted data is damaged

    def _unpack(self, stream: StreamDecompressor, data: bytes) -> None:
        if not self.broken:
            try:
                for piece in stream.pieces(data):
                    self._keep(piece)
            except ValueError as error:
                self.broken = str(error)

    def _keep(self, data: bytes) -> None:
        self.size += len(data)
        if self.size > self._bytes_max:  # damaged data must not fill the disk
            return
        self.digest.update(data)
        if self._file is not None:
            self._file.write(data)
        self._on_progress(self.size)


class _WriteSink:
    """The part of a file's interface that the libraries write to."""

    def __init__(self, take: Callable[[bytes], None]) -> None:
        self._take = take

    def write(self, data: bytes) -> int:
        self._take(data)
        return len(data)

    def flush(self) -> None:
        pass


def _damage(unpacked: _Decompression, manifest: Manifest) -> str:
    if unpacked.broken:
        return unpacked.broken
    if unpacked.size != manifest.size:
        return f"its size is {unpacked.size} bytes, expected {manifest.size}"
    return "" if unpacked.digest.hexdigest() == manifest.sha256 else "SHA-256 checksum mismatch"


# -- the entries after it


async def replay_changes(
    destination: Destination,
    timeline: Timeline,
    cipher: Cipher | None,
    store: Store,
    *,
    index: int | None = None,
    revision: int | None = None,
    on_progress: ProgressCallback = lambda _done, _total: None,
    observer: ReplayObserver | None = None,
    allowed_bytes: int = 0,
    spare_bytes: int = RESERVE_BYTES,
) -> ReplayResult:
    """Apply the changes in a timeline's window after the store's last entry.

    Stops at the entry `index` or at `revision`; without either, applies everything. A damaged file
    is skipped if another file holds the same entries. Raises `DestinationError` if the destination
    does not respond, `NewerFormat`, and any error from applying an entry. Compacted versions stay
    until the store exceeds `allowed_bytes`. Raises `NoSpaceToReplay` once less than `spare_bytes`
    are free: no manifest says how large the store was between two full backups.
    """
    run = _ReplayRun(
        timeline,
        store,
        index,
        revision,
        on_progress,
        observer=observer,
        allowed_bytes=allowed_bytes,
    )
    while chain := run.chain():
        async with aclosing(fetched_changes(destination, timeline, chain, cipher)) as files:
            async for name, changes in files:
                _require_spare(store, spare_bytes)
                if run.take(name, changes):
                    break
                del changes  # before the next file is decoded
        if run.finished:
            break
    return run.result()


def _require_spare(store: Store, spare_bytes: int) -> None:
    """The store is deleted after this error, so the free space of now would only confuse."""
    folder = store.backend.path.parent
    with suppress(StorageError):
        require_space(folder, 0, spare_bytes)
        return
    try:
        store.backend.checkpointer.truncate()  # the replay's own WAL may take that space
        require_space(folder, 0, spare_bytes)
    except StorageError:
        raise NoSpaceToReplay(
            f"not enough disk space in {folder} to replay the changes (stopped at"
            f" {store.backend.bytes_in_use >> 20} MiB, to keep {spare_bytes >> 20} MiB free): free"
            " up space"
        ) from None


class _ReplayRun:
    """One replay, file by file."""

    def __init__(
        self,
        timeline: Timeline,
        store: Store,
        index: int | None,
        revision: int | None,
        on_progress: ProgressCallback = lambda _done, _total: None,
        *,
        observer: ReplayObserver | None,
        allowed_bytes: int,
    ) -> None:
        self._allowed_bytes = allowed_bytes
        self._observer = observer
        self._left = replace(timeline, changes=list(timeline.changes))
        self._store = store
        self._index = index
        self._revision = revision
        self._on_progress = on_progress
        self._replay = Replay(store)
        known = EntryName(store.applied_index, store.applied_term)
        backups = [backup.name.at for backup in timeline.full_backups]
        self._at = next((at for at in backups if at.agrees(known)), known)
        self._first = self._at.index
        last = max((changes.last.index for changes in timeline.changes), default=0)
        self._goal = max(self._first, last if index is None else index)
        self._moments: list[TimeMark] = []
        self._problem = ""
        self.finished = False

    def chain(self) -> Sequence[ChangesName]:
        """Files to apply next, as far as they are known."""
        return self._left.since(self._at.index, self._index)

    def take(self, name: ChangesName, changes: Changes | DamagedChanges) -> bool:
        """Apply a file, or discard it. Returns True if the chain must be recomputed."""
        problem = (
            discontinuity(self._at, name, changes) if isinstance(changes, Changes) else str(changes)
        )
        if problem:
            self._problem = self._problem or problem
            self._left.changes.remove(name)
            return True
        assert isinstance(changes, Changes)
        check_format_version(changes.cluster_version)
        entries = [
            entry for entry in changes.entries if self._index is None or entry.index <= self._index
        ]
        self._apply(entries, changes.moments)
        self._moments.extend(changes.moments)
        store = self._store
        complete = store.applied_index == name.last.index
        self._at = name.last if complete else EntryName(store.applied_index, store.applied_term)
        self._on_progress(self._at.index - self._first, self._goal - self._first)
        return self.finished

    def _apply(self, entries: Sequence[Entry], moments: Sequence[TimeMark]) -> None:
        """Apply a file's entries; for an observer, one moment at a time."""
        if self._observer is not None:
            for moment in moments:
                if moment.index >= self._store.applied_index:
                    up_to_it = entries[: moment.index - entries[0].index + 1]
                    self._replay.apply(up_to_it, revision_max=self._revision)
                    self._observer.at_moment(moment.time_ms)
        self.finished = self._replay.apply(entries, revision_max=self._revision)
        if self._observer is not None:
            self._observer.after_file()
        if self._store.backend.bytes_in_use > self._allowed_bytes:
            self._replay.limit_growth()

    def result(self) -> ReplayResult:
        """How far the replay got."""
        at = self._at
        reached = [moment.time_ms for moment in self._moments if moment.index <= at.index]
        problem = ""
        if self._revision is None and at.index < self._goal:
            problem = self._problem or f"entry {at.index + 1} is missing"
        elif self._revision is not None and not self.finished:
            problem = self._problem
        return ReplayResult(at, at.index - self._first, latest_time(reached or [0]), problem)


def discontinuity(at: EntryName, name: ChangesName, changes: Changes) -> str:
    """Why the file does not continue from the entry `at`; empty if it does."""
    before = changes.previous
    if name.first <= at.index:
        entry = changes.entries[at.index - name.first]
        crc = entry_crc(entry.index, entry.term, entry.data, entry.kind)
        before = EntryName(entry.index, entry.term, crc)
    if before.agrees(at):
        return ""
    return (
        f"{name.file} does not continue the preceding backup file: they disagree on entry "
        f"{at.index}"
    )


async def fetched_changes(
    destination: Destination,
    timeline: Timeline,
    names: Sequence[ChangesName],
    cipher: Cipher | None,
) -> AsyncGenerator[tuple[ChangesName, Changes | DamagedChanges]]:
    """Read files ahead, in order: each file's content, or what is wrong with it.

    Files wait in compressed form, because a busy cluster's files have megabytes of entries each.
    """
    waiting: deque[tuple[ChangesName, asyncio.Task[bytes]]] = deque()
    left = iter(names)
    try:
        while True:
            while len(waiting) < FILES_AT_ONCE and (name := next(left, None)) is not None:
                fetching = asyncio.create_task(_download(destination, timeline, name, cipher))
                waiting.append((name, fetching))
            if not waiting:
                return
            name, fetching = waiting[0]
            try:
                content: Changes | DamagedChanges = _decode(name, await fetching, cipher)
            except DamagedChanges as damage:
                content = damage
            waiting.popleft()
            yield name, content
            del content  # before the next file is decoded
    finally:
        await cancel_and_wait(*(task for _, task in waiting))


async def read_changes(
    destination: Destination, timeline: Timeline, name: ChangesName, cipher: Cipher | None
) -> Changes:
    """A file's content. Raises `DamagedChanges`, or another `DestinationError` on an outage."""
    return _decode(name, await _download(destination, timeline, name, cipher), cipher)


async def _download(
    destination: Destination, timeline: Timeline, name: ChangesName, cipher: Cipher | None
) -> bytes:
    if name.encrypted and cipher is None:
        raise KeyFileError("the backup is encrypted: pass --key-file")
    began = time.monotonic()
    while True:
        try:
            return await destination.get(timeline.folder + name.file)
        except DestinationError as error:
            # This raises if the whole destination is failing, not just one file.
            await destination.files(timeline.folder + FULL_BACKUPS)
            if isinstance(error, LostFile) or time.monotonic() > began + OUTAGE_SECONDS_MAX:
                raise DamagedChanges(str(error)) from error
            await asyncio.sleep(OUTAGE_RETRY_SECONDS)


def _decode(name: ChangesName, data: bytes, cipher: Cipher | None) -> Changes:
    try:
        return decode_changes(name, data, cipher)  # quicker than waking a thread
    except (DestinationError, KeyFileError) as error:
        raise DamagedChanges(f"{name.file}: {error}") from error
