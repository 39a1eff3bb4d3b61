"""Raft's messages to frames and back.

Frames hold neither sender nor receiver, which follow from the connection. Every body is one message
of `protos/raft/peer.proto`.
"""

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any, Final

from google.protobuf.message import DecodeError

from raft.core.messages import (
    AppendRejected,
    AppendRequest,
    AppendResponse,
    Forward,
    ForwardRefused,
    Heartbeat,
    HeartbeatResponse,
    Message,
    NewerTerm,
    PreVoteRequest,
    PreVoteResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from raft.core.types import Proposal
from raft.history import EntryMark
from raft.pb import peer_pb2 as pb
from raft.transport.frames import FrameKind, ProtocolError, head
from raft.types import Entry, EntryKind, Index, MemberId, Term

_Encode = Callable[[Any], bytes]
_Decode = Callable[[MemberId, MemberId, bytes], Message]

_Maker = Callable[..., Any]

_KINDS: Final = tuple(EntryKind)

# Messages of plain numbers: their fields, without sender and receiver, are those of the protobuf.
# `AppendResponse` is one too, but it is so frequent that its codec is written out below.
_PLAIN: Final[dict[type, tuple[FrameKind, Any, tuple[str, ...]]]] = {
    PreVoteRequest: (
        FrameKind.PRE_VOTE_REQUEST,
        pb.PreVoteRequest,
        ("last_index", "last_term", "nonce", "conceded"),
    ),
    VoteRequest: (FrameKind.VOTE_REQUEST, pb.VoteRequest, ("last_index", "last_term", "transfer")),
    VoteResponse: (FrameKind.VOTE_RESPONSE, pb.VoteResponse, ("granted",)),
    AppendRejected: (
        FrameKind.APPEND_REJECTED,
        pb.AppendRejected,
        ("index", "hint_index", "hint_term"),
    ),
    Heartbeat: (FrameKind.HEARTBEAT, pb.Heartbeat, ("commit", "round", "quiet")),
    HeartbeatResponse: (FrameKind.HEARTBEAT_RESPONSE, pb.HeartbeatResponse, ("round", "stalled")),
    NewerTerm: (FrameKind.NEWER_TERM, pb.NewerTerm, ()),
    TimeoutNow: (FrameKind.TIMEOUT_NOW, pb.TimeoutNow, ()),
    ForwardRefused: (FrameKind.FORWARD_REFUSED, pb.ForwardRefused, ("session", "sequence")),
    ReadIndexRequest: (FrameKind.READ_INDEX_REQUEST, pb.ReadIndexRequest, ("session", "sequence")),
    ReadIndexResponse: (
        FrameKind.READ_INDEX_RESPONSE,
        pb.ReadIndexResponse,
        ("session", "sequence", "index", "unmatched"),
    ),
}


def encode(message: Message) -> tuple[bytes, bytes]:
    """The head and the body of the frame, apart, so that a large body is not copied again.

    Raises TypeError for an `InstallSnapshot`, which is sent with its file.
    """
    coder = _ENCODERS.get(type(message))
    if coder is None:
        raise TypeError(f"{type(message).__name__} is not sent as a message")
    kind, encoder = coder
    body = encoder(message)
    return head(kind, len(body)), body


def decode(sender: MemberId, to: MemberId, kind: int, body: bytes) -> Message:
    """The message in a frame. Raises `ProtocolError`."""
    decoder = _DECODERS.get(kind)
    if decoder is None:
        raise ProtocolError(f"received a frame of unexpected type {kind}")
    try:
        return decoder(sender, to, body)
    except (DecodeError, IndexError) as error:
        raise ProtocolError(f"cannot decode a frame of type {kind}: {error}") from None


def _plain_encoder(wire: _Maker, names: tuple[str, ...]) -> _Encode:
    fields = ("term", *names)
    # An attrgetter of one name returns no tuple.
    values = attrgetter(*fields) if names else lambda message: (message.term,)

    def encoder(message: Message) -> bytes:
        body: bytes = wire(**dict(zip(fields, values(message), strict=True))).SerializeToString()
        return body

    return encoder


def _plain_decoder(message: _Maker, wire: _Maker, names: tuple[str, ...]) -> _Decode:
    parse = attrgetter("FromString")(wire)
    values = attrgetter("term", *names) if names else lambda parsed: (parsed.term,)

    def decoder(sender: MemberId, to: MemberId, body: bytes) -> Message:
        decoded: Message = message(sender, to, *values(parse(body)))
        return decoded

    return decoder


def _encode_append(message: AppendRequest) -> bytes:
    wire = pb.AppendRequest(
        term=message.term,
        prev_index=message.prev_index,
        prev_term=message.prev_term,
        commit=message.commit,
        last_index=message.last_index,
    )
    for mark in message.marks:
        wire.marks.add(index=mark.index, term=mark.term, crc=mark.crc)
    add = wire.entries.add
    for entry in message.entries:
        add(index=entry.index, term=entry.term, data=entry.data, kind=entry.kind)
    return wire.SerializeToString()


def _decode_append(sender: MemberId, to: MemberId, body: bytes) -> AppendRequest:
    wire = pb.AppendRequest.FromString(body)
    entries = tuple(
        [
            Entry(Index(entry.index), Term(entry.term), entry.data, _KINDS[entry.kind])
            for entry in wire.entries
        ]
    )
    last_index = Index(wire.last_index)
    return AppendRequest(
        sender,
        to,
        Term(wire.term),
        Index(wire.prev_index),
        Term(wire.prev_term),
        entries,
        Index(wire.commit),
        last_index,
        _decode_marks(wire.marks) if last_index else (),
    )


def _decode_marks(marks: Iterable[pb.Mark]) -> tuple[EntryMark, ...]:
    return tuple([EntryMark(mark.index, mark.term, mark.crc) for mark in marks])


def _encode_append_response(message: AppendResponse) -> bytes:
    return pb.AppendResponse(term=message.term, index=message.index).SerializeToString()


def _decode_append_response(sender: MemberId, to: MemberId, body: bytes) -> AppendResponse:
    wire = pb.AppendResponse.FromString(body)
    return AppendResponse(sender, to, Term(wire.term), Index(wire.index))


def _encode_pre_vote_response(message: PreVoteResponse) -> bytes:
    return pb.PreVoteResponse(
        term=message.term,
        granted=message.granted,
        nonce=message.nonce,
        voters=message.voters,
        commit=message.commit,
        marks=[pb.Mark(index=mark.index, term=mark.term, crc=mark.crc) for mark in message.marks],
        last_index=message.last_index,
        leads=message.leads,
    ).SerializeToString()


def _decode_pre_vote_response(sender: MemberId, to: MemberId, body: bytes) -> PreVoteResponse:
    wire = pb.PreVoteResponse.FromString(body)
    voters = tuple([MemberId(voter) for voter in wire.voters])
    return PreVoteResponse(
        sender,
        to,
        Term(wire.term),
        wire.granted,
        wire.nonce,
        voters,
        Index(wire.commit),
        _decode_marks(wire.marks),
        Index(wire.last_index),
        wire.leads,
    )


def _encode_forward(message: Forward) -> bytes:
    wire = pb.Forward(term=message.term, session=message.session, sequence=message.sequence)
    for proposal in message.proposals:
        wire.proposals.add(data=proposal.data, kind=proposal.kind)
    return wire.SerializeToString()


def _decode_forward(sender: MemberId, to: MemberId, body: bytes) -> Forward:
    wire = pb.Forward.FromString(body)
    proposals = tuple([Proposal(item.data, _KINDS[item.kind]) for item in wire.proposals])
    return Forward(sender, to, Term(wire.term), wire.session, wire.sequence, proposals)


_ENCODERS: Final[dict[type, tuple[FrameKind, _Encode]]] = {
    message: (kind, _plain_encoder(wire, names)) for message, (kind, wire, names) in _PLAIN.items()
}
_ENCODERS[AppendRequest] = FrameKind.APPEND_REQUEST, _encode_append
_ENCODERS[AppendResponse] = FrameKind.APPEND_RESPONSE, _encode_append_response
_ENCODERS[PreVoteResponse] = FrameKind.PRE_VOTE_RESPONSE, _encode_pre_vote_response
_ENCODERS[Forward] = FrameKind.FORWARD, _encode_forward

_DECODERS: Final[dict[int, _Decode]] = {
    int(kind): _plain_decoder(message, wire, names)
    for message, (kind, wire, names) in _PLAIN.items()
}
_DECODERS[FrameKind.APPEND_REQUEST] = _decode_append
_DECODERS[FrameKind.APPEND_RESPONSE] = _decode_append_response
_DECODERS[FrameKind.PRE_VOTE_RESPONSE] = _decode_pre_vote_response
_DECODERS[FrameKind.FORWARD] = _decode_forward
