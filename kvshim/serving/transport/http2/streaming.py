"""Sends the parts of an answer from a generator to a stream. Event loop only.

This file is interpreted even where its package is compiled: compiled code must not await in
`finally`, and a generator that is left halfway has to be closed.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any, Final

from google.protobuf.message import Message

from kvshim.base.errors import ResponseTooLarge
from kvshim.base.rpc import MESSAGE_BYTES_MAX, SlicedBody
from kvshim.serving.transport.codec import encode
from kvshim.serving.transport.http2.call import Http2Call
from kvshim.serving.transport.http2.wire import ErrorCode

WHOLE_BYTES_MAX: Final = 4 << 20
"""Longer messages leave in parts, each once the client has read most of those before it."""

_PART_BYTES: Final = 256 << 10


async def send_all(
    call: Http2Call, replies: AsyncIterator[Message | bytes], on_sent: Callable[[int], None]
) -> None:
    """Send a handler's messages, then an OK; `on_sent` gets the size of each one."""
    try:
        async for reply in replies:
            message = encode(reply)
            await call.send_message(message)
            on_sent(len(message))
    finally:
        await close(replies)
    call.driver.connection.sender.end(call.stream)


async def parts_of(message: bytes) -> AsyncIterator[bytes]:
    """The message in parts. Queued whole, it would count as unsent, and might end a connection."""
    for start in range(0, len(message), _PART_BYTES):
        yield message[start : start + _PART_BYTES]


async def send_slices(call: Http2Call, body: SlicedBody, is_stopped: Callable[[], bool]) -> None:
    """Send one message in slices, then an OK. A message that is too short ends by a reset.

    If the server stops meanwhile, the end of the connection ends the message: then clients ask
    another member, which they do not after a reset.
    """
    if body.length > MESSAGE_BYTES_MAX:
        raise ResponseTooLarge(body.length, MESSAGE_BYTES_MAX)
    sender = call.driver.connection.sender
    left = body.length
    has_begun = False
    try:
        async for part in body.slices:
            if not has_begun:
                sender.begin_message(call.stream, body.length)
                has_begun = True
            left -= len(part)
            if left < 0:
                break
            await call.send_part(part)
        if left:
            raise ValueError(
                f"expected a response body of {body.length} bytes, got {body.length - left}"
            )
    except BaseException:
        if has_begun and is_stopped():
            sender.abandon(call.stream)
        elif has_begun and call.is_expired:  # as in etcd: clients report this as their deadline
            sender.reset(call.stream, ErrorCode.CANCEL)
        elif has_begun:
            sender.reset(call.stream, ErrorCode.INTERNAL_ERROR)
        raise
    finally:
        await close(body.slices)
    sender.end(call.stream)


async def close(replies: AsyncIterator[Any]) -> None:
    """Close a generator that is left halfway, so that it frees at once what it holds."""
    if isinstance(replies, AsyncGenerator):
        await replies.aclose()
