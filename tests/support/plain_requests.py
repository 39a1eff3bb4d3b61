"""Compares `kvshim.base.requests` with protobuf: both read the same bytes, and must agree.

The bytes are odd in every way that the encoding allows, and in some that it forbids.
"""

from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field
from google.protobuf.message import DecodeError, Message

from kvshim.base import requests
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.mvcc.encoding import varint
from tests.support.requests import fill, nested, unknown

READERS: dict[type[Message], Callable[[bytes], requests.Request]] = {
    pb.RangeRequest: requests.read_range,
    pb.PutRequest: requests.read_put,
    pb.DeleteRangeRequest: requests.read_delete_range,
    pb.TxnRequest: requests.read_txn,
}
OPERATIONS = {
    "request_range": requests.Range,
    "request_put": requests.Put,
    "request_delete_range": requests.DeleteRange,
    "request_txn": requests.Txn,
}
OPERANDS = ("version", "create_revision", "mod_revision", "value", "lease")
"""By target."""


def ranged(**fields: Any) -> requests.Range:
    """A Range request with these fields."""
    return requests.range_of(pb.RangeRequest(**fields))


def check(kind: type[Message], data: bytes) -> bool:
    """Compare both readers on these bytes. Returns whether they accept them."""
    expected, refusal = _outcome(kind.FromString, data)
    request, told = _outcome(READERS[kind], data)
    assert told == refusal
    if refusal is not None:
        return False
    assert_same(request, expected)
    # The log keeps `data`, which protobuf must read as the same request.
    assert_same(request, kind.FromString(request.data))
    return True


def _outcome(read: Callable[[bytes], Any], data: bytes) -> tuple[Any, str | None]:
    """The request, or the reason why it was refused."""
    try:
        return read(data), None
    except DecodeError as error:
        return None, str(error)


def assert_same(request: Any, message: Any) -> None:
    """Compare every field of a request with protobuf's message."""
    match message:
        case pb.TxnRequest():
            assert isinstance(request, requests.Txn)
            _same_lists(request.compare, message.compare)
            _same_lists(request.success, message.success)
            _same_lists(request.failure, message.failure)
        case pb.RequestOp():
            kind = message.WhichOneof("request")
            if kind is None:
                assert request is None
            else:
                assert type(request) is OPERATIONS[kind]
                assert_same(request, getattr(message, kind))
        case pb.Compare():
            for name in ("result", "target", "key", "range_end"):
                assert getattr(request, name) == getattr(message, name), name
            known = 0 <= message.target < len(OPERANDS)
            operand = getattr(message, OPERANDS[message.target]) if known else 0
            of_value = message.target == pb.Compare.VALUE
            assert (request.value if of_value else request.number) == operand
            assert (request.number if of_value else request.value) in (0, b"")
        case _:
            for field in message.DESCRIPTOR.fields:
                found, expected = getattr(request, field.name), getattr(message, field.name)
                assert found == expected, field.name
                assert isinstance(found, bool) is isinstance(expected, bool), field.name


def _same_lists(found: list[Any], expected: Any) -> None:
    assert len(found) == len(expected)
    for one, other in zip(found, expected, strict=True):
        assert_same(one, other)


def random_bytes(random: Random, kind: type[Message]) -> bytes:
    """The bytes of a random request of this kind: plain, odd or broken."""
    message = fill(random, kind())
    if random.random() < 0.3:
        return message.SerializeToString()
    data = b"".join(odd_fields(random, message))
    if kind is pb.TxnRequest and random.random() < 0.1:
        data = nested(data, random.choice((1, 7, 8, 9, 45, 48, 49, 50, 51, 60)))
    if random.random() < 0.1:
        data += unknown(random)
    if data and random.random() < 0.2:
        data = data[: random.randrange(len(data))]
    if data and random.random() < 0.2:
        at = random.randrange(len(data))
        data = data[:at] + random.randbytes(1) + data[at + 1 :]
    return data


def odd_fields(random: Random, message: Message) -> Iterator[bytes]:
    """The fields of a message in encodings that protobuf never writes but may read."""
    pieces = [piece for field, value in _fields(message) for piece in _odd(random, field, value)]
    if random.random() < 0.2:
        random.shuffle(pieces)
    if random.random() < 0.1:
        pieces.insert(random.randrange(len(pieces) + 1), unknown(random))
    if pieces and random.random() < 0.1:
        pieces.append(random.choice(pieces))
    yield from pieces


def _fields(message: Message) -> Iterator[tuple[Field, Any]]:
    for field, value in message.ListFields():
        if field.is_repeated:
            yield from ((field, one) for one in value)
        else:
            yield field, value


def _odd(random: Random, field: Field, value: Any) -> Iterator[bytes]:
    """One field. A message may be cut in two parts, which count as one unless it is repeated."""
    if field.message_type is not None:
        inner = list(odd_fields(random, value))
        cut = random.randrange(len(inner) + 1) if random.random() < 0.1 else 0
        for part in (inner[:cut], inner[cut:]) if cut else (inner,):
            yield _framed(random, field, b"".join(part))
    elif isinstance(value, bytes):
        yield _framed(random, field, value)
    else:
        number = int(value) % (1 << 64)
        if field.type == Field.TYPE_BOOL and random.random() < 0.1:
            number = random.choice((2, 128, 1 << 63))
        if field.type == Field.TYPE_ENUM and random.random() < 0.1:
            number = (number + (random.randrange(1, 9) << 32)) % (1 << 64)
        yield varint(field.number << 3) + _number(random, number)


def _framed(random: Random, field: Field, value: bytes) -> bytes:
    return varint(field.number << 3 | 2) + _number(random, len(value)) + value


def _number(random: Random, number: int) -> bytes:
    """A varint, sometimes longer than necessary, or longer than allowed."""
    data = bytearray(varint(number))
    if random.random() < 0.02:
        data[-1] |= 0x80
        data += b"\x80" * random.choice((0, 1, 8, 10)) + random.choice((b"\0", b"\0", b"\1", b"\2"))
    return bytes(data)
