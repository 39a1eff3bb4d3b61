"""Limits of what one client may cost the server, each with its reason. Pure.

Those without a flag are far above what etcd's clients do. docs/limits.md lists them for operators.
"""

from dataclasses import dataclass
from typing import Final

from kvshim.limits import Limit
from kvshim.serving.transport.http2.wire import ErrorCode, Http2ConnectionError
from raft.transport.rate_limit import Rate, RateLimiter

RAPID_RESET_SECONDS: Final = 0.1
"""A stream that is reset later than this after its headers was cancelled, or has timed out."""

LATE_FRAMES_PER_STREAM: Final = 2
"""Frames that may cross the server's end of a stream: the client's own end, and its reset."""

LATE_FRAMES_MAX: Final = 100_000


@dataclass(frozen=True, slots=True)
class Http2Limits:
    """Per connection, unless stated otherwise."""

    iteration_bytes_max: int = 16 * 1024
    """Bytes of one read that are handled in one loop iteration: a quarter of a megabyte can open
    15,000 streams, which would delay all other clients for a second.
    """

    header_list_bytes_max: int = 64 * 1024
    """Decoded, with 32 bytes a field as HPACK counts. Tokens and metadata take 2 KiB at most."""

    header_block_bytes_max: int = 64 * 1024
    """Encoded, over all CONTINUATION frames: nothing is decoded before the last one."""

    continuations_max: int = 16
    """Frames of one header block: empty CONTINUATION frames would otherwise never end it."""

    upload_bytes_max: int = 32 * 1024 * 1024
    """Requests larger than a stream's window that are received or served at once. Others wait for
    their windows: a client interleaves its requests, so all would be buffered before any ends."""

    stream_window_bytes: int = 256 * 1024
    """Bytes that a client may send on a stream before they are read. Most requests fit into it."""

    connection_window_bytes: int = 1024 * 1024
    """The same for all streams together. Replenished on arrival: no stream delays another."""

    resets: Rate = Rate(burst=10_000, per_second=2_000.0)
    """Streams that the client resets at once and unanswered (rapid reset, CVE-2023-44487), or that
    the server resets for a violation of the protocol. Other cancellations are not limited."""

    settings: Rate = Rate(burst=100, per_second=10.0)
    """SETTINGS frames, each of which needs an acknowledgement. Clients send one or two."""

    pings: Rate = Rate(burst=1_000, per_second=100.0)
    """PING frames that follow no headers or data, where the flag sets no interval between them."""

    idle_frames: Rate = Rate(burst=10_000, per_second=1_000.0)
    """Frames without effect: PRIORITY, unknown types, empty DATA, repeats on closed streams."""

    ping_strikes_max: int = 2
    """Pings that may come too early before the connection ends with too_many_pings (grpc-go)."""

    preface_seconds_max: float = 10.0
    """From the TCP connection to the client's first SETTINGS, without the TLS handshake."""

    handshake_seconds_max: float = 10.0
    """Duration of the TLS handshake."""

    handshakes: Rate = Rate(burst=4, per_second=200.0)
    """TLS handshakes of the whole server. Each takes one or two milliseconds of the event loop, so
    few are done at once; others wait in the kernel. A kube-apiserver opens about a hundred
    connections at start."""

    stall_seconds_max: float = 300.0
    """A stream is reset if its client opens no window for this long while data waits to be sent.
    That data takes memory, and clients resume a watch at their last revision.
    """

    write_seconds_max: float = 60.0
    """The connection is closed if TCP accepts no data for this long: the client is stopped or gone.
    """

    write_buffer_bytes: int = 256 * 1024
    """Bytes that were written and not taken by the socket. Above this, handlers wait and nothing
    more is read, so that a client which does not read answers cannot send requests."""

    send_queue_bytes: int = 64 * 1024
    """Bytes of a stream that wait for its window. Above this, the handler waits."""

    connections_max: int = 20_000
    """For the whole server: `--max-client-connections`."""

    server_streams_max: int = 50_000
    """For all connections together: `--max-client-streams`. As many reset calls of one connection
    may wait for their handlers to end."""

    server_bytes_max: int = 512 * 1024 * 1024
    """For all connections together: `--max-buffer-bytes`. Requests that are incomplete or wait to
    be read, and answers that wait for the windows of their streams."""


class FloodGuard:
    """Counts frames that are limited per client. Raises Http2ConnectionError for one too many."""

    def __init__(self, limits: Http2Limits) -> None:
        self.now = 0.0
        """Monotonic time of the bytes that are being read."""
        self._resets = RateLimiter(limits.resets)
        self._settings = RateLimiter(limits.settings)
        self._idle_frames = RateLimiter(limits.idle_frames)
        self._late_frames = 0

    def stream_opened(self) -> None:
        """Allow the frames that a new stream may leave under way when the server ends it."""
        if self._late_frames < LATE_FRAMES_MAX:
            self._late_frames += LATE_FRAMES_PER_STREAM

    def late_frame(self) -> None:
        """Count a frame on a closed stream."""
        if self._late_frames:
            self._late_frames -= 1
        else:
            self.idle_frame()

    def reset(self) -> None:
        """Count a rapid reset, or one for a violation of the protocol."""
        if self._resets.exceeded(self.now):
            raise Http2ConnectionError(ErrorCode.ENHANCE_YOUR_CALM, "too_many_resets", Limit.FRAMES)

    def settings(self) -> None:
        """Count a SETTINGS frame."""
        if self._settings.exceeded(self.now):
            raise Http2ConnectionError(
                ErrorCode.ENHANCE_YOUR_CALM, "too_many_settings", Limit.FRAMES
            )

    def idle_frame(self) -> None:
        """Count a frame without effect."""
        if self._idle_frames.exceeded(self.now):
            raise Http2ConnectionError(
                ErrorCode.ENHANCE_YOUR_CALM, "too many frames without progress", Limit.FRAMES
            )
