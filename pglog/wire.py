"""The calls between front ends, and the encoding of their payloads."""

import struct
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final, Self

from pglog.batch import EntryBatch
from pglog.entries import EntryPosition
from pglog.identity import WalTimeline
from pglog.leader_record import LeaderRecord
from raft.interface import ENTRY_BYTES_MAX, Index, Term

ENTRIES: Final = "pglog/entries"
"""From the writer to all others: committed batches."""

PROPOSE: Final = "pglog/propose"
"""To the writer: an epoch, and commands (`pglog.batch.joined`) to append in that epoch or never.

A call without commands asks whether the receiver leads.
"""

LEAD: Final = "pglog/lead"
"""From a writer that transfers its leadership: the receiver must take over."""

TIMELINE: Final = "pglog/timeline"
"""To all: a newer timeline of the database, as text."""

PAYLOAD_BYTES_MAX: Final = (4 << 20) - 4_096
"""The maximum size of a payload, unless it has only one command."""

CALL_BYTES_MAX: Final = ENTRY_BYTES_MAX + 4_096
"""The largest call that the transport between front ends must support."""

INDEX: Final = struct.Struct(">Q")

_HEAD: Final = struct.Struct(">QQQQQH")
_BATCH: Final = struct.Struct(">QQQI")
_LEAD: Final = struct.Struct(">Q36sQQ")
_TIMELINE_BYTES_MAX: Final = 32


class Malformed(Exception):
    """A payload does not have the method's format."""


@dataclass(frozen=True, slots=True)
class CommittedEntries:
    """Batches after `before`, and the last entry that `writer` has committed in its epoch.

    `timeline` is where it has committed them.
    """

    epoch: int
    writer: int
    commit_index: int
    before: EntryPosition
    batches: tuple[EntryBatch, ...]
    timeline: WalTimeline = field(default_factory=WalTimeline)

    def encode(self) -> bytes:
        """Encode the message as a payload."""
        before, batches = self.before, self.batches
        head = (self.epoch, self.writer, self.commit_index, before.index, before.term, len(batches))
        parts = [_HEAD.pack(*head)]
        for batch in batches:
            parts += (_BATCH.pack(batch.first, batch.last, batch.term, len(batch.body)), batch.body)
        parts.append(str(self.timeline).encode())
        return b"".join(parts)

    @classmethod
    def decode(cls, payload: bytes) -> Self:
        """Decode a payload. Raises `Malformed`."""
        try:
            epoch, writer, commit, index, term, count = _HEAD.unpack_from(payload)
            batches, at = [], _HEAD.size
            for _ in range(count):
                first, last, batch_term, size = _BATCH.unpack_from(payload, at)
                at += _BATCH.size + size
                body = payload[at - size : at]
                batches.append(EntryBatch(Index(first), Index(last), Term(batch_term), body))
        except struct.error:
            raise Malformed from None
        before = EntryPosition(Index(index), Term(term))
        return cls(epoch, writer, commit, before, tuple(batches), decode_timeline(payload[at:]))


def payload_bytes(batches: Sequence[EntryBatch]) -> int:
    """Return the length of a payload with these batches."""
    return _HEAD.size + sum(_BATCH.size + len(batch.body) for batch in batches)


@lru_cache(maxsize=4)
def decode_timeline(payload: bytes) -> WalTimeline:
    """Decode a payload. Raises `Malformed`."""
    if len(payload) > _TIMELINE_BYTES_MAX or not payload.isascii():
        raise Malformed
    return WalTimeline.parse(payload.decode())


def encode_record(record: LeaderRecord) -> bytes:
    """Encode the leader record that the receiver must take over from."""
    return _LEAD.pack(record.epoch, record.token.encode(), record.writer, record.log_id) + (
        record.server.encode()
    )


def decode_record(payload: bytes) -> LeaderRecord:
    """Decode a payload. Raises `Malformed`."""
    try:
        epoch, token, writer, log_id = _LEAD.unpack_from(payload)
        return LeaderRecord(
            epoch, token.decode(), writer, payload[_LEAD.size :].decode(), log_id, 0
        )
    except struct.error, UnicodeDecodeError:
        raise Malformed from None
