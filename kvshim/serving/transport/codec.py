"""Encodes and decodes request and response messages. Shared by all transports."""

from collections.abc import Callable, Collection
from typing import Final, assert_never

from google.protobuf.message import DecodeError, Message

from kvshim.base.errors import MalformedMessage, MessageTooLarge, TooManyOps
from kvshim.base.requests import read_txn
from kvshim.base.rpc import Bidi, EncodedResponse, Method, ServerStream, Unary
from kvshim.metrics.calls import CallKind

CLIENT_API_VERSION: Final = "client-api-version"
"""Metadata in which clients send their version, for a metric."""

_TOO_DEEP: Final = ("MaxDepth", "levels of nesting")
"""Parts of the error messages of protobuf's two implementations."""


def decode[T](read: Callable[[bytes], T], data: bytes, size_max: int) -> T:
    """Decode one request message; oversized and malformed ones fail with grpc-go's texts.

    A Txn that is nested deeper than protobuf reads here fails as one with too many operations.
    """
    if len(data) > size_max:
        raise MessageTooLarge(len(data), size_max)
    try:
        return read(data)
    except DecodeError as error:
        reason = str(error)
        if read is read_txn and any(text in reason for text in _TOO_DEEP):
            raise TooManyOps from None
        raise MalformedMessage(reason) from None


def encode(reply: Message | EncodedResponse | bytes) -> bytes:
    if isinstance(reply, bytes):
        return reply
    return reply.encode() if isinstance(reply, EncodedResponse) else reply.SerializeToString()


def kind_of(method: Method) -> CallKind:
    match method:
        case Unary():
            return CallKind.UNARY
        case ServerStream():
            return CallKind.SERVER_STREAM
        case Bidi():
            return CallKind.BIDI_STREAM
        case _:
            assert_never(method)


def unknown_path(path: str, services: Collection[str]) -> str:
    """grpc-go's answer to a path that no service has."""
    service, separator, method = path.removeprefix("/").rpartition("/")
    if not separator:
        return f'malformed method name: "{path}"'
    if service in services:
        return f"unknown method {method} for service {service}"
    return f"unknown service {service}"
