"""Watch events: one change of one key, encoded once for all watchers.

A batch creates an `Event`, which does not change afterwards. Its wire form is encoded on
first use and cached. Two threads that encode it at once get the same bytes, but only a thread that
has the event to itself may drop them. A read of the history creates a `PastEvent`.
"""

from typing import Final

from kvshim.base.requests import extent_at
from kvshim.base.types import EventKind, Revision
from kvshim.store.mvcc.encoding import PAIR_TAG, frame, length_of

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
    ) -> None:
        """`pair` and `prev` are framed pairs in consecutive pieces."""
        self.kind = kind
        self.revision = revision
        self.sub = sub
        self.key = key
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
                self._with_prev = _encode(self.kind, self._pair, self.prev)
            return self._with_prev
        if self._plain is None:
            self._plain = _encode(self.kind, self._pair, None)
        return self._plain

    def drop_encoded(self) -> None:
        """Free the wire forms."""
        self._plain = self._with_prev = None

    def __repr__(self) -> str:
        return f"Event({self.kind.name}, {self.revision}.{self.sub}, {self.key!r})"


class PastEvent:
    """Like `Event`, but it holds only its wire form: one revision may have a million events."""

    __slots__ = ("_wire", "kind", "revision", "sub")

    def __init__(
        self, kind: EventKind, revision: Revision, sub: int, pair: bytes, prev: bytes | None
    ) -> None:
        self.kind = kind
        self.revision = revision
        self.sub = sub
        self._wire = _encode(kind, (pair,), prev)

    @property
    def size(self) -> int:
        return len(self._wire)

    @property
    def key(self) -> bytes:
        start, end = self._content(self._content(self._pair_start())[0])
        return self._wire[start:end]

    @property
    def pair(self) -> bytes:
        start = self._pair_start()
        return self._wire[start : self._content(start)[1]]

    @property
    def prev(self) -> bytes | None:
        start = self._content(self._pair_start())[1]
        return None if start == self.size else PAIR_TAG + self._wire[start + 1 :]

    def encoded(self, with_prev: bool) -> bytes:  # noqa: FBT001
        if with_prev or self.prev is None:
            return self._wire
        return _encode(self.kind, (self.pair,), None)

    def drop_encoded(self) -> None:
        """It caches nothing."""

    def _pair_start(self) -> int:
        return self._content(0)[0] + (len(_DELETE) if self.kind is EventKind.DELETE else 0)

    def _content(self, tag_at: int) -> tuple[int, int]:
        return extent_at(self._wire, tag_at + 1, self.size)


def _encode(kind: EventKind, pair: tuple[bytes, ...], prev: bytes | None) -> bytes:
    replaced = b"" if prev is None else _PREV_TAG + prev[1:]
    return frame(_EVENTS_TAG, _DELETE if kind is EventKind.DELETE else b"", *pair, replaced)
