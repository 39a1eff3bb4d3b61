"""Calls between members: one typed table of them, and the class that makes and answers them.

`raft.transport` carries a call as a name and bytes, and its answer as bytes or a refusal. A name
and its formats never change, because the previous release makes the same calls; a call with
another meaning gets another name. The log in PostgreSQL has calls of its own (`pglog.wire`).
Event loop.
"""

import json
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any, Final, Protocol

from google.protobuf.message import DecodeError, Message

from kvshim.admin.calls import Empty, RepairReply
from kvshim.admin.status import PeerReport
from kvshim.advice.machine import Machine
from kvshim.advice.pod import ChartPod
from kvshim.advice.runners import Runner
from kvshim.base.errors import ClusterHasNoLeader, RequestError, StorageError
from kvshim.base.json_values import from_json, to_json
from kvshim.base.launch import POD_VARIABLE
from kvshim.cluster.membership.integrity_messages import (
    AppliedEntries,
    CheckReply,
    CompareReply,
    CompareRequest,
    HashReply,
    HashRequest,
    RepairFailure,
    RepairRequest,
    StoreHashes,
    StoreRequest,
    TablesHash,
    VersionsPart,
    VersionsRequest,
)
from kvshim.cluster.membership.setup_messages import SetupReply, SetupRequest
from kvshim.cluster.membership.tie_breaker_messages import (
    BallotsReply,
    BallotsRequest,
    ReportRequest,
    VoterReport,
)
from kvshim.pb.etcd import rpc_pb2 as etcd
from kvshim.pb.kvshim import join_pb2, member_pb2
from raft.transport import PeerTransport
from raft.transport.options import CallPeer, CallRefused
from raft.types import MemberId

CALL_SECONDS: Final = 5.0
"""How long a caller waits for an answer by default."""

LEADER_SECONDS: Final = 2.0
"""The same for the leader, which may have died."""


@dataclass(frozen=True, slots=True)
class Codec[T]:
    """How a value becomes the bytes of a call or an answer, and how these are read.

    `decode` raises `DecodeError` or `ValueError`.
    """

    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]


def _protobuf[M: Message](kind: type[M]) -> Codec[M]:
    return Codec(kind.SerializeToString, kind.FromString)


def _json_object(payload: bytes) -> Mapping[str, Any]:
    try:
        value = json.loads(payload)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
    if not isinstance(value, dict):
        raise ValueError("it is not a JSON object")
    return value


def _to_json(value: Mapping[str, Any]) -> bytes:
    return json.dumps(value).encode()


def _report[T](kind: type[T]) -> Codec[T]:
    """A dataclass as a JSON object."""
    return Codec(
        lambda value: _to_json(to_json(value)), lambda data: from_json(kind, _json_object(data))
    )


def _json_with(**fields: Callable[[Any], object]) -> Codec[Mapping[str, Any]]:
    """A JSON object with at least these fields; each value must pass its function."""

    def decode(payload: bytes) -> Mapping[str, Any]:
        value = _json_object(payload)
        try:
            for name, take in fields.items():
                take(value[name])
        except (KeyError, TypeError) as error:
            raise ValueError(f"a field is missing or has the wrong type: {error}") from None
        return value

    return Codec(_to_json, decode)


def _hex_id(text: str) -> int:
    return int(text, 16)


def _report_or_none[T](kind: type[T]) -> Codec[T | None]:
    """As `_report`, with None as `{}`."""

    def decode(payload: bytes) -> T | None:
        value = _json_object(payload)
        return from_json(kind, value) if value else None

    return Codec(_encode_or_empty, decode)


def _encode_or_empty(value: object) -> bytes:
    return _to_json({} if value is None else to_json(value))


def _decode_repair_outcome(payload: bytes) -> RepairReply | RepairFailure | None:
    value = _json_object(payload)
    if "failed" in value:
        return from_json(RepairFailure, value)
    return from_json(RepairReply, value) if value else None


JSON: Final[Codec[Mapping[str, Any]]] = Codec(_to_json, _json_object)
TEXT: Final[Codec[str]] = Codec(str.encode, bytes.decode)
NUMBER: Final[Codec[int]] = Codec(lambda number: b"%d" % number, int)
NOTHING: Final[Codec[None]] = Codec(lambda _: b"", lambda _: None)


class Callers(Enum):
    """Who may make a call."""

    MEMBERS = auto()
    ANYBODY = auto()
    """Any process that reaches the port for members, also without a certificate."""


@dataclass(frozen=True, slots=True)
class MemberCall[Request, Reply]:
    """One call that a member answers."""

    name: str
    request: Codec[Request]
    reply: Codec[Reply]
    callers: Callers = Callers.MEMBERS


# -- clusters and their members

CLUSTER_INFO: Final = MemberCall(
    "cluster-info",
    _protobuf(member_pb2.ClusterInfoRequest),
    _protobuf(member_pb2.ClusterInfo),
    Callers.ANYBODY,
)
"""Which cluster is this, and who is in it? Also asked to see whether a member answers."""


@dataclass(frozen=True, slots=True)
class LogEndRequest:
    """The caller's last committed entry, if it is known. Rolled-back members use terms again."""

    index: int = 0
    term: int = 0
    crc: int = 0
    earlier: Sequence[Sequence[int]] = ()
    """If that entry is empty: (index, term, crc) of those before it, back to one with data."""


@dataclass(frozen=True, slots=True)
class LogEndReply:
    """A member's last entry, and what a command for it needs. `index` is 0 without usable data."""

    term: int
    index: int
    committed: int
    awaits_refill: bool
    data_dir: str
    is_service: bool
    contradicts: bool
    """The log has another entry in that place. A checksum would help to guess a stored value."""
    leads_pair: bool = False
    """It leads with a tie-breaker. If its partner is stopped, it has won that."""
    has_fork: bool = False
    """It has recorded a fork, and follows no leader."""
    runner: str = ""
    """A `Runner`. If the caller does not know it, `is_service` decides."""
    pod: str = ""
    """NAMESPACE/NAME, in the Helm chart."""

    def machine(self, name: str) -> Machine:
        """The member's machine, for advice."""
        otherwise = Runner.SERVICE if self.is_service else Runner.SHELL
        runner = next((known for known in Runner if known == self.runner), otherwise)
        return Machine(self.data_dir, runner, name, ChartPod.of({POD_VARIABLE: self.pod}))


LOG_END: Final = MemberCall(
    "log-end", _report(LogEndRequest), _report(LogEndReply), Callers.ANYBODY
)
"""For finding the newest data. The caller may have lost its identity."""

HAS_FORK: Final = MemberCall("has-fork", TEXT, NOTHING)
"""The caller has recorded a fork. The text is its advice, if it has any."""

FOLLOW: Final = MemberCall(
    "follow", _protobuf(member_pb2.FollowRequest), _protobuf(member_pb2.FollowAnswer)
)
"""A spare asks for the member list; a long poll."""

RUNS_TWICE: Final = MemberCall("runs-twice", TEXT, NOTHING)
"""A second process runs as the called member, at this address."""


@dataclass(frozen=True, slots=True)
class OtherRunRequest:
    """The question of a process that was refused as the second one of this member."""

    member_id: int
    marks: Sequence[Sequence[int]] = ()
    """(index, term, crc) of the entry to compare, and of earlier ones back to one with data."""


@dataclass(frozen=True, slots=True)
class OtherRunReply:
    """What a member knows of the accepted process, and its verdict on the marks, if it has one."""

    urls: Sequence[str] = ()
    is_connected: bool = False
    has_leader: bool = False
    fork_index: int = 0
    """With a fork recorded against that member: the entry that a leader must have. Otherwise 0."""
    is_same: bool = False
    differs: bool = False


OTHER_RUN: Final = MemberCall(
    "other-run", _report(OtherRunRequest), _report(OtherRunReply), Callers.ANYBODY
)
"""The caller may not use its identity."""

ACCEPTS_NEWER: Final = MemberCall("accepts-newer", TEXT, NUMBER)
"""1 if the called member serves beside this recovered cluster, otherwise 0. Unknown to 0.8.0."""

STATUS: Final = MemberCall("status", TEXT, _report(PeerReport))
"""What `kvshim status` shows, as the called member sees it."""

DISK_TIMES: Final = MemberCall("disk-times", NOTHING, _protobuf(member_pb2.DiskTimes))
"""The disk latency of the called member."""

LINK_FAULTS: Final = MemberCall("link-faults", NOTHING, JSON)
"""The `LinkFault` of each faulty link from the called member, by the receiver's id in hex.

It also has the keys `DOWN` and `STEADY` of `operator.link_causes`."""

CLOCK: Final = MemberCall("clock", NOTHING, NUMBER)
"""The wall clock of the called member, in Unix seconds."""

NOTIFIED: Final = MemberCall("notified", JSON, JSON)
"""Members tell each other which notifications were sent (`notifications.agreement.Notified`)."""

# -- joining, and certificates

CHALLENGE: Final = MemberCall(
    "challenge",
    _protobuf(join_pb2.ChallengeRequest),
    _protobuf(join_pb2.ChallengeAnswer),
    Callers.ANYBODY,
)
"""A joining node asks for a challenge to sign with its token."""

JOIN: Final = MemberCall(
    "join", _protobuf(join_pb2.JoinRequest), _protobuf(join_pb2.JoinAnswer), Callers.ANYBODY
)
"""A joining node proves that it has the token, and gets a certificate."""

AUTO_JOIN: Final = MemberCall(
    "auto-join", _protobuf(member_pb2.Member), _protobuf(member_pb2.Members)
)
"""An empty node asks the leader to add it, under the id with which it calls."""

RENEW: Final = MemberCall(
    "renew", _protobuf(join_pb2.RenewRequest), _protobuf(join_pb2.RenewAnswer)
)
"""A member without the CA's key asks for a new certificate."""

CA_KEY: Final = MemberCall(
    "ca-key", _protobuf(join_pb2.CaKeyRequest), _protobuf(join_pb2.CaKeyAnswer)
)
"""A new voter asks for the CA's key."""

CLIENT_CA: Final = MemberCall(
    "client-ca", _protobuf(join_pb2.ClientCaRequest), _protobuf(join_pb2.ClientCaAnswer)
)
"""A member without the CA's key asks for the certificate of the CA for clients."""

SETUP: Final = MemberCall("setup", _report(SetupRequest), _report(SetupReply), Callers.ANYBODY)
"""A member's command fetches secrets. Its node may be running, so the handler checks the caller."""

# -- leases, whose time only the leader tracks

LEASES_KEEPALIVE: Final = MemberCall(
    "leases-keepalive",
    _protobuf(member_pb2.RenewLeasesRequest),
    _protobuf(member_pb2.RenewLeasesAnswer),
)
"""Renew many leases, with one confirmation of the leader. The TTL of one that is gone is 0."""

LEASE_TTL: Final = MemberCall(
    "lease-ttl",
    _protobuf(etcd.LeaseTimeToLiveRequest),
    _protobuf(etcd.LeaseTimeToLiveResponse),
)
"""The remaining TTL of a lease, without its keys; -1 if the lease does not exist."""

# -- store consistency

HASHES: Final = MemberCall("hashes-1", _report(Empty), _report_or_none(StoreHashes))
"""None while the store is being replaced. The number is the version of segment hashing."""

CONTENT_HASH: Final = MemberCall("content-hash", _report(HashRequest), _report_or_none(HashReply))
"""The hash of all that a member holds at a revision; None until it is ready."""

TABLES_HASH: Final = MemberCall("tables-hash-1", NUMBER, _report_or_none(TablesHash))
"""As of the log entry with this index; None if the member cannot tell."""

CHECK_STORE: Final = MemberCall("check-store", TEXT, _report_or_none(CheckReply))
"""The member checks its whole store; None until it is done. The text is the attempt's id."""

COMPARE: Final = MemberCall("compare", _report(CompareRequest), _report_or_none(CompareReply))
"""A repaired member asks the leader whether it matches the others; None until that is known."""

REPAIR: Final = MemberCall(
    "repair", _report(RepairRequest), Codec(_encode_or_empty, _decode_repair_outcome)
)
"""The called member replaces its store; None until it has a result."""

SEND_STORE: Final = MemberCall("send-store", _report(StoreRequest), _report(Empty))
"""A member asks the leader for its store, which then arrives as a snapshot does."""

SHARE_STORE: Final = MemberCall("share-store", _report(StoreRequest), _report(Empty))
"""The same of a member that need not lead."""

APPLIED_ENTRIES: Final = MemberCall("applied-entries", NUMBER, _report(AppliedEntries))
"""Shows whether the called member's store is of the caller's history."""

INTACT_VERSIONS: Final = MemberCall(
    "intact-versions", _report(VersionsRequest), _report(VersionsPart)
)
"""Answered also from a damaged store."""

DISCARD_CACHE: Final = MemberCall("discard-cache", TEXT, NOTHING)
"""A front end rebuilds its store, for this reason."""

# -- two voters with a tie-breaker

VOTER_REPORT: Final = MemberCall("tie-breaker/report", _report(ReportRequest), _report(VoterReport))
"""Could the called member continue alone?"""

PARTNER_STOPS: Final = MemberCall("tie-breaker/stops", NOTHING, NOTHING)
"""The caller is stopping. The reply comes when the called member has tried to claim."""

COMPARE_BALLOTS: Final = MemberCall(
    "tie-breaker/ballots", _report(BallotsRequest), _report(BallotsReply)
)
"""An outdated member stops serving if the caller has won."""

# -- backups

BACKUP_ASSIGNMENT: Final = MemberCall(
    "backup-turn", _json_with(member=_hex_id), _json_with(turn=bool)
)
"""A member with --backup-to asks the leader whether it may send."""

BACKUP_HASH: Final = MemberCall("backup-hash", _report(HashRequest), _report_or_none(HashReply))
"""Like `CONTENT_HASH`, for verifying a backup: the two do not block each other."""

# -- moving the log to PostgreSQL

LOG_MOVE_CHECK: Final = MemberCall("log-move/check", TEXT, NOTHING)
"""Could the called member be a front end on the database at this address?"""

LOG_MOVE_NOTE: Final = MemberCall("log-move/note", TEXT, NOTHING)
"""The called member records the move with this id and address, so that a later start asks the
database."""

LOG_MOVE_STEP: Final = MemberCall("log-move/step", NOTHING, TEXT)
"""The id of the move in progress, or empty: a spare has no log to learn it from."""

LOG_MOVE_BEGIN: Final = MemberCall("log-move/begin", TEXT, TEXT)
"""The leader moves the log to this address. The reply `goes on` means: send it back to poll."""


class UnreadableReply(CallRefused):
    """The peer sent a response that cannot be parsed."""

    def __init__(self) -> None:
        super().__init__("unreadable", "the response cannot be parsed")


class AddressCalls(Protocol):
    """Calls by address, as made by a process that is not a member yet."""

    async def call(
        self,
        to: str,
        method: str,
        payload: bytes,
        timeout: float,  # noqa: ASYNC109
        /,
        *,
        tls: ssl.SSLContext | None = None,
    ) -> bytes:
        """The answer. Raises `OSError` (`TimeoutError` is one), `CallRefused`, `LogError`."""
        ...


class MemberCalls:
    """Makes and answers the calls of the table above for one member."""

    def __init__(self, transport: PeerTransport, own_id: int, leader_id: Callable[[], int]) -> None:
        """`leader_id` returns the leader known to this member; 0 for none."""
        self._transport = transport
        self._own_id = own_id
        self._leader_id = leader_id

    def answer[Request, Reply](
        self, call: MemberCall[Request, Reply], handler: Callable[[Request], Awaitable[Reply]]
    ) -> None:
        """Answer a call from now on. The caller is told the text of a `RequestError`."""
        answer_caller(self._transport, call, lambda request, _caller: handler(request))

    def answer_caller[Request, Reply](
        self,
        call: MemberCall[Request, Reply],
        handler: Callable[[Request, CallPeer], Awaitable[Reply]],
    ) -> None:
        """The same, for a handler that needs to know who calls."""
        answer_caller(self._transport, call, handler)

    async def ask[Request, Reply](
        self,
        member: int,
        call: MemberCall[Request, Reply],
        request: Request,
        seconds: float = CALL_SECONDS,
    ) -> Reply:
        """Ask a member. Raises `OSError`, `CallRefused`, `LogError`."""
        payload = call.request.encode(request)
        return _read(
            call, await self._transport.call(MemberId(member), call.name, payload, seconds)
        )

    async def ask_leader[Request, Reply](
        self, call: MemberCall[Request, Reply], request: Request, seconds: float = LEADER_SECONDS
    ) -> Reply:
        """Ask the leader. Raises as `ask` does, and `ClusterHasNoLeader` without another leader."""
        leader = self._leader_id()
        if leader in (0, self._own_id):
            raise ClusterHasNoLeader
        return await self.ask(leader, call, request, seconds)


async def ask_address[Request, Reply](
    calls: AddressCalls,
    url: str,
    call: MemberCall[Request, Reply],
    request: Request,
    seconds: float,
    *,
    tls: ssl.SSLContext | None = None,
) -> Reply:
    """Ask the member at an address. Raises `OSError`, `CallRefused`, `LogError`."""
    payload = call.request.encode(request)
    return _read(call, await calls.call(url, call.name, payload, seconds, tls=tls))


def answer_caller[Request, Reply](
    answers: PeerTransport,
    call: MemberCall[Request, Reply],
    handler: Callable[[Request, CallPeer], Awaitable[Reply]],
) -> None:
    """See `MemberCalls.answer_caller`; for a process that answers before it is a member."""

    async def answer(payload: bytes, caller: CallPeer) -> bytes:
        try:
            request = call.request.decode(payload)
        except DecodeError, ValueError:
            raise CallRefused("refused", "the request cannot be read") from None
        try:
            return call.reply.encode(await handler(request, caller))
        except RequestError as refusal:
            raise CallRefused("refused", refusal.message) from None
        except StorageError:  # the caller may be a stranger, so it gets no path or key
            raise CallRefused("failed", "the member cannot use its store: check its log") from None

    answers.handle(call.name, answer, open_to_non_members=call.callers is Callers.ANYBODY)


def _read[Reply](call: MemberCall[Any, Reply], payload: bytes) -> Reply:
    try:
        return call.reply.decode(payload)
    except DecodeError, ValueError:
        raise UnreadableReply from None
