"""A connected socket, with or without TLS, and its protocol. Event loop.

Data goes from the socket to the protocol in one call, and a write goes to the socket at once. A
connection keeps no buffer while it has nothing to send.
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Iterable
from typing import Any, Final

from raft.aio.tls_session import TlsSession
from raft.aio.tracebacks import drop_tracebacks

READ_BYTES: Final = 256 * 1024
HIGH_WATER_BYTES: Final = 64 * 1024

CLOSE_SECONDS_MAX: Final = 30.0
"""How long the other side may take to read the rest after `close`, and with TLS to close too."""


class SocketTransport:
    """It has the methods of `asyncio.Transport`, which a compiled class cannot inherit from.

    `close` and `abort` may be called at any time, and writes after either are dropped.
    """

    def __init__(self, sock: socket.socket, tls: TlsSession | None, protocol: object) -> None:
        """Takes over a non-blocking socket, after the handshake. Call `start` next."""
        self._loop = asyncio.get_running_loop()
        self._sock = sock
        self._descriptor = sock.fileno()
        self._tls = tls
        self._protocol: Any = protocol
        self._extra = _extra_info(sock, tls)
        self._unsent = bytearray()
        self._high_water = HIGH_WATER_BYTES
        self._low_water = HIGH_WATER_BYTES // 4
        self._is_writing_paused = False
        self._is_reading_paused = False
        self._is_input_ended = False
        self._is_closing = False
        self._is_lost = False
        self._close_timer: asyncio.TimerHandle | None = None
        self.on_partial_record: Callable[[], None] | None = None
        """Called for bytes that complete no TLS record. On a thin link, one takes a second."""

    def start(self) -> None:
        """Tell the protocol of the connection, and begin to read."""
        try:
            self._protocol.connection_made(self)
        except Exception as error:
            self._fail(error)
        if self.is_reading():
            self._begin_reading()

    def get_extra_info(self, name: str, default: object = None) -> object:
        return self._extra.get(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_protocol(self) -> object:
        return self._protocol

    # Reading

    def is_reading(self) -> bool:
        return not (self._is_reading_paused or self._is_input_ended or self._is_closing)

    def pause_reading(self) -> None:
        if self.is_reading():
            self._loop.remove_reader(self._descriptor)
        self._is_reading_paused = True

    def resume_reading(self) -> None:
        if self._is_reading_paused:
            self._is_reading_paused = False
            if self.is_reading():
                self._begin_reading()

    def _begin_reading(self) -> None:
        try:
            self._loop.add_reader(self._descriptor, self._on_readable)
        except OSError as error:  # the kernel lacks memory or epoll watches
            self._fail(error)
        if self._tls is not None and self._tls.has_input:
            self._loop.call_soon(self._read_early_records)

    def _read_early_records(self) -> None:
        try:
            if self.is_reading():
                self._receive(b"")
        except Exception as error:
            self._fail(error)

    def _on_readable(self) -> None:
        try:
            data = self._sock.recv(READ_BYTES)
            if not data:
                self._end_input()
            elif not self._is_closing:
                self._receive(data)
        except BlockingIOError:
            pass
        except Exception as error:
            self._fail(error)

    def _receive(self, data: bytes) -> None:
        tls = self._tls
        if tls is None:
            self._protocol.data_received(data)
            return
        try:
            data = tls.decrypt(data)
        except ssl.SSLError:
            self._send_alert(tls)
            raise
        if tls.has_output:
            self._send(tls.take_output())
        if data and not self._is_lost:
            self._protocol.data_received(data)
        elif self.on_partial_record is not None:
            self.on_partial_record()
        if tls.is_ended and not self._is_lost:
            self._end_input()

    def _send_alert(self, tls: TlsSession) -> None:
        """Tell the other side why the connection ends, if the socket takes it at once."""
        try:  # noqa: SIM105 - mypyc compiles this better
            self._sock.send(bytes(self._unsent) + tls.take_output())
        except OSError:
            pass

    def _end_input(self) -> None:
        """The protocol may keep writing; unlike in asyncio, also with TLS (RFC 8446, 6.1)."""
        self._is_input_ended = True
        self._loop.remove_reader(self._descriptor)
        if self._is_closing:
            self._finish_closing()
        elif not self._protocol.eof_received():
            self.close()

    # Writing

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closing or not data:
            return
        whole = data if isinstance(data, bytes) else bytes(data)
        try:
            self._send(whole if self._tls is None else self._tls.encrypt(whole))
        except OSError as error:
            self._fail(error)

    def writelines(self, list_of_data: Iterable[bytes]) -> None:
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return False

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._high_water = HIGH_WATER_BYTES if high is None else high
        self._low_water = self._high_water // 4 if low is None else low
        self._pause_writing_if_full()

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low_water, self._high_water

    def get_write_buffer_size(self) -> int:
        return len(self._unsent)

    def _send(self, data: bytes) -> None:
        sent = 0
        if not self._unsent:
            try:
                sent = self._sock.send(data)
                if sent == len(data):
                    return
            except BlockingIOError:
                pass
            self._loop.add_writer(self._descriptor, self._on_writable)
        self._unsent.extend(memoryview(data)[sent:])
        self._pause_writing_if_full()

    def _pause_writing_if_full(self) -> None:
        if len(self._unsent) > self._high_water and not self._is_writing_paused:
            self._is_writing_paused = True
            self._protocol.pause_writing()

    def _on_writable(self) -> None:
        try:
            del self._unsent[: self._sock.send(self._unsent)]
            if not self._unsent:
                self._loop.remove_writer(self._descriptor)
                if self._is_closing:
                    self._finish_closing()
            if self._is_writing_paused and len(self._unsent) <= self._low_water:
                self._is_writing_paused = False
                self._protocol.resume_writing()
        except BlockingIOError:
            pass
        except Exception as error:
            self._fail(error)

    # Closing

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        """Close the connection once all that was written is sent."""
        if self._is_closing:
            return
        self._is_closing = True
        self._close_timer = self._loop.call_later(CLOSE_SECONDS_MAX, self.abort)
        self._loop.remove_reader(self._descriptor)
        try:
            if self._tls is not None:
                if not self._is_input_ended:  # the other side may be closing with a full buffer too
                    self._loop.add_reader(self._descriptor, self._on_readable)
                self._send(self._tls.close_notify())
            self._finish_closing()
        except OSError:
            self.abort()  # the other side is gone, which is no error at this point

    def abort(self) -> None:
        """Close the connection at once; unsent data is lost."""
        self._lose(None)

    def _finish_closing(self) -> None:
        """With TLS, input is dropped until it ends: a close with unread data would be a reset."""
        if self._unsent:
            return
        if self._tls is None or self._is_input_ended:
            self._lose(None)
        else:
            self._sock.shutdown(socket.SHUT_WR)

    def _fail(self, error: Exception) -> None:
        if not isinstance(error, OSError):
            self._loop.call_exception_handler({"message": "a protocol failed", "exception": error})
        drop_tracebacks(error)
        self._lose(error)

    def _lose(self, error: Exception | None) -> None:
        if self._is_lost:
            return
        self._is_lost = self._is_closing = True
        self._unsent.clear()
        self._loop.remove_reader(self._descriptor)
        self._loop.remove_writer(self._descriptor)
        if self._close_timer is not None:
            self._close_timer.cancel()
            self._close_timer = None
        self._loop.call_soon(self._release, error)

    def _release(self, error: Exception | None) -> None:
        protocol, self._protocol = self._protocol, None
        try:
            protocol.connection_lost(error)
        finally:
            self._sock.close()


def _extra_info(sock: socket.socket, tls: TlsSession | None) -> dict[str, object]:
    extra: dict[str, object] = {"socket": sock}
    if tls is not None:
        # No "sslcontext": asyncio's streams would conclude that they cannot be half closed.
        extra["ssl_object"] = tls.ssl_object
    try:
        extra["sockname"] = sock.getsockname()
        extra["peername"] = sock.getpeername()
    except OSError:
        pass  # the other side has gone already
    return extra
