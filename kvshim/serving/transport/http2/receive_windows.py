"""Flow control of received data: windows, their replenishment, and backpressure on large requests.

The connection's window is replenished on arrival, so that no stream delays another. A stream's
window is replenished for everything but messages that its handler has yet to take. Requests
that need more than one window are queued: each waits until earlier ones are answered. No I/O.
"""

from kvshim.serving.transport.http2 import frames
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.messages import PREFIX_BYTES
from kvshim.serving.transport.http2.sender import FrameSender
from kvshim.serving.transport.http2.stream import CLIENT_ENDS, Stream, StreamState, StreamTable
from kvshim.serving.transport.http2.wire import ErrorCode, Http2ConnectionError, Http2StreamError


class ReceiveWindows:
    """The receiving windows of one connection and its streams."""

    def __init__(self, limits: Http2Limits, streams: StreamTable, sender: FrameSender) -> None:
        self._streams = streams
        self._sender = sender
        self._size = limits.connection_window_bytes
        self._window = self._size
        self._stream_size = limits.stream_window_bytes
        self._upload_bytes_max = limits.upload_bytes_max

    def received(self, size: int) -> None:
        """Count received bytes with padding; Http2ConnectionError if they overrun the window."""
        self._window -= size
        if self._window < self._size // 2:
            if self._window < 0:
                raise Http2ConnectionError(
                    ErrorCode.FLOW_CONTROL_ERROR, "connection window overrun"
                )
            self._sender.control(frames.window_update(0, self._size - self._window))
            self._window = self._size

    def received_on(self, stream: Stream, size: int) -> None:
        stream.receive_window -= size
        if stream.receive_window < 0:
            raise Http2StreamError(stream.id, ErrorCode.FLOW_CONTROL_ERROR, "stream window overrun")

    def withhold(self, stream: Stream, message_bytes: int) -> None:
        """Count a message that waits for its handler."""
        stream.withheld += message_bytes + PREFIX_BYTES

    def consumed(self, stream: Stream, message_bytes: int) -> None:
        """Note that a handler took a message; its stream may have ended."""
        if stream.withheld and stream.state != StreamState.CLOSED:
            stream.withheld -= message_bytes + PREFIX_BYTES
            self.replenish(stream)

    def replenish(self, stream: Stream) -> None:
        """Replenish a stream's window if worth a frame.

        To be called after every change of what the stream holds.
        """
        held = stream.withheld + stream.reader.held
        if held or stream.held:
            self._streams.held += held - stream.held
            stream.held = held
        if stream.state not in CLIENT_ENDS:
            return
        missing = self._stream_size - stream.receive_window - stream.withheld
        if missing < self._stream_size // 2:
            return
        is_large = stream.reader.missing > stream.receive_window
        if is_large and not (stream.withholds or stream.upload_bytes):
            self._streams.waiting_uploads[stream] = None
            self.resume_uploads()
        else:
            stream.receive_window += missing
            self._sender.control(frames.window_update(stream.id, missing))

    def resume_uploads(self) -> None:
        """Replenish the windows of waiting requests, as far as the limit allows."""
        streams = self._streams
        while streams.waiting_uploads and streams.upload_bytes < self._upload_bytes_max:
            stream = next(iter(streams.waiting_uploads))
            del streams.waiting_uploads[stream]
            stream.upload_bytes = max(1, stream.reader.held + stream.reader.missing)
            streams.upload_bytes += stream.upload_bytes
            self.replenish(stream)
