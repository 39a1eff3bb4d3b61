"""Encoding and decoding of every message, however the stream is cut."""

from pathlib import Path
from typing import get_args

import pytest
from hypothesis import given, settings
from hypothesis import strategies as some

from raft.core.messages import AppendRequest, Forward, InstallSnapshot, Message
from raft.core.types import Proposal
from raft.options import NodeOptions
from raft.pb import peer_pb2 as pb
from raft.transport.codec import decode, encode
from raft.transport.frames import FrameKind, FrameReader, ProtocolError, frame
from raft.transport.options import TransportOptions
from raft.types import ENTRY_BYTES_MAX, Entry, EntryKind, Index, MemberId, SnapshotMeta, Term
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.ci

NUMBERS = some.integers(0, 2**64 - 1)
SENT = [message for message in get_args(Message) if message is not InstallSnapshot]

some.register_type_strategy(
    Entry, some.builds(Entry, NUMBERS, NUMBERS, some.binary(), some.sampled_from(EntryKind))
)
some.register_type_strategy(
    Proposal, some.builds(Proposal, some.binary(), some.sampled_from(EntryKind))
)
for name in (Index, Term, MemberId):
    some.register_type_strategy(name, NUMBERS)


@pytest.mark.long
@pytest.mark.parametrize("kind", SENT, ids=lambda kind: kind.__name__)
@given(data=some.data())
@settings(max_examples=40, deadline=None)
def test_codec_round_trip_of_every_message(kind: type[Message], data: some.DataObject):
    numbers = {"session", "sequence", "round", "last_index"} & set(kind.__dataclass_fields__)
    message = data.draw(some.builds(kind, **dict.fromkeys(numbers, NUMBERS)))
    head, body = encode(message)
    [(number, cut)] = FrameReader(1 << 20).feed(head + body)
    assert decode(message.sender, message.to, number, cut) == message


@given(
    bodies=some.lists(some.binary(max_size=300), max_size=20),
    cuts=some.lists(some.integers(1, 200), min_size=1, max_size=50),
)
@settings(deadline=None)
def test_frame_reader_finds_frames_however_the_stream_is_cut(bodies: list[bytes], cuts: list[int]):
    stream = b"".join(frame(40 + number, body) for number, body in enumerate(bodies))
    reader = FrameReader(1_000)
    found = []
    while stream:
        size = cuts[len(found) % len(cuts)]
        piece, stream = stream[:size], stream[size:]
        found += reader.feed(piece)
    assert found == [(40 + number, body) for number, body in enumerate(bodies)]


def test_an_oversized_frame_is_refused_by_its_head():
    reader = FrameReader(100)
    assert reader.feed(frame(1, bytes(100))) == [(1, bytes(100))]
    with pytest.raises(
        ProtocolError, match=pattern(wording("peer.frame_too_large", size=101, most=100))
    ):
        reader.feed(frame(1, bytes(101))[:5])


@pytest.mark.long
def test_the_longest_entry_passes_between_members():
    longest = bytes(ENTRY_BYTES_MAX)
    ahead = bytes(NodeOptions().batch_bytes_max - 1)  # the longest batch before it
    zero, one, other = Index(0), MemberId(1), MemberId(2)
    forward = Forward(one, other, Term(1), 1, 1, (Proposal(ahead), Proposal(longest)))
    append = AppendRequest(
        one, other, Term(1), zero, Term(0), (Entry(Index(1), Term(1), longest),), zero
    )
    for message in (forward, append):
        assert len(encode(message)[1]) <= TransportOptions(Path()).frame_bytes_max


def test_malformed_frames_raise_protocol_error():
    strange = pb.AppendRequest(entries=[pb.Entry(index=1, kind=9)]).SerializeToString()
    for kind, body in (
        (FrameKind.HEARTBEAT, b"\xff"),
        (99, b""),
        (FrameKind.APPEND_REQUEST, strange),
    ):
        with pytest.raises(
            ProtocolError,
            match=pattern(
                wording("peer.unreadable_frame", kind=int(kind)),
                wording("peer.unknown_frame", kind=int(kind)),
            ),
        ):
            decode(MemberId(1), MemberId(2), kind, body)


def test_a_snapshot_cannot_be_encoded_as_a_message():
    meta = SnapshotMeta(Index(1), Term(1), None)  # type: ignore[arg-type]
    with pytest.raises(TypeError):
        encode(InstallSnapshot(MemberId(1), MemberId(2), Term(1), meta))
