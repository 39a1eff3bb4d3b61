"""KV's requests as plain classes, parsed from their bytes.

A write is parsed twice, by the member that receives it and by each member that applies it, and its
bytes go to the log. This parser is much cheaper than protobuf's. Names and meanings of the fields
are those of protos/etcd/rpc.proto.

It only accepts the *plain form*: known fields in ascending order, so each at most once, numbers in
their shortest encoding, one member of a oneof, few levels of transactions. protobuf's writers
produce this form. All other bytes raise `NotPlain`. protobuf then parses them, and re-encodes them
for the log, so that no two parsers can disagree about unusual bytes. Pure; any thread.
"""

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from kvshim.pb.etcd import rpc_pb2

PLAIN_DEPTH: Final = 8
"""Levels of nested transactions in the plain form. protobuf has its own limit."""

_I64_MAX: Final = (1 << 63) - 1
_I32_MAX: Final = (1 << 31) - 1
_U64: Final = 1 << 64
_VARINT_BYTES_MAX: Final = 10


class NotPlain(Exception):
    """protobuf has to parse, or refuse, these bytes."""


class Request:
    """The common base.

    `data` is the complete encoding of a request that is not part of another one.
    """

    __slots__ = ("data",)

    def __init__(self) -> None:
        self.data = b""


class Range(Request):
    """etcdserverpb.RangeRequest.

    `has_waited` is not a field of the message: the store is already recent enough for this read.
    """

    NONE: Final = 0
    ASCEND: Final = 1
    DESCEND: Final = 2

    KEY: Final = 0
    VERSION: Final = 1
    CREATE: Final = 2
    MOD: Final = 3
    VALUE: Final = 4

    __slots__ = (
        "count_only",
        "has_waited",
        "key",
        "keys_only",
        "limit",
        "max_create_revision",
        "max_mod_revision",
        "min_create_revision",
        "min_mod_revision",
        "range_end",
        "revision",
        "serializable",
        "sort_order",
        "sort_target",
    )

    def __init__(self) -> None:
        self.data = b""
        self.key = b""
        self.range_end = b""
        self.limit = 0
        self.revision = 0
        self.sort_order = 0
        self.sort_target = 0
        self.serializable = False
        self.keys_only = False
        self.count_only = False
        self.min_mod_revision = 0
        self.max_mod_revision = 0
        self.min_create_revision = 0
        self.max_create_revision = 0
        self.has_waited = False

    @property
    def must_wait(self) -> bool:
        """True for a linearizable read that has not waited for the store yet."""
        return not self.serializable and not self.has_waited


class Put(Request):
    """etcdserverpb.PutRequest."""

    __slots__ = ("ignore_lease", "ignore_value", "key", "lease", "prev_kv", "value")

    def __init__(self) -> None:
        self.data = b""
        self.key = b""
        self.value = b""
        self.lease = 0
        self.prev_kv = False
        self.ignore_value = False
        self.ignore_lease = False


class DeleteRange(Request):
    """etcdserverpb.DeleteRangeRequest."""

    __slots__ = ("key", "prev_kv", "range_end")

    def __init__(self) -> None:
        self.data = b""
        self.key = b""
        self.range_end = b""
        self.prev_kv = False


class Compare:
    """etcdserverpb.Compare.

    The operand is `value` for the target VALUE, else `number`. An operand for another target counts
    as missing.
    """

    EQUAL: Final = 0
    GREATER: Final = 1
    LESS: Final = 2
    NOT_EQUAL: Final = 3

    VERSION: Final = 0
    CREATE: Final = 1
    MOD: Final = 2
    VALUE: Final = 3
    LEASE: Final = 4

    __slots__ = ("key", "number", "range_end", "result", "target", "value")

    def __init__(self) -> None:
        self.result = 0
        self.target = 0
        self.key = b""
        self.number = 0
        self.value = b""
        self.range_end = b""


class Txn(Request):
    """etcdserverpb.TxnRequest. An operation without a request is None."""

    __slots__ = ("compare", "failure", "success")

    def __init__(self) -> None:
        self.data = b""
        self.compare: list[Compare] = []
        self.success: list[Request | None] = []
        self.failure: list[Request | None] = []


type Operation = Request | None


# --- complete requests in any form; each raises protobuf's DecodeError ----------------------------


def read_range(data: bytes) -> Range:
    try:
        request = parse_range(data, 0, len(data))
    except NotPlain:
        return _by_protobuf(rpc_pb2.RangeRequest, range_of, data)
    request.data = data
    return request


def read_put(data: bytes) -> Put:
    try:
        request = parse_put(data, 0, len(data))
    except NotPlain:
        return _by_protobuf(rpc_pb2.PutRequest, put_of, data)
    request.data = data
    return request


def read_delete_range(data: bytes) -> DeleteRange:
    try:
        request = parse_delete_range(data, 0, len(data))
    except NotPlain:
        return _by_protobuf(rpc_pb2.DeleteRangeRequest, delete_range_of, data)
    request.data = data
    return request


def read_txn(data: bytes) -> Txn:
    try:
        request = parse_txn(data, 0, len(data), PLAIN_DEPTH)
    except NotPlain:
        return _by_protobuf(rpc_pb2.TxnRequest, txn_of, data)
    request.data = data
    return request


def _by_protobuf[M: Message, R: Request](
    kind: type[M], request_of: Callable[[M], R], data: bytes
) -> R:
    message = kind.FromString(data)
    request = request_of(message)
    request.data = message.SerializeToString()
    return request


# --- from protobuf's messages ---------------------------------------------------------------------


def range_of(message: rpc_pb2.RangeRequest) -> Range:
    return _filled(Range(), message)


def put_of(message: rpc_pb2.PutRequest) -> Put:
    return _filled(Put(), message)


def delete_range_of(message: rpc_pb2.DeleteRangeRequest) -> DeleteRange:
    return _filled(DeleteRange(), message)


def txn_of(message: rpc_pb2.TxnRequest) -> Txn:
    request = Txn()
    request.compare = [_compare_of(compare) for compare in message.compare]
    request.success = [_operation_of(operation) for operation in message.success]
    request.failure = [_operation_of(operation) for operation in message.failure]
    return request


def _filled[R: Request](request: R, message: Message) -> R:
    for field, value in message.ListFields():
        setattr(request, field.name, value)
    return request


def _operation_of(message: rpc_pb2.RequestOp) -> Operation:
    match message.WhichOneof("request"):
        case "request_range":
            return range_of(message.request_range)
        case "request_put":
            return put_of(message.request_put)
        case "request_delete_range":
            return delete_range_of(message.request_delete_range)
        case "request_txn":
            return txn_of(message.request_txn)
        case _:
            return None


def _compare_of(message: rpc_pb2.Compare) -> Compare:
    compare = Compare()
    compare.result, compare.target = message.result, message.target
    compare.key, compare.range_end = message.key, message.range_end
    if message.target == Compare.VALUE:
        compare.value = message.value
    elif message.target in _NUMBERS:
        compare.number = getattr(message, _NUMBERS[message.target])
    return compare


_NUMBERS: Final[dict[int, str]] = {
    Compare.VERSION: "version",
    Compare.CREATE: "create_revision",
    Compare.MOD: "mod_revision",
    Compare.LEASE: "lease",
}


# --- the plain form, between two offsets of `data`; each raises NotPlain --------------------------


def parse_range(data: bytes, at: int, end: int) -> Range:
    request = Range()
    last = 0
    while at < end:
        tag = data[at]
        if tag <= last:
            raise NotPlain
        last = tag
        at += 1
        if tag == 0x0A:
            request.key, at = _bytes(data, at, end)
        elif tag == 0x12:
            request.range_end, at = _bytes(data, at, end)
        elif tag == 0x18:
            request.limit, at = varint_at(data, at, end)
        elif tag == 0x20:
            request.revision, at = varint_at(data, at, end)
        elif tag == 0x28:
            request.sort_order, at = _enum(data, at, end)
        elif tag == 0x30:
            request.sort_target, at = _enum(data, at, end)
        elif tag == 0x38:
            request.serializable, at = _bool(data, at, end)
        elif tag == 0x40:
            request.keys_only, at = _bool(data, at, end)
        elif tag == 0x48:
            request.count_only, at = _bool(data, at, end)
        elif tag == 0x50:
            request.min_mod_revision, at = varint_at(data, at, end)
        elif tag == 0x58:
            request.max_mod_revision, at = varint_at(data, at, end)
        elif tag == 0x60:
            request.min_create_revision, at = varint_at(data, at, end)
        elif tag == 0x68:
            request.max_create_revision, at = varint_at(data, at, end)
        else:
            raise NotPlain
    return request


def parse_put(data: bytes, at: int, end: int) -> Put:
    request = Put()
    last = 0
    while at < end:
        tag = data[at]
        if tag <= last:
            raise NotPlain
        last = tag
        at += 1
        if tag == 0x0A:
            request.key, at = _bytes(data, at, end)
        elif tag == 0x12:
            request.value, at = _bytes(data, at, end)
        elif tag == 0x18:
            request.lease, at = varint_at(data, at, end)
        elif tag == 0x20:
            request.prev_kv, at = _bool(data, at, end)
        elif tag == 0x28:
            request.ignore_value, at = _bool(data, at, end)
        elif tag == 0x30:
            request.ignore_lease, at = _bool(data, at, end)
        else:
            raise NotPlain
    return request


def parse_delete_range(data: bytes, at: int, end: int) -> DeleteRange:
    request = DeleteRange()
    last = 0
    while at < end:
        tag = data[at]
        if tag <= last:
            raise NotPlain
        last = tag
        at += 1
        if tag == 0x0A:
            request.key, at = _bytes(data, at, end)
        elif tag == 0x12:
            request.range_end, at = _bytes(data, at, end)
        elif tag == 0x18:
            request.prev_kv, at = _bool(data, at, end)
        else:
            raise NotPlain
    return request


def parse_txn(data: bytes, at: int, end: int, depth: int) -> Txn:
    """`depth` is the number of nested levels that may follow, this one included."""
    if depth == 0:
        raise NotPlain
    request = Txn()
    last = 0
    while at < end:
        tag = data[at]
        if tag < last:
            raise NotPlain
        last = tag
        begin, at = extent_at(data, at + 1, end)
        if tag == 0x0A:
            request.compare.append(_compare(data, begin, at))
        elif tag == 0x12:
            request.success.append(_operation(data, begin, at, depth))
        elif tag == 0x1A:
            request.failure.append(_operation(data, begin, at, depth))
        else:
            raise NotPlain
    return request


def _operation(data: bytes, at: int, end: int, depth: int) -> Operation:
    if at == end:
        return None
    tag = data[at]
    begin, until = extent_at(data, at + 1, end)
    if until != end:
        raise NotPlain
    if tag == 0x12:
        return parse_put(data, begin, end)
    if tag == 0x0A:
        return parse_range(data, begin, end)
    if tag == 0x1A:
        return parse_delete_range(data, begin, end)
    if tag == 0x22:
        return parse_txn(data, begin, end, depth - 1)
    raise NotPlain


def _compare(data: bytes, at: int, end: int) -> Compare:
    compare = Compare()
    last = 0
    operand_of = -1
    while at < end:
        tag = data[at]
        if tag <= last:
            raise NotPlain
        last = tag
        at += 1
        if tag == 0x08:
            compare.result, at = _enum(data, at, end)
        elif tag == 0x10:
            compare.target, at = _enum(data, at, end)
        elif tag == 0x1A:
            compare.key, at = _bytes(data, at, end)
        elif tag in (0x20, 0x28, 0x30, 0x3A, 0x40) and operand_of == -1:
            operand_of = (tag >> 3) - 4  # targets and their operands have the same order
            if tag == 0x3A:
                compare.value, at = _bytes(data, at, end)
            else:
                compare.number, at = varint_at(data, at, end)
        elif tag == 0x82 and at < end and data[at] == 0x04:  # field 64
            compare.range_end, at = _bytes(data, at + 1, end)
        else:
            raise NotPlain
    if operand_of != compare.target:
        compare.number = 0
        compare.value = b""
    return compare


def varint_at(data: bytes, at: int, end: int) -> tuple[int, int]:
    """An int64, and the offset after it."""
    number = shift = 0
    for position in range(at, min(end, at + _VARINT_BYTES_MAX)):
        byte = data[position]
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            if byte == 0 and shift:  # longer than necessary
                break
            if shift < 63:  # spares nearly all numbers the comparisons with large integers
                return number, position + 1
            if number >= _U64:
                break
            return (number if number <= _I64_MAX else number - _U64), position + 1
        shift += 7
    raise NotPlain


def extent_at(data: bytes, at: int, end: int) -> tuple[int, int]:
    """Start and end offsets of a length-prefixed value. The length is usually one or two bytes."""
    if at >= end:
        raise NotPlain
    length = data[at]
    if length < 0x80:
        at += 1
    elif at + 1 < end and 0 < data[at + 1] < 0x80:
        length += 0x80 * (data[at + 1] - 1)
        at += 2
    else:
        length, at = varint_at(data, at, end)
        if length < 0:
            raise NotPlain
    until = at + length
    if until > end:
        raise NotPlain
    return at, until


def _bytes(data: bytes, at: int, end: int) -> tuple[bytes, int]:
    begin, until = extent_at(data, at, end)
    return data[begin:until], until


def _enum(data: bytes, at: int, end: int) -> tuple[int, int]:
    if at < end and data[at] < 0x80:
        return data[at], at + 1
    number, at = varint_at(data, at, end)
    if not -_I32_MAX - 1 <= number <= _I32_MAX:
        raise NotPlain
    return number, at


def _bool(data: bytes, at: int, end: int) -> tuple[bool, int]:
    if at >= end or data[at] > 1:
        raise NotPlain
    return data[at] == 1, at + 1
