"""Sends snapshots: each on a connection of its own, in chunks, resumed after a break.

Chunks are compressed if the receiver supports that and it makes them smaller. Compressed chunks
then hold more of the file, so that the size on the wire stays the same. Event loop; the file is
read on threads.
"""

import asyncio
import hashlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from google_crc32c import value as crc32c

from raft.pb import peer_pb2 as pb
from raft.transport.compression import packed
from raft.transport.connection import FrameConnection
from raft.transport.dialler import Dialler
from raft.transport.failures import ConnectionEnded, describe
from raft.transport.frames import FrameKind, ProtocolError, frame, parsed
from raft.transport.interrupted import TransferInterrupted
from raft.transport.options import Purpose
from raft.transport.traffic import Timed
from raft.types import LogError, MemberId, SnapshotMeta, Term

CHUNK_DATA_BYTES_MAX: Final = 1 << 20
"""The part of the file in one chunk, however well it compresses."""

SLOW_START_BYTES: Final = 128 << 10
SLOW_START_CHUNK_BYTES: Final = 2 << 10
SLOW_START_CHUNKS_MAX: Final = 256
"""Ends the slow start of a file that compresses to almost nothing."""

RESTARTS_MAX: Final = 3
"""Of the receiver, during one transfer. The leader cannot truncate its log meanwhile."""


class SnapshotOutbox:
    """Sends snapshots as one member."""

    def __init__(self, dialler: Dialler, urls_of: Callable[[MemberId], Sequence[str]]) -> None:
        self._dialler = dialler
        self._options = dialler.options
        self._urls_of = urls_of

    async def send(self, to: MemberId, term: Term, meta: SnapshotMeta, path: Path) -> None:
        """See `PeerTransport.send_snapshot`."""
        await self._tracked(to, partial(self._send, to, term, meta, path))

    async def _tracked(self, to: MemberId, send: Callable[[], Awaitable[None]]) -> None:
        on_done = partial(self._dialler.hooks.timed, to, Timed.SNAPSHOT_SENT)
        with self._dialler.traffic.of(to).snapshots_out.track(on_done):
            await send()

    async def _send(self, to: MemberId, term: Term, meta: SnapshotMeta, path: Path) -> None:
        size, digest = await _measure(path)
        offer = pb.SnapshotOffer(
            leader_term=term,
            index=meta.index,
            term=meta.term,
            voters=sorted(meta.membership.voters),
            learners=sorted(meta.membership.learners),
            ballots=meta.membership.ballots,
            size=size,
            sha256=digest,
        )
        await self._deliver(to, offer, path, [])

    async def _deliver(
        self, to: MemberId, offer: pb.SnapshotOffer, path: Path, breaks: list[float]
    ) -> None:
        """`breaks` has the times at which the receiver went away."""
        furthest, failures, tries = 0, 0, 0
        while True:
            transfer = _Transfer(self._dialler, offer, path)
            try:
                urls = self._urls_of(to)
                if not urls:
                    raise LogError(f"member {to:x} has no peer URL")
                await transfer.run(urls[tries % len(urls)], to)
            except (OSError, ProtocolError) as error:
                failures = 0 if transfer.arrived > furthest else failures + 1
                if failures >= self._options.snapshot_tries:
                    message = f"cannot send the snapshot to member {to:x}: {describe(error)}"
                    if furthest or not breaks:
                        breaks.append(asyncio.get_running_loop().time())
                    if not self._may_resume(offer, breaks):
                        raise OSError(message) from None
                    again = partial(self._deliver, to, offer, path, breaks)
                    raise TransferInterrupted(message, partial(self._tracked, to, again)) from None
            else:
                return
            furthest = max(furthest, transfer.arrived)
            tries += 1
            longest = self._options.retry_seconds_max
            await asyncio.sleep(min(longest, self._options.retry_seconds_min * 4**failures))

    def _may_resume(self, offer: pb.SnapshotOffer, breaks: list[float]) -> bool:
        waited = asyncio.get_running_loop().time() - breaks[-1]
        return (
            offer.size >= self._options.snapshot_resumable_bytes
            and len(breaks) <= RESTARTS_MAX
            and waited < self._options.snapshot_restart_seconds
        )


class _Transfer:
    """The part of a snapshot that goes over one connection."""

    def __init__(self, dialler: Dialler, offer: pb.SnapshotOffer, path: Path) -> None:
        self._dialler = dialler
        self._options = dialler.options
        self._offer = offer
        self._path = path
        self.arrived = 0

    async def run(self, url: str, to: MemberId) -> None:
        """Raises `LogError`, or `OSError` and `ProtocolError` if another attempt may help."""
        connection, _ = await self._dialler.open(url, to, Purpose.SNAPSHOT)
        try:
            connection.write(frame(FrameKind.SNAPSHOT_OFFER, self._offer.SerializeToString()))
            done = await self._progress(connection)
            with await asyncio.to_thread(self._path.open, "rb") as file:
                await self._send_from(connection, file, self.arrived)
            while not done:
                done = await self._progress(connection)
        finally:
            connection.close("the snapshot transfer has ended")

    async def _send_from(self, connection: FrameConnection, file: BinaryIO, offset: int) -> None:
        options = self._options
        clock = asyncio.get_running_loop().time
        began_at, sent = clock(), 0
        chunks = _ChunkReader(file, options.snapshot_chunk_bytes)
        slow_start = _SlowStart()
        await asyncio.to_thread(file.seek, offset)
        while offset < self._offer.size:
            while slow_start.must_wait(self.arrived):
                await self._progress(connection)
            size_max = self._offer.size if slow_start.is_over else SLOW_START_CHUNK_BYTES
            body, size = await asyncio.to_thread(chunks.next, offset, size_max)
            if not size:
                raise LogError(f"{self._path} was truncated while it was being sent")
            connection.write(frame(FrameKind.SNAPSHOT_CHUNK, body))
            offset += size
            sent += len(body)
            slow_start.add(offset, len(body))
            while offset - self.arrived > options.snapshot_window_bytes:
                await self._progress(connection)
            if options.snapshot_bytes_per_second:
                due_at = began_at + sent / options.snapshot_bytes_per_second
                await asyncio.sleep(max(0.0, due_at - clock()))

    async def _progress(self, connection: FrameConnection) -> bool:
        """Receive one progress report; returns whether it was the last."""
        stall_seconds = self._options.snapshot_stall_seconds
        kind, body = await self._dialler.links.receive(connection, stall_seconds)
        progress = parsed(pb.SnapshotProgress, kind, body, FrameKind.SNAPSHOT_PROGRESS)
        if progress.refusal:
            refusal = f"the receiving member reported: {progress.refusal}"
            raise ConnectionEnded(refusal) if progress.retry else LogError(refusal)
        if progress.offset == self._offer.size:  # the receiver's disk is at work
            connection.reported_at = connection.heard_at
        self.arrived = max(self.arrived, min(progress.offset, self._offer.size))
        return progress.done


class _SlowStart:
    """Limits the first bytes in flight to one chunk and a quarter of those sent.

    On a thin link, TCP's first burst would hold up heartbeats for an election timeout, before the
    followers have measured any delay.
    """

    def __init__(self) -> None:
        self._chunks: list[tuple[int, int]] = []
        self._sent = 0

    @property
    def is_over(self) -> bool:
        return self._sent >= SLOW_START_BYTES or len(self._chunks) >= SLOW_START_CHUNKS_MAX

    def add(self, end: int, wire_bytes: int) -> None:
        """Record a chunk that reaches the offset `end` of the file."""
        if not self.is_over:
            self._chunks.append((end, wire_bytes))
            self._sent += wire_bytes

    def must_wait(self, arrived: int) -> bool:
        """Is too much in flight beyond the offset `arrived`?"""
        if self.is_over:
            return False
        in_flight = sum(wire_bytes for end, wire_bytes in self._chunks if end > arrived)
        return in_flight > SLOW_START_CHUNK_BYTES + self._sent // 4


async def _measure(path: Path) -> tuple[int, bytes]:
    """Size and SHA-256, in steps, since a stop waits for the thread."""
    digest, size = hashlib.sha256(), 0

    def read_more() -> int:
        digest.update(data := file.read(CHUNK_DATA_BYTES_MAX))
        return len(data)

    with await asyncio.to_thread(path.open, "rb") as file:
        while more := await asyncio.to_thread(read_more):
            size += more
    return size, digest.digest()


class _ChunkReader:
    """Reads a file as chunks of about `wire_bytes` each. Threads, one at a time."""

    def __init__(self, file: BinaryIO, wire_bytes: int) -> None:
        self._file = file
        self._wire_bytes = self._size = wire_bytes

    def next(self, offset: int, size_max: int) -> tuple[bytes, int]:
        """The encoded chunk at `offset`, the file's current position, and its size in the file."""
        data = self._file.read(min(self._size, size_max))
        chunk = pb.SnapshotChunk(offset=offset, crc=crc32c(data), data=data)
        self._size = self._wire_bytes
        if (smaller := packed(data)) is not None:
            chunk.data, chunk.zstd = smaller, True
            self._size = min(self._wire_bytes * len(data) // len(smaller), CHUNK_DATA_BYTES_MAX)
        return chunk.SerializeToString(), len(data)
