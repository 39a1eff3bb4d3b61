"""The fuzzing targets: a function for each parser of untrusted bytes, with its invariants.

A target takes bytes and returns. Whatever it raises is a finding. Only the errors that a parser may
report are caught here. Pure code except for `http_1`, which needs an event loop, and
`dqlite`, which needs temporary files.
"""

import asyncio
import re
from collections.abc import Callable, Iterator
from typing import Any

from hpack import Decoder, HPACKError

from conformance.fuzz.dqlite_files import dqlite
from kvshim.base.errors import RequestError
from kvshim.base.requests import read_txn
from kvshim.limits import LimitHits
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.gateway.mapping import parse, to_json
from kvshim.serving.gateway.values import NotJson, ValueReader
from kvshim.serving.http.connection import HttpConnection as Http1Connection
from kvshim.serving.http.limits import HttpLimits as Http1Limits
from kvshim.serving.transport.codec import decode
from kvshim.serving.transport.http2.events import Event
from kvshim.serving.transport.http2.fields import FieldDecoder
from kvshim.serving.transport.http2.limits import Http2Limits
from kvshim.serving.transport.http2.messages import GZIP, MessageReader
from kvshim.serving.transport.http2.wire import PREFACE, Http2ConnectionError
from kvshim.serving.transport.http_exchange import Exchange
from kvshim.serving.transport.protocol_detect import ProtocolDetector
from tests.serving.transport.http2.peer import Peer
from tests.serving.transport.http2.sessions import answer_everything, check
from tests.serving.transport.serving import LogBook
from tests.support.messages import pattern, wording
from tests.support.plain_commands import check as check_command
from tests.support.plain_requests import READERS
from tests.support.plain_requests import check as check_request

MESSAGE_BYTES_MAX = 4096
HEADER_LIST_BYTES_MAX = Http2Limits().header_list_bytes_max

OUTPUT_BYTES_MIN = 64 * 1024
OUTPUT_FACTOR_MAX = 64
"""Output that a server may owe for each received byte: a refusal has 200 bytes, a request 12."""

OURS_ALONE = (
    wording("http2.late_table_size"),
    wording("http2.too_many_table_sizes"),
    wording("http2.headers_too_large"),
)
"""Errors of limits that the hpack library does not have."""

LOOP = asyncio.new_event_loop()


def connection(data: bytes) -> None:
    """A server that answers everything keeps its invariants and limits its output."""
    peer = _peer()
    for piece in _pieces(data):
        answer_everything(peer, peer.send(piece))
        peer.connection.sender.pump(1 << 20)
        check(peer)
    peer.connection.reset_stalled(peer.now + 1000)
    check(peer)
    owed = sum(map(len, peer.connection.sender.take()))
    assert owed <= OUTPUT_BYTES_MIN + OUTPUT_FACTOR_MAX * len(data), owed


def chunk_borders(data: bytes) -> None:
    """The chunks in which TCP delivers the bytes affect neither events nor output."""
    whole, cut = _peer(), _peer()
    at_once = list(map(_comparable, whole.send(data[1:])))
    piecewise = [_comparable(event) for piece in _pieces(data) for event in cut.send(piece)]
    assert at_once == piecewise
    assert b"".join(whole.connection.sender.take()) == b"".join(cut.connection.sender.take())


def fields(data: bytes) -> None:
    """kvshim's decoder and the library's read the same fields from the blocks of a connection."""
    ours = FieldDecoder(HEADER_LIST_BYTES_MAX)
    theirs = Decoder(max_header_list_size=HEADER_LIST_BYTES_MAX)
    for block in _blocks(data):
        expected: list[tuple[bytes, bytes]] | None
        try:
            expected = [(bytes(n), bytes(v)) for n, v in theirs.decode(block, raw=True)]
        except HPACKError, IndexError, ValueError:
            expected = None
        try:
            read = ours.decode(block)
        except Http2ConnectionError as caught:
            fault = caught.text
        else:
            fault = ""
        if fault:
            assert expected is None or re.match(pattern(*OURS_ALONE), fault), (fault, expected)
            return
        assert read == expected
        assert sum(len(n) + len(v) + 32 for n, v in read) <= HEADER_LIST_BYTES_MAX


def messages(data: bytes) -> None:
    """gRPC messages in DATA frames, also compressed: none is too large, and all are decoded."""
    reader = MessageReader(MESSAGE_BYTES_MAX, GZIP)
    try:
        for piece in _pieces(data):
            for message in reader.read(piece):
                assert len(message) <= MESSAGE_BYTES_MAX
                decode(read_txn, message, MESSAGE_BYTES_MAX)
            assert reader.held <= MESSAGE_BYTES_MAX + 5
    except RequestError:
        pass


def first_bytes(data: bytes) -> None:
    """HTTP/2 after its whole preface, undecided while that may still come, else HTTP/1.1."""
    LOOP.run_until_complete(_first_bytes(data))


async def _first_bytes(data: bytes) -> None:
    given: list[tuple[str, bytes]] = []
    protocol = ProtocolDetector(
        lambda _, first: given.append(("2", first)),
        lambda _, first: given.append(("1", first)),
        set(),
        60.0,
    )
    protocol.connection_made(_Transport())
    came = b""
    for piece in _pieces(data):
        if given:
            break
        came += piece
        protocol.data_received(piece)
    protocol.connection_lost(None)
    if came.startswith(PREFACE):
        assert given == [("2", came)]
    elif PREFACE.startswith(came):
        assert given == []
    else:
        assert given == [("1", came)]


def http_1(data: bytes) -> None:
    """HTTP/1.1 requests to an application that reads their bodies."""
    LOOP.run_until_complete(_http_1(data))


async def _http_1(data: bytes) -> None:
    reader, transport = asyncio.StreamReader(), _Transport()
    protocol = asyncio.StreamReaderProtocol(reader)
    protocol.connection_made(transport)
    writer = asyncio.StreamWriter(transport, protocol, reader, LOOP)
    for piece in _pieces(data):
        reader.feed_data(piece)
    reader.feed_eof()
    await Http1Connection(reader, writer, _Reading(), Http1Limits(), LimitHits(LogBook())).serve()
    assert transport.written <= OUTPUT_BYTES_MIN + OUTPUT_FACTOR_MAX * len(data)


class _Reading:
    async def answer(self, exchange: Exchange) -> None:
        size = 0
        while data := await exchange.receive():
            size += len(data)
        body = str(size).encode()
        await exchange.begin(200, [("Content-Length", str(len(body)))])
        await exchange.send(body)


def json(data: bytes) -> None:
    """Bodies of the gateway: an accepted body is written again as JSON with the same meaning."""
    reader = ValueReader(MESSAGE_BYTES_MAX)
    try:
        for piece in _pieces(data):
            for value in reader.read(piece):
                message = parse(rpc_pb2.TxnRequest, value)
                assert parse(rpc_pb2.TxnRequest, to_json(message)) == message
    except NotJson:
        pass


def requests(data: bytes) -> None:
    """KV's requests and the log's commands are read or refused exactly as by protobuf."""
    if data:
        kinds = tuple(READERS)
        number = data[0] % (len(kinds) + 1)
        if number < len(kinds):
            check_request(kinds[number], data[1:])
        else:
            check_command(data[1:])


TARGETS: tuple[Callable[[bytes], None], ...] = (
    connection, chunk_borders, fields, messages, first_bytes, http_1, json, requests, dqlite,
)  # fmt: skip


def run(data: bytes) -> None:
    """The first byte chooses the target. The rest is its input."""
    if data:
        TARGETS[data[0] % len(TARGETS)](data[1:])


def _peer() -> Peer:
    return Peer(greet=False, message_bytes_max=MESSAGE_BYTES_MAX)


def _pieces(data: bytes) -> Iterator[bytes]:
    """The input in pieces, whose length its first byte gives."""
    if data:
        size, rest = data[0] + 1, data[1:]
        for begin in range(0, len(rest), size):
            yield rest[begin : begin + size]


def _blocks(data: bytes) -> Iterator[bytes]:
    """The input in pieces, each after a byte with its length."""
    while data:
        yield data[1 : data[0] + 1]
        data = data[data[0] + 1 :]


def _comparable(event: Event) -> tuple[Any, ...]:
    """An event in a form that can be compared between two connections."""
    names = getattr(event, "_fields", None) or event.__slots__
    facts = {name: getattr(event, name) for name in names}
    stream, error = facts.pop("stream", None), facts.pop("error", None)
    return type(event), stream and (stream.id, stream.head), str(error), *facts.values()


class _Transport(asyncio.Transport):
    """Counts the written bytes."""

    def __init__(self) -> None:
        super().__init__()
        self.written = 0

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self.written += len(data)

    def is_closing(self) -> bool:
        return False

    def close(self) -> None:
        pass

    def abort(self) -> None:
        pass
