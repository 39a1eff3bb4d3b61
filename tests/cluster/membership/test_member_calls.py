"""The calls between members: their bytes, and what is refused."""

from collections.abc import Mapping
from typing import Any

import pytest

from kvshim.admin.calls import Empty, RepairReply
from kvshim.base.errors import ClusterHasNoLeader, MemberIsNotLeader, StorageError
from kvshim.cluster.membership.integrity_messages import (
    CompareReply,
    CompareRequest,
    HashReply,
    HashRequest,
    RepairFailure,
    RepairRequest,
    StoreHashes,
    StoreRequest,
)
from kvshim.cluster.membership.member_calls import (
    BACKUP_ASSIGNMENT,
    CLUSTER_INFO,
    COMPARE,
    CONTENT_HASH,
    DISCARD_CACHE,
    HASHES,
    LEASE_TTL,
    LOG_MOVE_BEGIN,
    REPAIR,
    SEND_STORE,
    STATUS,
    Callers,
    MemberCall,
    MemberCalls,
    UnreadableReply,
    ask_address,
)
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.member_pb2 import ClusterInfoRequest
from raft.transport.calls import Handler
from raft.transport.options import CallPeer, CallRefused
from raft.types import MemberId
from tests.cluster.membership.support import TABLE
from tests.support.messages import pattern, wording

OWN, LEADER = 1, 2


class Wire:
    """A transport on which a member calls itself. It keeps what is sent."""

    def __init__(self) -> None:
        self.handlers: dict[str, Handler] = {}
        self.sent: list[tuple[int | str, str, bytes]] = []
        self.reply: bytes | None = None

    def handle(self, method: str, handler: Handler, *, open_to_non_members: bool = False) -> None:
        self.handlers[method] = handler

    async def call(
        self, to: int | str, method: str, payload: bytes, _seconds: float, **_tls: Any
    ) -> bytes:
        self.sent.append((to, method, payload))
        if self.reply is not None:
            return self.reply
        return await self.handlers[method](payload, CallPeer(MemberId(OWN), None, "here"))


def calls_on(wire: Wire, leader: int = LEADER) -> MemberCalls:
    return MemberCalls(wire, OWN, lambda: leader)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("call", "request_", "payload"),
    [
        (CLUSTER_INFO, ClusterInfoRequest(), b""),
        (LEASE_TTL, rpc_pb2.LeaseTimeToLiveRequest(ID=1), b"\x08\x01"),
        (HASHES, Empty(), b"{}"),
        (COMPARE, CompareRequest(0xA1, "x"), b'{"member": "a1", "attempt": "x"}'),
        (CONTENT_HASH, HashRequest(7), b'{"revision": 7}'),
        (REPAIR, RepairRequest("x"), b'{"attempt": "x"}'),
        (SEND_STORE, StoreRequest(0xA1, 7), b'{"member": "a1", "applied": 7}'),
        (STATUS, "try", b"try"),
        (LOG_MOVE_BEGIN, "goes on", b"goes on"),
    ],
    ids=lambda value: value.name if isinstance(value, MemberCall) else "",
)
def test_a_request_has_the_bytes_that_the_previous_release_reads(
    call: MemberCall[Any, Any], request_: object, payload: bytes
) -> None:
    assert call.request.encode(request_) == payload
    assert call.request.decode(payload) == request_


@pytest.mark.parametrize(
    ("call", "reply", "payload"),
    [
        (HASHES, None, b"{}"),
        (
            HASHES,
            StoreHashes(((1, 2),), ((3, 4, 5),), 6, 7),
            b'{"segments": [[1, 2]], "compactions": [[3, 4, 5]], "revision": 6, "index": 7}',
        ),
        (CONTENT_HASH, None, b"{}"),
        (CONTENT_HASH, HashReply(0, -1), b'{"hash": 0, "compact": -1}'),
        (CONTENT_HASH, HashReply(refused="why"), b'{"refused": "why"}'),
        (COMPARE, None, b"{}"),
        (
            COMPARE,
            CompareReply(7, False, ("0",), ("b2",)),
            b'{"revision": 7, "equal": false, "named": ["0"], "silent": ["b2"]}',
        ),
        (REPAIR, None, b"{}"),
        (REPAIR, RepairFailure("why"), b'{"failed": "why"}'),
        (
            REPAIR,
            RepairReply(0xA1, 7, True),
            b'{"member": "a1", "revision": 7, "equal": true, "named": [], "silent": []}',
        ),
        (SEND_STORE, Empty(), b"{}"),
    ],
    ids=lambda value: value.name if isinstance(value, MemberCall) else "",
)
def test_a_reply_has_the_bytes_that_the_previous_release_reads(call, reply, payload):
    assert call.reply.encode(reply) == payload
    assert call.reply.decode(payload) == reply


def test_requests_of_the_first_release_have_no_attempt():
    assert COMPARE.request.decode(b'{"member": "a1"}') == CompareRequest(0xA1)
    assert REPAIR.request.decode(b"{}") == RepairRequest()


def test_only_calls_that_a_node_makes_without_an_identity_are_open_to_anybody() -> None:
    anybody = {name for name, call in TABLE.items() if call.callers is Callers.ANYBODY}
    # The handler of `setup` checks the caller's certificate: see test_setup_calls.py.
    assert anybody == {"cluster-info", "challenge", "join", "log-end", "other-run", "setup"}


async def test_a_request_that_cannot_be_read_is_refused_before_its_handler_is_called() -> None:
    wire = Wire()

    async def handler(_request: Mapping[str, Any]) -> Mapping[str, Any]:
        raise AssertionError

    caller = CallPeer(MemberId(LEADER), None, "there")
    for call in (SEND_STORE, COMPARE, BACKUP_ASSIGNMENT):
        calls_on(wire).answer(call, handler)
        for payload in (b"", b"\xff", b"[]", b"{}", b'{"member": 5}', b"[" * 100_000):
            with pytest.raises(CallRefused, match=pattern(wording("admission.unreadable_request"))):
                await wire.handlers[call.name](payload, caller)


async def test_the_caller_is_told_why_a_handler_refuses() -> None:
    wire = Wire()

    async def handler(_reason: str) -> None:
        raise MemberIsNotLeader

    calls = calls_on(wire)
    calls.answer(DISCARD_CACHE, handler)
    with pytest.raises(CallRefused, match=str(MemberIsNotLeader())):
        await calls.ask(LEADER, DISCARD_CACHE, "it differs")
    assert wire.sent == [(LEADER, "discard-cache", b"it differs")]


async def test_an_answer_that_cannot_be_read_is_a_refusal_of_its_own_kind() -> None:
    wire = Wire()
    wire.reply = b"\xff"
    with pytest.raises(UnreadableReply):
        await calls_on(wire).ask(LEADER, STATUS, "try")
    with pytest.raises(UnreadableReply):
        await ask_address(wire, "https://a:2380", CLUSTER_INFO, ClusterInfoRequest(), 1.0)


@pytest.mark.parametrize("leader", [0, OWN])
async def test_a_call_to_the_leader_needs_another_member_that_leads(leader: int) -> None:
    with pytest.raises(ClusterHasNoLeader):
        await calls_on(Wire(), leader).ask_leader(HASHES, Empty())


async def test_a_member_whose_store_has_failed_refuses_without_a_traceback() -> None:
    async def handler(_request: str) -> Any:
        raise StorageError("the disk is full")

    calls = calls_on(Wire())
    calls.answer(STATUS, handler)
    with pytest.raises(CallRefused) as refused:
        await calls.ask(LEADER, STATUS, "")
    assert refused.value.code == "failed"
