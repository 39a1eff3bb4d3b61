"""Clients on bare sockets, which can stop at any byte. Test's thread."""

import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import hpack
from google.protobuf.message import Message

from kvshim.serving.transport.http2.wire import PREFACE

SECONDS_MAX = 30.0

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
CANCEL = 8
FRAME_BYTES_MAX = 16_384


@dataclass(frozen=True, slots=True)
class Port:
    """A port of a node on this machine."""

    number: int
    tls: ssl.SSLContext | None = None

    def tcp(self) -> socket.socket:
        sock = socket.create_connection(("127.0.0.1", self.number), SECONDS_MAX)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return sock

    def send(self, data: bytes) -> socket.socket:
        """A new connection, with TLS if the port has it, on which `data` was sent."""
        sock = self.tls.wrap_socket(self.tcp()) if self.tls else self.tcp()
        sock.sendall(data)
        return sock


def reset(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


def read_to_end(sock: socket.socket) -> bytes:
    """All that comes until the node closes the connection."""
    data = b""
    with sock, suppress(ConnectionError, ssl.SSLError):
        while more := sock.recv(1 << 16):
            data += more
    return data


def expect(sock: socket.socket, text: bytes) -> socket.socket:
    """Read until `text` has come."""
    data = b""
    while text not in data:
        more = sock.recv(1 << 16)
        if not more:
            raise EOFError(f"no {text!r} in {data[:500]!r}")
        data += more
    return sock


def client_hello() -> bytes:
    """The first half of a TLS handshake."""
    outgoing = ssl.MemoryBIO()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), outgoing, False, "a")
    with suppress(ssl.SSLWantReadError):
        tls.do_handshake()
    return outgoing.read()


def post(path: str, body: str, *headers: str) -> bytes:
    head = (f"POST {path} HTTP/1.1", "Host: localhost", f"Content-Length: {len(body)}", *headers)
    return "\r\n".join((*head, "", body)).encode()


def frame(kind: int, flags: int, stream: int, body: bytes = b"") -> bytes:
    return len(body).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + body


def message(request: Message | bytes) -> bytes:
    """A request with gRPC's prefix."""
    data = request if isinstance(request, bytes) else request.SerializeToString()
    return struct.pack(">BI", 0, len(data)) + data


class Http2:
    """One connection with one call at a time. Its streams take 64 KiB of an answer, no more."""

    def __init__(self, port: Port) -> None:
        window = frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))
        self.sock = port.send(PREFACE + frame(SETTINGS, 0, 0) + window)
        self._encoder, self._decoder = hpack.Encoder(), hpack.Decoder()
        self._stream = -1
        self._unread = b""

    def call(self, path: str, body: bytes, *, ends: bool = True, **headers: str) -> Http2:
        self._stream += 2
        fields = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "localhost"}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        fields |= {name.replace("_", "-"): value for name, value in headers.items()}
        data = frame(HEADERS, END_HEADERS, self._stream, self._encoder.encode(fields))
        assert len(body) <= FRAME_BYTES_MAX
        self.sock.sendall(data + frame(DATA, END_STREAM if ends else 0, self._stream, body))
        return self

    def first_answer(self) -> Http2:
        assert next(self._answers()) == {}, "the call ended without an answer"
        return self

    def status(self) -> int:
        """Wait for the end of the call. Returns its gRPC status, or else that of HTTP."""
        fields = next(each for each in self._answers() if each)
        return int(fields.get("grpc-status") or fields[":status"])

    def cancel(self) -> None:
        self.sock.sendall(frame(RST_STREAM, 0, self._stream, CANCEL.to_bytes(4)))

    def _answers(self) -> Iterator[dict[str, str]]:
        """Yields nothing but `{}` for data of the call, and all its headers at its end."""
        fields: dict[str, str] = {}
        while True:
            head = self._read(9)
            kind, flags, stream = struct.unpack(">BBI", head[3:])
            body = self._read(int.from_bytes(head[:3]))
            assert kind != GOAWAY, body
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.sock.sendall(frame(kind, ACK, 0, body if kind == PING else b""))
            decoded = dict(self._decoder.decode(body)) if kind == HEADERS else {}
            if stream == self._stream:
                assert kind != RST_STREAM, body
                fields |= decoded
                if kind in (HEADERS, DATA) and flags & END_STREAM:
                    yield fields
                elif kind == DATA:
                    yield {}

    def _read(self, count: int) -> bytes:
        while len(self._unread) < count:
            more = self.sock.recv(1 << 16)
            if not more:
                raise EOFError("the node closed the connection")
            self._unread += more
        data, self._unread = self._unread[:count], self._unread[count:]
        return data
