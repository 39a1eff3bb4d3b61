"""Options of the transport, and the protocols by which it calls its user. Values only."""

import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from pathlib import Path
from secrets import randbits
from typing import Final, Protocol, Self

from raft.core.messages import InstallSnapshot, Message
from raft.transport.rate_limit import Rate
from raft.transport.traffic import Timed
from raft.types import MemberId

NEWEST_VERSION: Final = 2
"""The version of the protocol between members. Each release raises it."""

OLDEST_VERSION: Final = NEWEST_VERSION - 1
"""That of the previous release. Two members speak the newest version that both know."""

SKIP_ADVICE: Final = (
    "only consecutive releases of kvshim work together; to skip releases, stop all members, upgrade"
    " them, and start them again"
)

FIRST_FORMAT: Final = 1
"""The format version of binaries that announce none."""

NON_MEMBER: Final = MemberId(0)
"""A node that is not a member of this cluster. It may only make calls that are open to all."""

ANNOUNCED_URLS_MAX: Final = 8
URL_CHARACTERS_MAX: Final = 255


class CallRefused(Exception):
    """The other side refused a call: a machine-readable code, and a message.

    The transport's own codes: "unknown-method", "not-a-member", "busy", "too-large", "timeout",
    "failed" (the handler raised an unexpected error), "refused" (the connection was refused).
    """

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code
        self.text = text


class Purpose(IntEnum):
    """What a connection is for; `Hello.Purpose`."""

    URGENT = 1
    BULK = 2
    SNAPSHOT = 3
    CALLS = 4
    CLIENT = 5


@dataclass(frozen=True, slots=True)
class Identity:
    """The ids of a transport's owner; both 0 for a node that has not joined yet.

    `run_id` distinguishes two processes with the same identity, on copies of one data directory.
    """

    cluster_id: int
    member_id: int
    run_id: int = field(default_factory=lambda: randbits(63) + 1)


@dataclass(frozen=True, slots=True)
class Announcement:
    """The addresses at which a member says that it listens, if the cluster may know others.

    `moved` asks the cluster to use these addresses from here on.
    """

    urls: tuple[str, ...] = ()
    moved: bool = False

    @classmethod
    def checked(cls, urls: Sequence[str], *, moved: bool) -> Self:
        """Empty if there are more or longer URLs than a member has, so that a hello stays small."""
        short = len(urls) <= ANNOUNCED_URLS_MAX and all(len(u) <= URL_CHARACTERS_MAX for u in urls)
        return cls(tuple(urls), moved) if urls and short else cls()


@dataclass(frozen=True, slots=True)
class Hello:
    """The identity that the other side of a connection claims; ids are 0 for a non-member."""

    cluster_id: int
    member_id: MemberId
    purpose: Purpose
    format_version: int = FIRST_FORMAT
    announcement: Announcement = Announcement()
    run_id: int = 0


@dataclass(frozen=True, slots=True)
class Formats:
    """Versions of what entries and snapshots hold: the newest that this binary understands, and the
    one that the cluster uses. Both sides refuse a binary that does not understand the latter.
    """

    newest: int = FIRST_FORMAT
    in_use: Callable[[], int] = lambda: FIRST_FORMAT
    oldest_of_protocol_1: int = FIRST_FORMAT
    """Several releases speak protocol 1. One that announces less than this is too old."""

    def refusal(self, announced: int, protocol: int) -> str | None:
        """Why a binary that announced this version is refused; None if it is not."""
        in_use = self.in_use()
        if announced < in_use:
            return (
                f"the cluster version is {in_use}, but one node's binary only supports up to"
                f" {announced}: upgrade kvshim on that node"
            )
        if protocol == 1 and announced < self.oldest_of_protocol_1:
            return f"one node runs a release before 0.8.0: {SKIP_ADVICE}"
        return None


@dataclass(frozen=True, slots=True)
class PeerCertificate:
    """A certificate that TLS has verified: X.509 in DER."""

    der: bytes


@dataclass(frozen=True, slots=True)
class CallPeer:
    """The calling side. `member_id` is None for a non-member, `certificate` is DER or None."""

    member_id: MemberId | None
    certificate: bytes | None
    address: str


Authorize = Callable[[PeerCertificate | None, Hello], str | None]
"""Whether this certificate (None: none was shown) may speak for that member: the reason if not.

The accepting side asks it of the member that dialled. Over TLS, the dialling side asks it of the
member that answered.
"""


@dataclass(frozen=True, slots=True)
class Founding:
    """Which formation of the cluster a member's data comes from.

    Members that lost their disks may have formed the cluster again with its old ids. They and the
    members that have the old data refuse each other, and `on_other` is called on both sides.
    """

    own: Callable[[], int | None] = lambda: None
    """None while the member has no data."""
    on_other: Callable[[MemberId], None] = lambda _: None

    def refusal(self, member: MemberId, founding_id: int | None) -> str | None:
        """Why a member whose data descends from `founding_id` is refused; None if it is not."""
        own = self.own()
        if None in (own, founding_id) or own == founding_id:
            return None
        self.on_other(member)
        return (
            "the two members have data from different clusters that were bootstrapped with the"
            " same flags"
        )


def authorize_all(certificate: PeerCertificate | None, hello: Hello) -> str | None:
    """For trusted networks: every node that claims to be a member is one."""
    return None


def never_removed(member: int) -> bool:
    """For `TransportOptions.is_removed`, where members do not leave."""
    return False


@dataclass(frozen=True, slots=True)
class TransportOptions:
    """Sizes in bytes, times in seconds. A transport without `server_tls` cannot listen with TLS."""

    snapshot_dir: Path
    server_tls: ssl.SSLContext | None = None
    client_tls: ssl.SSLContext | None = None
    authorize: Authorize = authorize_all
    is_removed: Callable[[int], bool] = never_removed
    """Whether this member has left the cluster permanently. It is refused, with the reason."""
    formats: Formats = field(default_factory=Formats)
    announce: Callable[[], Announcement] = Announcement
    """What to announce on each connection that this member opens."""
    founding: Founding = field(default_factory=Founding)

    frame_bytes_max: int = 64 << 20
    call_bytes_max: int = 4 << 20
    non_member_call_bytes_max: int = 64 << 10
    urgent_messages_max: int = 8_192
    urgent_bytes_max: int = 8 << 20
    bulk_messages_max: int = 1_024
    bulk_bytes_max: int = 64 << 20
    """An empty queue accepts one message of any size up to `frame_bytes_max`."""

    connect_seconds: float = 1.0
    handshake_seconds: float = 3.0
    retry_seconds_min: float = 0.01
    retry_seconds_max: float = 1.0
    ping_seconds: float = 1.0
    dead_seconds: float = 1.5
    """The dialling side closes a connection if an answer is outstanding for this long."""
    idle_seconds: float = 10.0
    """The accepting side closes a connection that is idle for this long."""
    calls_idle_seconds: float = 30.0

    handshakes: Rate = Rate(burst=4, per_second=200.0)
    """TLS handshakes on all addresses together; further connections wait in the kernel."""
    connections_max: int = 512
    non_members_max: int = 32
    """Connections that are not, or not yet, a member's; a new one replaces the oldest."""
    non_member_calls_per_second: float = 20.0
    calls_at_once_max: int = 64
    """The most concurrent calls on a member's connection; a non-member may make one."""

    snapshot_bytes_max: int = 1 << 40
    snapshot_chunk_bytes: int = 256 << 10
    snapshot_window_bytes: int = 4 << 20
    snapshot_sync_bytes: int = 16 << 20
    snapshot_stall_seconds: float = 5.0
    snapshot_tries: int = 5
    """Sending a snapshot fails after this many consecutive attempts without progress."""
    snapshot_bytes_per_second: float | None = None
    snapshot_resumable_bytes: int = 16 << 20
    """From this size on, a transfer continues after a restart of its receiver."""
    snapshot_restart_seconds: float = 60.0
    """How long the sender waits for that restart, and the new process for the sender."""


class Receiver(Protocol):
    """Takes what comes in. Event loop; must not wait, except in `snapshot_received`."""

    def received(self, messages: Sequence[Message]) -> None:
        """Messages of one member, in order on each of its two connections."""

    def unreachable(self, member: MemberId) -> None:
        """Messages to this member were lost. Called once until a message can be sent again."""

    async def snapshot_received(self, message: InstallSnapshot, path: Path) -> None:
        """Take a whole snapshot, verified and durable, in the order of messages; may wait.

        The file belongs to the receiver from here on. `LogError` says that the snapshot cannot be
        used; the sender gets the reason.
        """


class TransportHooks:
    """Events that an operator may want to know. Event loop; must not wait."""

    def connected(self, member: MemberId, purpose: Purpose, address: str) -> None:
        """A connection to this member is up."""

    def disconnected(self, member: MemberId, purpose: Purpose, reason: str) -> None:
        """A connection to this member has ended."""

    def unreachable(self, member: MemberId, address: str, reason: str) -> None:
        """This address of the member cannot be connected to; once until the reason changes."""

    def refused(self, address: str, reason: str) -> None:
        """One side refused a connection; once for an address until the reason changes."""

    def announces(self, member: MemberId, announcement: Announcement) -> None:
        """A member's announcement; called with each of its connections."""

    def runs_twice(self, member: MemberId, first: str, second: str) -> None:
        """Two processes run as this member, at these addresses. Once for each refused process."""

    def is_second(self, reason: str) -> None:
        """A peer refuses this process, because the member already runs elsewhere."""

    def timed(self, member: MemberId, what: Timed, seconds: float) -> None:
        """A duration that was measured with this member."""

    def removed(self, reported_by: MemberId) -> None:
        """A member of the cluster says that this member was removed from it."""
