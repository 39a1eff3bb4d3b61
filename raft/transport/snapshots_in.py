"""Receives snapshots: writes, verifies and syncs their files, and passes them on.

The sender learns that a snapshot has arrived when the receiver has taken it. A leader that
continued earlier would send entries that do not fit yet, and learn that another snapshot is needed.

When a connection breaks, the received part is kept and the sender continues from there. A large
one is kept across a restart too (`kept_snapshots`). Event loop and threads.
"""

import asyncio
import errno
import hashlib
import os
import sys
import time
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from google_crc32c import value as crc32c

from raft.aio.futures import retrieve_error
from raft.core.messages import InstallSnapshot
from raft.fsync import sync_data, sync_file, sync_path
from raft.pb import peer_pb2 as pb
from raft.snapshot_names import RESUMABLE
from raft.transport.compression import unpacked
from raft.transport.connection import FrameConnection
from raft.transport.failures import describe
from raft.transport.frames import FrameKind, frame, parsed
from raft.transport.kept_snapshots import KeptSnapshots, content_number, free_bytes
from raft.transport.links import Links
from raft.transport.options import Identity, Receiver, TransportHooks, TransportOptions
from raft.transport.traffic import Timed, TrafficByMember
from raft.types import Index, LogError, MemberId, Membership, SnapshotCancelled, SnapshotMeta, Term

_OFFER_BYTES_MAX: Final = 64 << 10
_CHUNK_BYTES_MAX: Final = 4 << 20
_PROGRESS_SECONDS: Final = 1.0


class DamagedChunk(Exception):
    """A chunk is not what was sent; the sender may send it again."""


class CannotStore(LogError):
    """This member's disk is full, or fails."""


class PartialSnapshot:
    """The file of a snapshot that is being received. Methods block: for threads, one at a time."""

    def __init__(self, offer: pb.SnapshotOffer, path: Path, sync_bytes: int) -> None:
        """Continues an existing file. Raises `OSError`, and `CannotStore` on a full disk."""
        self.key = snapshot_key(offer)
        self.path = path
        self.size = offer.size
        self.synced_seconds = 0.0
        """Duration of the last sync, which covers the whole file."""
        self._sha256 = offer.sha256
        self._digest = hashlib.sha256()
        self._sync_bytes = sync_bytes
        self._unsynced = 0
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        self.offset = os.lseek(self._file, 0, os.SEEK_END)
        self.hashed = 0
        self._was_kept = self.offset > 0
        free = free_bytes(path.parent) + self.offset
        if free < self.size:
            self.discard()
            raise CannotStore(
                f"not enough disk space for the snapshot: {self.size} bytes needed, {free}"
                " available"
            )

    def take(self, chunk: pb.SnapshotChunk) -> None:
        """Verify and write the next chunk. Raises `DamagedChunk`, `OSError`."""
        data = unpacked(chunk.data, _CHUNK_BYTES_MAX) if chunk.zstd else chunk.data
        if not data or len(data) > self.size - self.offset or crc32c(data) != chunk.crc:
            raise DamagedChunk(f"received a damaged snapshot chunk at byte {self.offset}")
        self.append(data)

    def append(self, data: bytes) -> None:
        """Write the next bytes. Raises `OSError`."""
        view = memoryview(data)
        while view:
            view = view[os.write(self._file, view) :]
        if sys.platform == "linux":  # starts the write, or the sender's disk would idle in a sync
            os.posix_fadvise(self._file, self.offset, len(data), os.POSIX_FADV_DONTNEED)
        if not self._was_kept:
            self._digest.update(data)
            self.hashed += len(data)
        self.offset += len(data)
        self._unsynced += len(data)
        if self._unsynced >= self._sync_bytes:
            # Synced in steps: one large sync would delay those of the log on the same disk.
            sync_data(self._file)
            self._unsynced = 0

    def hash_more(self) -> None:
        """Read a piece of a file that an earlier process began. Raises `OSError`."""
        size = min(_CHUNK_BYTES_MAX, self.offset - self.hashed)
        self._digest.update(os.pread(self._file, size, self.hashed))
        self.hashed += size

    def complete(self) -> Path:
        """Verify and sync the whole file; returns its final path.

        Raises `LogError`, or `DamagedChunk` for a kept file, which a power cut may have damaged.
        """
        if self._digest.digest() != self._sha256:
            failure = DamagedChunk if self._was_kept else LogError
            raise failure("received a damaged snapshot: SHA-256 mismatch")
        began = time.perf_counter()
        sync_file(self._file)
        self.synced_seconds = time.perf_counter() - began
        self.close()
        final = self.path.with_suffix(".received")
        self.path.replace(final)
        sync_path(final.parent)
        return final

    def discard(self) -> None:
        """Delete the file."""
        self.close()
        self.path.unlink(missing_ok=True)

    def close(self) -> None:
        """Close the file, and keep it."""
        file, self._file = self._file, -1
        if file >= 0:
            os.close(file)


class SnapshotInbox:
    """Receives one snapshot at a time from each member."""

    def __init__(
        self,
        me: Identity,
        options: TransportOptions,
        receiver: Receiver,
        traffic: TrafficByMember,
        hooks: TransportHooks,
        *,
        links: Links,
    ) -> None:
        self._me = me
        self._traffic = traffic
        self._links = links
        self._hooks = hooks
        self._options = options
        self._receiver = receiver
        self._parts: dict[MemberId, PartialSnapshot] = {}
        self._locks: dict[MemberId, asyncio.Lock] = {}
        self._kept = KeptSnapshots(options.snapshot_dir)
        self._expiry: asyncio.Task[None] | None = None
        self.storage_failures: dict[MemberId, str] = {}
        """By sender, why its last snapshot could not be stored."""

    async def start(self) -> None:
        """Make the directory, and sort out the files of an earlier process. Raises `LogError`."""
        if await asyncio.to_thread(self._collect):
            self._expiry = asyncio.create_task(self._expire())

    def _collect(self) -> bool:
        directory = self._options.snapshot_dir
        try:
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            return self._kept.collect()
        except OSError as error:
            raise LogError(f"cannot use {directory}: {describe(error)}") from None

    async def _expire(self) -> None:
        await asyncio.sleep(self._options.snapshot_restart_seconds)
        with suppress(OSError, RuntimeError):  # the next start tries again
            await asyncio.to_thread(self._kept.discard)

    async def stop(self) -> None:
        """Delete what is incomplete, unless the next process can resume it."""
        if self._expiry is not None:
            self._expiry.cancel()
            await asyncio.wait((self._expiry,))
        for sender, part in list(self._parts.items()):
            if RESUMABLE.fullmatch(part.path.name):
                self._parts.pop(sender).close()
            else:
                await self._discard(sender)

    async def take(self, connection: FrameConnection, sender: MemberId) -> None:
        """Receive the snapshot on a connection. Raises `OSError`, `ProtocolError`."""
        async with self._locks.setdefault(sender, asyncio.Lock()):
            connection.limit_body(_OFFER_BYTES_MAX)
            kind, body = await self._next(connection)
            offer = parsed(pb.SnapshotOffer, kind, body, FrameKind.SNAPSHOT_OFFER)
            connection.limit_body(_CHUNK_BYTES_MAX)
            try:
                on_done = partial(self._hooks.timed, sender, Timed.SNAPSHOT_RECEIVED)
                with self._traffic.of(sender).snapshots_in.track(on_done):
                    part = await self._receive(connection, sender, offer)
            except (DamagedChunk, SnapshotCancelled) as error:
                _send_progress(connection, refusal=str(error), retry=True)
                await connection.close_after_peer(str(error))
                return
            except LogError as error:
                if isinstance(error, CannotStore):
                    self.storage_failures[sender] = str(error)
                await self._discard(sender)
                _send_progress(connection, refusal=str(error))
                await connection.close_after_peer(str(error))
                return
            _send_progress(connection, offset=part.size, done=True)
            connection.close("the snapshot is complete")
        await self._discard_others()

    async def _receive(
        self, connection: FrameConnection, sender: MemberId, offer: pb.SnapshotOffer
    ) -> PartialSnapshot:
        part = await self._partial(sender, offer)
        _send_progress(connection, offset=part.offset)
        await self._receive_chunks(connection, part)
        path = await self._complete(connection, sender, part)
        self._hooks.timed(sender, Timed.SNAPSHOT_SYNCED, part.synced_seconds)
        del self._parts[sender]
        taking = self._receiver.snapshot_received(self._message(sender, offer), path)
        try:
            await self._report_during(connection, part.size, taking)
        except SnapshotCancelled:
            await asyncio.to_thread(self._kept.add, path)
            raise
        return part

    async def _partial(self, sender: MemberId, offer: pb.SnapshotOffer) -> PartialSnapshot:
        part = self._parts.get(sender)
        if part is not None and part.key == snapshot_key(offer):
            return part
        await self._discard(sender)
        await self._discard_others()  # a dead leader's partial one would use space
        if not 0 < offer.index < 1 << 63 or offer.size > self._options.snapshot_bytes_max:
            raise LogError(
                f"rejected a snapshot of {offer.size} bytes at index {offer.index}: size or index"
                " out of range"
            )
        is_resumable = offer.size >= self._options.snapshot_resumable_bytes
        number = content_number(offer) if is_resumable else offer.index
        path = self._options.snapshot_dir / f"snapshot-{sender:016x}-{number}.part"
        try:
            await asyncio.to_thread(self._kept.claim, path)
            part = await asyncio.to_thread(
                PartialSnapshot, offer, path, self._options.snapshot_sync_bytes
            )
        except OSError as error:
            raise CannotStore(f"cannot store the snapshot: {describe(error)}") from None
        self._parts[sender] = part
        return part

    async def _complete(
        self, connection: FrameConnection, sender: MemberId, part: PartialSnapshot
    ) -> Path:
        try:
            while part.hashed < part.offset:
                await self._on_thread(connection, part.offset, part.hash_more)
                _send_progress(connection, offset=part.offset)
            return await self._on_thread(connection, part.offset, part.complete)
        except DamagedChunk:
            await self._discard(sender)
            raise
        except OSError as error:  # after a failed fsync nothing in the file is reliable
            raise CannotStore(f"cannot store the snapshot: {describe(error)}") from None

    async def _receive_chunks(self, connection: FrameConnection, part: PartialSnapshot) -> None:
        while part.offset < part.size:
            kind, body = await self._next(connection)
            chunk = parsed(pb.SnapshotChunk, kind, body, FrameKind.SNAPSHOT_CHUNK)
            if chunk.offset != part.offset:
                raise DamagedChunk(f"a snapshot chunk is missing at byte {part.offset}")
            try:
                await self._on_thread(connection, part.offset, partial(part.take, chunk))
            except OSError as error:
                full = error.errno in (errno.ENOSPC, errno.EDQUOT)
                reason = "the disk has no space left" if full else describe(error)
                raise CannotStore(f"cannot store the snapshot: {reason}") from None
            _send_progress(connection, offset=part.offset)

    async def _on_thread[Result](
        self, connection: FrameConnection, offset: int, work: Callable[[], Result]
    ) -> Result:
        return await self._report_during(connection, offset, asyncio.to_thread(work))

    async def _report_during[Result](
        self, connection: FrameConnection, offset: int, work: Coroutine[Any, Any, Result]
    ) -> Result:
        """Wait for slow work, whatever happens, and send progress to keep the sender waiting."""
        task = asyncio.create_task(work)
        try:
            while not (await asyncio.wait((task,), timeout=_PROGRESS_SECONDS))[0]:
                _send_progress(connection, offset=offset)
        except asyncio.CancelledError:
            task.add_done_callback(retrieve_error)
            await asyncio.wait((task,))
            raise
        return task.result()

    async def _next(self, connection: FrameConnection) -> tuple[int, bytes]:
        return await self._links.receive(connection, 2 * self._options.snapshot_stall_seconds)

    def _message(self, sender: MemberId, offer: pb.SnapshotOffer) -> InstallSnapshot:
        membership = Membership.of(offer.voters, offer.learners, offer.ballots)
        meta = SnapshotMeta(Index(offer.index), Term(offer.term), membership)
        return InstallSnapshot(sender, MemberId(self._me.member_id), Term(offer.leader_term), meta)

    async def _discard(self, sender: MemberId) -> None:
        part = self._parts.pop(sender, None)
        if part is not None:
            await asyncio.to_thread(part.discard)

    async def _discard_others(self) -> None:
        """Delete the incomplete snapshots of members that are not sending."""
        for sender in list(self._parts):
            if not self._locks[sender].locked():
                await self._discard(sender)


def snapshot_key(offer: pb.SnapshotOffer) -> tuple[int, int, int, bytes]:
    """What identifies a snapshot."""
    return offer.index, offer.term, offer.size, offer.sha256


def _send_progress(
    connection: FrameConnection,
    *,
    offset: int = 0,
    done: bool = False,
    refusal: str = "",
    retry: bool = False,
) -> None:
    progress = pb.SnapshotProgress(
        offset=offset, done=done, refusal=refusal, retry=retry, takes_zstd=True
    )
    connection.write(frame(FrameKind.SNAPSHOT_PROGRESS, progress.SerializeToString()))
