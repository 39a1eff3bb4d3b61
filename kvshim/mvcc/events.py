"""Watch events: one change of one key, encoded once for all watchers.

The apply thread creates an event, or a read of the history does. It does not change afterwards. Its
wire form is encoded on first use and cached. Two threads that encode it at once get the same bytes,
but only a thread that has the event to itself may drop them.
"""

from __future__ import annotations

from typing import Final

from kvshim.mvcc.encoding import frame, length_of
from kvshim.types import EventKind, Revision

_EVENTS_TAG: Final = b"\x5a"
"""Field 11, length-delimited: `WatchResponse.events`."""

_PREV_TAG: Final = b"\x1a"
_DELETE: Final = b"\x08\x01"

_FRAMING_BYTES: Final = 8


class Event:
    """A PUT or DELETE. A DELETE's pair has only the key and the revision of the deletion."""

    __slots__ = (
        "_pair",
        "_plain",
        "_prev",
        "_with_prev",
        "create",
        "key",
        "kind",
        "revision",
        "size",
        "sub",
    )

    def __init__(  # noqa: PLR0917
        self,
        kind: EventKind,
        revision: Revision,
        sub: int,
        key: bytes,
        pair: tuple[bytes, ...],
        prev: tuple[bytes, ...] | None,
        *,
        create: bool,
    ) -> None:
        """`pair` and `prev` are framed pairs in consecutive pieces."""
        self.kind = kind
        self.revision = revision
        self.sub = sub
        self.key = key
        self.create = create
        self._pair = pair
        self._prev = prev
        self.size = _FRAMING_BYTES + length_of(pair) + (0 if prev is None else length_of(prev))
        """Approximate bytes of the wire form with the previous pair."""
        self._plain: bytes | None = None
        self._with_prev: bytes | None = None

    @property
    def pair(self) -> bytes:
        """The framed pair (a message's field 2)."""
        return b"".join(self._pair)

    @property
    def prev(self) -> bytes | None:
        """The framed pair that this event replaced (field 2), or None."""
        return None if self._prev is None else b"".join(self._prev)

    def encoded(self, with_prev: bool) -> bytes:  # noqa: FBT001
        """The event framed as an element of `WatchResponse.events`."""
        if with_prev and self._prev is not None:
            if self._with_prev is None:
                self._with_prev = self._encode(_PREV_TAG + b"".join(self._prev)[1:])
            return self._with_prev
        if self._plain is None:
            self._plain = self._encode(b"")
        return self._plain

    def drop_encoded(self) -> None:
        """Free the wire forms."""
        self._plain = self._with_prev = None

    def _encode(self, prev: bytes) -> bytes:
        kind = _DELETE if self.kind is EventKind.DELETE else b""
        return frame(_EVENTS_TAG, kind, *self._pair, prev)

    def __repr__(self) -> str:
        return f"Event({self.kind.name}, {self.revision}.{self.sub}, {self.key!r})"
