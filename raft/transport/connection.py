"""One TCP or TLS connection that carries frames. Event loop.

After `deliver_to`, a callback gets all frames of one read at once. Until then they wait for
`receive`. While many wait, nothing is read from the socket, so that TCP holds back the sender.

A ping waits behind a long transfer, so the receiver reports its progress unasked: by a pong whose
body holds the milliseconds that the current frame has taken.
"""

import asyncio
import socket
import ssl
from collections import deque
from collections.abc import Callable, Sequence
from math import inf
from typing import Final

from raft.aio.socket_transport import SocketTransport
from raft.transport.failures import ConnectionEnded, describe
from raft.transport.frames import Frame, FrameKind, FrameReader, ProtocolError, frame
from raft.transport.options import PeerCertificate
from raft.transport.traffic import Traffic

HELLO_BYTES_MAX: Final = 4_096
"""The largest frame before the handshake has ended."""

_INBOX_BYTES_MAX: Final = 2 << 20
_WRITE_BUFFER_BYTES: Final = 1 << 20

_PING_KIND: Final[int] = FrameKind.PING.value
_PONG_KIND: Final[int] = FrameKind.PONG.value
_PING: Final = frame(FrameKind.PING)
_PONG: Final = frame(FrameKind.PONG)

_REPORT_AFTER_BYTES: Final = 256 << 10
_REPORT_SECONDS: Final = 0.2
"""A frame that takes longer than this is reported, and again at this interval."""

_PING_LATE_SECONDS: Final = 1.25
_PING_LATE_BYTES: Final = 4 << 10
"""Many small frames are reported if they hold up the ping that comes each second."""

_BURST_BYTES: Final = 32 << 10
"""The wait before a read of this size was a pause of a process, and does not count for the link."""

DELAY_FACTOR: Final = 4
"""Silence may last this many times a link's delay: a packet that is lost twice takes that long."""

STALL_SECONDS: Final = 10.0
"""The most silence that a link explains while no transfer moves."""

CLOSE_SECONDS_MAX: Final = 1.0
"""How long the other side may take to read what was written before the close."""


class FrameConnection:
    """Frames in, frames out. It ends once, with a `reason`, and then sets `closed`.

    It has the methods of `asyncio.Protocol`, and mypyc compiles it better without that base.
    """

    def __init__(self, on_round_trip: Callable[[float], None] | None = None) -> None:
        """`on_round_trip` gets the seconds from each `ping` to its answer."""
        loop = asyncio.get_running_loop()
        self._loop = loop
        self._reader = FrameReader(HELLO_BYTES_MAX)
        self._transport: asyncio.Transport | None = None
        self._inbox: deque[Frame] = deque()
        self._inbox_bytes = 0
        self._arrived = asyncio.Event()
        self._writable = asyncio.Event()
        self._writable.set()
        self._unanswered_bytes = 0
        self._on_frames: Callable[[list[Frame]], None] | None = None
        self._on_writable: Callable[[], None] | None = None
        self._on_ended: Callable[[str], None] | None = None
        self.closed = asyncio.Event()
        self.reason = ""
        self.traffic: Traffic | None = None
        """Counts the connection's bytes; set once the member is known."""
        self._on_round_trip = on_round_trip
        self._pinged_at = 0.0
        self.heard_at = loop.time()
        self.made_at = self._answered_at = self.heard_at
        self.frame_began_at = inf
        """When the first byte of the incomplete frame arrived, if there is one."""
        self.reports_progress = False
        self.reported_at = -inf
        """When the other side last reported progress."""
        self._slowest_seconds = self._slowest_until = 0.0
        self.unregister: Callable[[FrameConnection], object] | None = None
        """Called at the end, for `Links`."""

    # Callbacks of asyncio

    def connection_made(self, transport: asyncio.Transport) -> None:
        self._transport = transport
        self.sock: socket.socket = transport.get_extra_info("socket")
        _watch_records(transport, self._partial_record)
        self._transport.set_write_buffer_limits(high=_WRITE_BUFFER_BYTES)
        self.heard_at = self._loop.time()
        if self.reason:
            self._transport.abort()

    def data_received(self, data: bytes) -> None:
        now: float = self._loop.time()
        if len(data) >= _BURST_BYTES:
            self.frame_began_at += now - self.heard_at
        self.heard_at = now
        if self.traffic is not None:
            self.traffic.received_bytes += len(data)
        try:
            frames = self._answer_pings(len(data), self._reader.feed(data))
            if self._on_frames is not None:
                if frames:
                    self._on_frames(frames)
                return
        except ProtocolError as error:
            self.abort(str(error))
            return
        self._enqueue(frames)

    def _partial_record(self) -> None:
        self.heard_at = self._loop.time()
        self.frame_began_at = min(self.frame_began_at, self.heard_at)
        self._report_progress()

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()
        if self._on_writable is not None:
            self._on_writable()

    def eof_received(self) -> None:
        """The transport closes the connection, and calls `connection_lost`."""

    def connection_lost(self, exc: Exception | None) -> None:
        self._ended(describe(exc) if exc else "the other side closed the connection")

    # For the connection's owner

    @property
    def writable(self) -> bool:
        """Whether a write would go to the socket instead of piling up."""
        return self._writable.is_set() and not self.reason

    async def wait_writable(self) -> None:
        """Wait until earlier writes no longer pile up, or the connection has ended."""
        while not self.writable and not self.reason:
            await self._writable.wait()

    @property
    def transfer_seconds(self) -> float:
        """How long the slowest recent frame, in or out, has taken so far. Any thread."""
        return self._slowest_seconds if self._loop.time() < self._slowest_until else 0.0

    @property
    def certificate(self) -> PeerCertificate | None:
        """The other side's certificate, if it showed one and TLS verified it."""
        assert self._transport is not None
        tls: ssl.SSLObject | None = self._transport.get_extra_info("ssl_object")
        if tls is None or tls.context.verify_mode is ssl.CERT_NONE:
            return None
        try:
            der = tls.getpeercert(binary_form=True)
        except ValueError:  # after a damaged record, OpenSSL no longer counts the handshake as done
            raise ConnectionEnded("TLS failed after the handshake") from None
        return PeerCertificate(der) if der else None

    @property
    def encrypted(self) -> bool:
        """Whether the connection uses TLS."""
        assert self._transport is not None
        return self._transport.get_extra_info("ssl_object") is not None

    def limit_body(self, body_bytes_max: int) -> None:
        """Set the largest body that is accepted from here on."""
        self._reader.body_bytes_max = body_bytes_max

    def deliver_to(
        self,
        on_frames: Callable[[list[Frame]], None],
        *,
        on_ended: Callable[[str], None] | None = None,
        on_writable: Callable[[], None] | None = None,
    ) -> None:
        """Pass frames to `on_frames`, first those that wait. Raises `ProtocolError`.

        `on_ended` gets the reason when the connection ends later. `on_writable` is called whenever
        the socket accepts data again.
        """
        waiting = list(self._inbox)
        self._inbox.clear()
        self._inbox_bytes = 0
        self._on_frames = on_frames
        self._on_ended, self._on_writable = on_ended, on_writable
        if waiting:
            on_frames(waiting)
        if self.reason:
            self._forget_owner()
        self._resume_reading()

    async def receive(self) -> Frame:
        """The next frame. Raises `ConnectionEnded`."""
        while not self._inbox:
            if self.reason:
                raise ConnectionEnded(self.reason)
            self._arrived.clear()
            await self._arrived.wait()
        kind, body = self._inbox.popleft()
        self._inbox_bytes -= len(body)
        if self._inbox_bytes < _INBOX_BYTES_MAX // 2:
            self._resume_reading()
        return kind, body

    def write(self, data: bytes) -> None:
        """Send whole frames; nothing happens on a connection that has ended."""
        if self._transport is not None and not self.reason:
            self._transport.write(data)
            if self.traffic is not None:
                self.traffic.sent_bytes += len(data)

    def write_all(self, pieces: Sequence[bytes]) -> None:
        """Send frames in pieces by one write: TLS would encrypt each piece by itself."""
        self.write(b"".join(pieces))

    def ping(self) -> None:
        """Send a ping."""
        self._pinged_at = self._loop.time()
        self.write(_PING)

    def abort(self, reason: str) -> None:
        """Close the connection at once; data that was not sent yet is lost."""
        if self._transport is not None:
            self._transport.abort()
        self._ended(reason)

    def close(self, reason: str) -> None:
        """Close the connection after sending what was written; abort it if the other side hangs."""
        if self._transport is not None and not self.reason:
            self._transport.close()
            self._loop.call_later(CLOSE_SECONDS_MAX, self._transport.abort)
        self._ended(reason)

    def detach(self) -> asyncio.Transport:
        """Hand the transport to the caller. Further data on it is not read as frames."""
        transport = self._transport
        if transport is None or self.reason:
            raise ConnectionEnded(self.reason)
        transport.resume_reading()
        self._ended("the connection was handed over")
        self._transport = None
        return transport

    async def close_after_peer(self, reason: str) -> None:
        """Close the connection once the other side has closed it, or after `CLOSE_SECONDS_MAX`.

        For a last message amid the other side's data: closing a socket with unread data resets the
        connection, and the message would be lost.
        """
        self._on_frames = _ignore
        self._inbox.clear()
        self._resume_reading()
        timer = self._loop.call_later(CLOSE_SECONDS_MAX, self.abort, reason)
        await self.closed.wait()
        timer.cancel()

    def _ended(self, reason: str) -> None:
        if self.reason:
            return
        self.reason = reason
        self.closed.set()
        self._arrived.set()
        self._writable.set()
        _watch_records(self._transport, None)
        if self.unregister is not None:
            self.unregister(self)
        if self._on_ended is not None:
            self._on_ended(reason)
        self._forget_owner()

    def _forget_owner(self) -> None:
        """The callbacks refer to this connection, which would wait for the garbage collector."""
        self._on_ended = self._on_writable = None
        if self._on_frames is not None:
            self._on_frames = _ignore

    def _answer_pings(self, size: int, frames: list[Frame]) -> list[Frame]:
        """Answer pings or report progress, and return the other frames."""
        self._unanswered_bytes += size
        if frames:
            self.frame_began_at = inf
        if self._reader.is_within_frame:
            self.frame_began_at = min(self.frame_began_at, self.heard_at)
        pinged = False
        others: list[Frame] = []
        for each in frames:
            if each[0] == _PING_KIND:
                pinged = True
            elif each[0] != _PONG_KIND:
                others.append(each)
            elif each[1]:
                self.reported_at = self.heard_at
                self._note_transfer(int.from_bytes(each[1][:4]) / 1_000)
            else:
                self._measure_round_trip()
        if pinged:
            self._answer(_PONG)
        else:
            self._report_progress()
        return others

    def _report_progress(self) -> None:
        frame_seconds = max(0.0, self.heard_at - self.frame_began_at)
        if frame_seconds:
            self._note_transfer(frame_seconds)
        silent_seconds, size = self.heard_at - self._answered_at, self._unanswered_bytes
        if self.reports_progress and (
            size >= _REPORT_AFTER_BYTES
            or (silent_seconds >= _REPORT_SECONDS and frame_seconds >= _REPORT_SECONDS)
            or (silent_seconds >= _PING_LATE_SECONDS and size >= _PING_LATE_BYTES)
        ):
            self._answer(frame(_PONG_KIND, int(frame_seconds * 1_000).to_bytes(4)))

    def _note_transfer(self, seconds: float) -> None:
        """A slow frame is remembered for a while, since the packets that it displaced come late."""
        if seconds >= self.transfer_seconds:
            self._slowest_seconds = seconds
            self._slowest_until = self.heard_at + min(DELAY_FACTOR * seconds, STALL_SECONDS)

    def _answer(self, pong: bytes) -> None:
        self._unanswered_bytes, self._answered_at = 0, self.heard_at
        self.write(pong)

    def _measure_round_trip(self) -> None:
        pinged_at, self._pinged_at = self._pinged_at, 0.0
        if pinged_at and self._on_round_trip is not None:
            self._on_round_trip(self.heard_at - pinged_at)

    def _enqueue(self, frames: list[Frame]) -> None:
        self._inbox.extend(frames)
        self._inbox_bytes += sum(len(body) for _, body in frames)
        if self._inbox_bytes > _INBOX_BYTES_MAX or len(self._inbox) > 1_000:
            assert self._transport is not None
            self._transport.pause_reading()
        self._arrived.set()

    def _resume_reading(self) -> None:
        if self._transport is not None and not self.reason:
            self._transport.resume_reading()


def _watch_records(transport: object, on_partial: Callable[[], None] | None) -> None:
    if isinstance(transport, SocketTransport):
        transport.on_partial_record = on_partial


def _ignore(frames: list[Frame]) -> None:
    """Frames that come after the last message are of no use."""
