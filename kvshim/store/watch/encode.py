"""`WatchResponse` as bytes, joined from events that are encoded once.

Field numbers are those of `etcdserverpb.WatchResponse`. A field at its default is left out, as in
proto3. Pure functions, any thread.
"""

from collections.abc import Callable, Iterator
from typing import Final

from kvshim.base.rpc import EncodedResponse
from kvshim.store.mvcc.encoding import varint
from kvshim.store.watch.outbox import ControlResponse, Delivery

HeaderOf = Callable[[int], bytes]
"""The content of a `ResponseHeader` at a revision."""

_CREATED: Final = b"\x18\x01"
_CANCELED: Final = b"\x20\x01"
_FRAGMENT: Final = b"\x38\x01"


def control_response(control: ControlResponse, header_of: HeaderOf) -> bytes:
    """A response without events: created, cancelled or progress."""
    parts = [_opening(header_of(control.revision), control.watch_id)]
    if control.created:
        parts.append(_CREATED)
    if control.canceled:
        parts.append(_CANCELED)
    if control.compact_revision:
        parts += (b"\x28", varint(control.compact_revision))
    if control.cancel_reason:
        reason = control.cancel_reason.encode()
        parts += (b"\x32", varint(len(reason)), reason)
    return b"".join(parts)


def event_responses(
    delivery: Delivery, header_of: HeaderOf, max_response_bytes: int
) -> list[bytes | EncodedResponse]:
    """The responses that carry a delivery, in order.

    They end between revisions. Only a watcher that asked for fragments gets a response split
    further, at `max_response_bytes`, with `fragment` set on all but its last part. A header never
    has a revision beyond the events sent with it and before it.
    """
    spec = delivery.watcher.spec
    bodies = delivery.batch.bodies(with_prev=spec.prev_kv)
    responses: list[bytes | EncodedResponse] = []
    for body in bodies:
        revision = delivery.revision if body is bodies[-1] else body.revision
        opening = _opening(header_of(revision), delivery.watcher.id)
        if spec.fragment and len(opening) + sum(map(len, body.events)) >= max_response_bytes:
            parts = _fragments(opening, body.events, max_response_bytes)
            responses += [EncodedResponse(revision, part) for part in parts]
        elif body.data is None:
            responses.append(EncodedResponse(revision, [opening, *body.events]))
        else:
            responses.append(opening + body.data)
    return responses


def _opening(header: bytes, watch_id: int) -> bytes:
    framed = b"\x0a" + varint(len(header)) + header
    return framed + b"\x10" + varint(watch_id) if watch_id else framed


def _fragments(opening: bytes, events: list[bytes], max_bytes: int) -> Iterator[list[bytes]]:
    """Split as etcd does: each part is below the limit, unless one event alone exceeds it."""
    overhead = len(opening) + len(_FRAGMENT)
    start = size = 0
    for at, event in enumerate(events):
        if size and overhead + size + len(event) >= max_bytes:
            yield [opening, _FRAGMENT, *events[start:at]]
            start, size = at, 0
        size += len(event)
    yield [opening, *events[start:]]
