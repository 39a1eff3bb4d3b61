"""The handshake: both sides agree on a version and learn who the other side is. Event loop.

The dialling side sends its identity and the member that it wants to reach. The accepting side
answers with its own identity or with a refusal, so that both sides know the reason.
"""

import re
from typing import Final

from google.protobuf.message import DecodeError

from raft.pb import peer_pb2 as pb
from raft.transport.connection import FrameConnection
from raft.transport.failures import TlsReason
from raft.transport.frames import FrameKind, ProtocolError, frame
from raft.transport.options import (
    FIRST_FORMAT,
    NEWEST_VERSION,
    NON_MEMBER,
    OLDEST_VERSION,
    SKIP_ADVICE,
    Announcement,
    Hello,
    Identity,
    Purpose,
    TransportOptions,
)
from raft.transport.runs import Runs
from raft.types import MemberId

OTHER_CLUSTER: Final = re.compile(r"the peer belongs to cluster \w+, ")
OTHER_MEMBER: Final = re.compile(r"the connection was meant for member \w+, ")
"""How the reasons for these two refusals begin, for hooks that treat them specially."""


class HandshakeRefused(OSError):
    """One side refuses this connection."""

    def __str__(self) -> str:
        return str(self.args[0])


class Removed(HandshakeRefused):
    """A member of this cluster says that this member was permanently removed from it."""

    def __init__(self, text: str, reported_by: MemberId) -> None:
        super().__init__(text)
        self.reported_by = reported_by


class Recovered(HandshakeRefused):
    """The member belongs to a new cluster, recovered from this member's without this member."""

    def __init__(self, text: str, cluster_id: int) -> None:
        super().__init__(text)
        self.cluster_id = cluster_id


class SecondRun(HandshakeRefused):
    """A member of this cluster says that this member already runs elsewhere; see `runs`."""


async def dial_handshake(
    connection: FrameConnection,
    me: Identity,
    target: MemberId,
    purpose: Purpose,
    options: TransportOptions,
) -> Hello:
    """The dialling side's handshake. Returns the other side's `Hello`.

    `target` is `NON_MEMBER` to accept any node. Raises `HandshakeRefused`, `ConnectionEnded`.
    """
    announcement = options.announce()
    announcement = Announcement.checked(announcement.urls, moved=announcement.moved)
    hello = pb.Hello(
        oldest_version=OLDEST_VERSION,
        newest_version=NEWEST_VERSION,
        cluster_id=me.cluster_id,
        member_id=me.member_id,
        target_id=target,
        purpose=purpose.name,
        format_version=options.formats.newest,
        run_id=me.run_id,
        peer_urls=announcement.urls,
        moved=announcement.moved,
        founding_id=options.founding.own(),
    )
    connection.write(frame(FrameKind.HELLO, hello.SerializeToString()))
    kind, body = await connection.receive()
    try:
        answer = pb.HelloAnswer.FromString(body)
    except DecodeError:
        kind = 0
    if kind != FrameKind.HELLO_ANSWER:
        raise HandshakeRefused("the server at this address does not speak kvshim's peer protocol")
    announced = answer.format_version or FIRST_FORMAT
    other = Hello(
        answer.cluster_id, MemberId(answer.member_id), purpose, announced, run_id=answer.run_id
    )
    mismatch = _identity_mismatch(connection, me, target, other, options)
    if (
        mismatch is None
        and (founding := _founding_mismatch(answer, other.member_id, options)) is not None
    ):
        raise HandshakeRefused(founding)
    if answer.refusal:
        is_dialled = _is_dialled_member(connection, target, other, options)
        raise _refused(answer, other, me, mismatch, is_dialled=is_dialled)
    if not OLDEST_VERSION <= answer.version <= NEWEST_VERSION:
        raise HandshakeRefused(f"the peer uses unsupported protocol version {answer.version}")
    reason = mismatch or options.formats.refusal(other.format_version, answer.version)
    if reason is not None:
        raise HandshakeRefused(reason)
    return other


async def accept_handshake(
    connection: FrameConnection, me: Identity, options: TransportOptions, runs: Runs, address: str
) -> Hello:
    """The accepting side's handshake, with a node at `address`. Raises as `dial_handshake` does."""
    kind, body = await connection.receive()
    if kind != FrameKind.HELLO:
        raise ProtocolError("the connecting client does not speak kvshim's peer protocol")
    try:
        hello = pb.Hello.FromString(body)
        purpose = Purpose(hello.purpose)
    except DecodeError, ValueError:
        raise ProtocolError("the connecting client does not speak kvshim's peer protocol") from None
    announced = hello.format_version or FIRST_FORMAT
    other = Hello(
        hello.cluster_id,
        MemberId(hello.member_id),
        purpose,
        announced,
        Announcement.checked(hello.peer_urls, moved=hello.moved),
        hello.run_id,
    )
    version = min(NEWEST_VERSION, hello.newest_version)
    reason = _refusal(hello, other, version, me) or options.formats.refusal(announced, version)
    is_removed = _is_removed(connection, other, options)
    if reason is None and other.member_id != NON_MEMBER and not is_removed:
        reason = options.authorize(connection.certificate, other)
    answer = pb.HelloAnswer(format_version=options.formats.newest)
    if reason is None:  # the other side is verified, or is about to be refused as removed
        answer.version, answer.cluster_id, answer.member_id = version, me.cluster_id, me.member_id
        answer.run_id = me.run_id
        if (own := options.founding.own()) is not None:
            answer.founding_id = own
        if (founding := _founding_mismatch(hello, other.member_id, options)) is not None:
            reason = founding
        elif is_removed:
            reason, answer.removed = _removed(other), True
        elif (refusal := runs.refusal(other, address)) is not None:
            reason, answer.runs_twice = refusal.reason, refusal.permanent
    elif other.member_id != NON_MEMBER and other.cluster_id != me.cluster_id:
        answer.cluster_id, answer.member_id = me.cluster_id, me.member_id
        if hello.target_id == me.member_id:
            # A recovery keeps this member's id, and counts all others as removed.
            answer.removed = is_removed
    if reason is not None:
        answer.refusal = reason
        answer.certificate_refused = isinstance(reason, TlsReason)
        answer.certificate_replaced = isinstance(reason, TlsReason) and bool(reason.replaced_member)
    connection.write(frame(FrameKind.HELLO_ANSWER, answer.SerializeToString()))
    if reason is not None:
        raise HandshakeRefused(reason)
    runs.connected(other, address, connection)
    return other


def _identity_mismatch(
    connection: FrameConnection,
    me: Identity,
    target: MemberId,
    other: Hello,
    options: TransportOptions,
) -> str | None:
    """Why the node that answered is not the member that was dialled; None if it is."""
    if me.cluster_id and other.cluster_id != me.cluster_id:
        return _other_cluster(other.cluster_id, me)
    if target not in (NON_MEMBER, other.member_id):
        return f"expected member {target:x} at this address, but found member {other.member_id:x}"
    if options.is_removed(other.member_id):
        return _removed(other)
    if connection.encrypted and me.member_id != NON_MEMBER:
        # A joining node has checked the server's certificate against the CA that its token names.
        return options.authorize(connection.certificate, other)
    return None


def _is_removed(connection: FrameConnection, other: Hello, options: TransportOptions) -> bool:
    """Whether to tell the dialling side that it was removed.

    Any certificate that TLS has verified will do, since a removed member cannot renew its own.
    """
    if other.member_id == NON_MEMBER or not options.is_removed(other.member_id):
        return False
    return connection.certificate is not None or options.authorize(None, other) is None


def _is_dialled_member(
    connection: FrameConnection, target: MemberId, other: Hello, options: TransportOptions
) -> bool:
    """Whether it is the member that was dialled, whatever cluster it belongs to."""
    if other.member_id != target:
        return False
    return not connection.encrypted or options.authorize(connection.certificate, other) is None


def _refused(
    answer: pb.HelloAnswer, other: Hello, me: Identity, mismatch: str | None, *, is_dialled: bool
) -> HandshakeRefused:
    """The error for a refusal by `other`."""
    if other.cluster_id and me.cluster_id not in (0, other.cluster_id):
        # Its own message names the clusters the other way round
        text = _other_cluster(other.cluster_id, me)
        if answer.removed and is_dialled:
            return Recovered(
                f"{text}; the peer's cluster was recovered from this one", other.cluster_id
            )
        return HandshakeRefused(text)
    text = f"rejected by the peer: {answer.refusal}"
    if mismatch is None and NON_MEMBER not in (me.member_id, other.member_id):
        if answer.removed:
            return Removed(text, other.member_id)
        if answer.runs_twice:
            return SecondRun(answer.refusal)
    if answer.certificate_refused:
        return HandshakeRefused(TlsReason(text, me.member_id if answer.certificate_replaced else 0))
    return HandshakeRefused(text)


def _removed(other: Hello) -> str:
    return f"member {other.member_id:x} was removed from the cluster"


def _founding_mismatch(
    hello: pb.Hello | pb.HelloAnswer, by: MemberId, options: TransportOptions
) -> str | None:
    founding_id = hello.founding_id if hello.HasField("founding_id") else None
    return options.founding.refusal(by, founding_id)


def _refusal(hello: pb.Hello, other: Hello, version: int, me: Identity) -> str | None:
    if version < max(OLDEST_VERSION, hello.oldest_version):
        return (
            f"no common peer protocol version: the listening member supports {OLDEST_VERSION} to"
            f" {NEWEST_VERSION}, the connecting member {hello.oldest_version} to"
            f" {hello.newest_version}; {SKIP_ADVICE}"
        )
    if other.member_id != NON_MEMBER and other.cluster_id != me.cluster_id:
        return _other_cluster(other.cluster_id, me)
    if hello.target_id not in (NON_MEMBER, me.member_id):
        return (
            f"the connection was meant for member {hello.target_id:x}, but reached member"
            f" {me.member_id:x}"
        )
    if other.member_id == NON_MEMBER:
        if other.purpose is not Purpose.CALLS:
            return "only cluster members may open this type of connection"
        return None
    if other.member_id == me.member_id:
        return f"two nodes are using the same member ID {me.member_id:x}"
    return None


def _other_cluster(cluster_id: int, me: Identity) -> str:
    return (
        f"the peer belongs to cluster {cluster_id:x}, but this member belongs to cluster"
        f" {me.cluster_id:x}"
    )
