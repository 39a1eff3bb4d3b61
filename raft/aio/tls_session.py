"""One connection's TLS, by Python's `ssl`: bytes in, bytes out. No I/O.

OpenSSL's memory buffers keep the size of the most that they ever held, so data passes through them
in pieces.
"""

import ssl
from collections.abc import Callable
from typing import Any, Final

from raft.aio.python_version import TESTED_PYTHON

RECORD_BYTES: Final = 16 * 1024
"""The most data in one record, so a read of this size leaves nothing behind in OpenSSL."""

PIECE_BYTES: Final = 32 * 1024


class TlsSession:
    """Encrypts and decrypts. The methods raise `ssl.SSLError`, after which the session is dead."""

    def __init__(self, context: ssl.SSLContext, server_hostname: str | None) -> None:
        """Without a host name, this is the server's side."""
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self.ssl_object = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname is None, server_hostname
        )
        native: Any = self.ssl_object
        if TESTED_PYTHON:
            native = getattr(native, "_sslobj", native)  # the same, without a frame
        self._read: Callable[[int], bytes] = native.read
        self._write: Callable[[bytes | memoryview], int] = native.write
        self.is_ended = False
        """Whether the other side has sent its close_notify."""

    def shake_hands(self, received: bytes) -> bool:
        """Continue the handshake; whether it is complete. Send `take_output` in either case."""
        self._incoming.write(received)
        try:
            self.ssl_object.do_handshake()
        except ssl.SSLWantReadError:
            return False
        return True

    def decrypt(self, received: bytes) -> bytes:
        """The data of all records that are complete. Send `take_output` if `has_output`."""
        parts: list[bytes] = []
        if len(received) <= PIECE_BYTES:
            self._incoming.write(received)
            self._read_records(parts)
        else:
            view = memoryview(received)
            for start in range(0, len(received), PIECE_BYTES):
                self._incoming.write(view[start : start + PIECE_BYTES])
                self._read_records(parts)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def encrypt(self, data: bytes) -> bytes:
        """The records for `data`."""
        written = self._write(data if len(data) <= PIECE_BYTES else data[:PIECE_BYTES])
        if written == len(data):
            return self.take_output()
        records, view = [self.take_output()], memoryview(data)
        while written < len(data):
            written += self._write(view[written : written + PIECE_BYTES])
            records.append(self.take_output())
        return b"".join(records)

    def close_notify(self) -> bytes:
        """The record that ends this side's data. Unread records are dropped."""
        self._incoming.read()
        try:  # noqa: SIM105 - mypyc compiles this better
            self.ssl_object.unwrap()
        except ssl.SSLWantReadError:
            pass  # it does not wait for the other side's
        return self.take_output()

    @property
    def has_input(self) -> bool:
        """Whether records came together with the end of the handshake; `decrypt` returns them."""
        return self._incoming.pending > 0

    @property
    def has_output(self) -> bool:
        """Whether TLS has something of its own to send, such as the answer to a key update."""
        return self._outgoing.pending > 0

    def take_output(self) -> bytes:
        """What has to be sent."""
        return self._outgoing.read()

    def _read_records(self, parts: list[bytes]) -> None:
        """Asks first whether there is more: an exception costs as much as a short record."""
        try:
            while self._incoming.pending and not self.is_ended:
                if data := self._read(RECORD_BYTES):
                    parts.append(data)
                else:
                    self.is_ended = True
        except ssl.SSLWantReadError:
            pass  # OpenSSL keeps the beginning of the next record
        except ssl.SSLZeroReturnError:
            self.is_ended = True  # after this side's own close_notify
