"""Commands: the log's entries, each one change of the state machine (protos/kvshim/command.proto).

A command's request is one of `kvshim.base.requests` for a write of KV, whose bytes go to the log
unchanged, and a protobuf message for all others. Pure; any thread.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

from google.protobuf.message import Message

from kvshim.base import requests
from kvshim.base.requests import PLAIN_DEPTH, NotPlain, Request, extent_at, varint_at
from kvshim.pb.kvshim import command_pb2
from kvshim.store.mvcc.encoding import varint

_U64: Final = (1 << 64) - 1

_MESSAGE: Final = command_pb2.Command

_TAGS: Final[dict[str, bytes]] = {
    field.name: varint(field.number << 3 | 2)
    for field in _MESSAGE.DESCRIPTOR.oneofs_by_name["operation"].fields
}

_OF_KV: Final[Mapping[str, Callable[[Any], Request]]] = {
    "put": requests.put_of,
    "delete_range": requests.delete_range_of,
    "txn": requests.txn_of,
}


class Command:
    """One change.

    `kind` is the name of its field in the oneof `operation`, or "" if this version knows none of
    them. The other fields are those of the message.
    """

    __slots__ = ("auth_revision", "decided_in_term", "id", "kind", "request", "user")

    def __init__(self, kind: str, request: Request | Message, decided_in_term: int = 0) -> None:
        self.id = 0
        self.kind = kind
        self.request: Any = request
        self.decided_in_term = decided_in_term
        self.user = ""
        self.auth_revision = 0

    def encode(self) -> bytes:
        """The bytes of the log entry."""
        request = self.request
        data = request.data if isinstance(request, Request) else request.SerializeToString()
        pieces = [b"\x08", varint(self.id), _TAGS[self.kind], varint(len(data)), data]
        if self.decided_in_term or self.user or self.auth_revision:
            rest = _MESSAGE(
                decided_in_term=self.decided_in_term,
                user=self.user,
                auth_revision=self.auth_revision,
            )
            pieces.append(rest.SerializeToString())
        return b"".join(pieces)


def decode_command(data: bytes) -> Command:
    """The command from an entry's bytes. Raises protobuf's DecodeError."""
    try:
        return _parse(data)
    except NotPlain:
        pass
    message = _MESSAGE.FromString(data)
    kind = message.WhichOneof("operation") or ""
    request = getattr(message, kind) if kind else message
    if kind in _OF_KV:
        request = _OF_KV[kind](request)
    command = Command(kind, request, message.decided_in_term)
    command.id = message.id
    command.user, command.auth_revision = message.user, message.auth_revision
    return command


def _parse(data: bytes) -> Command:
    """Parse a write of KV in the plain form, which `encode` and protobuf's writers produce."""
    end = len(data)
    if end < 2 or data[0] != 0x08:
        raise NotPlain
    number, at = varint_at(data, 1, end)
    if at == end:
        raise NotPlain
    tag = data[at]
    begin, at = extent_at(data, at + 1, end)
    if tag == 0x22:
        command = Command("txn", requests.parse_txn(data, begin, at, PLAIN_DEPTH))
    elif tag == 0x12:
        command = Command("put", requests.parse_put(data, begin, at))
    elif tag == 0x1A:
        command = Command("delete_range", requests.parse_delete_range(data, begin, at))
    else:
        raise NotPlain
    command.id = number & _U64
    if at < end and data[at] == 0x7A:
        begin, at = extent_at(data, at + 1, end)
        user = data[begin:at]
        if not user.isascii():
            raise NotPlain
        command.user = user.decode("ascii")
    if at + 1 < end and data[at] == 0x80 and data[at + 1] == 0x01:  # field 16
        number, at = varint_at(data, at + 2, end)
        command.auth_revision = number & _U64
    if at != end:
        raise NotPlain
    return command
