"""Renewals share confirmations, calls and commands, and a stream answers them in order."""

import asyncio
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any, cast

import pytest

from kvshim.base.errors import RequestTooLarge
from kvshim.base.types import LeaseID
from kvshim.cluster.leases.lessor import CHECKPOINT_LEASES_MAX
from kvshim.pb.etcd import rpc_pb2
from kvshim.serving.api.lease import LeaseService
from kvshim.serving.api.renewal_queue import RENEWALS_WAITING_MAX, renewal_response
from kvshim.store.mvcc.records import LeaseRecord
from tests.cluster.leases.world import HOUR, A, B, Member, leader
from tests.support.fake_log import OTHER, settle

MANY = [LeaseID(number) for number in range(1, 2_001)]


class Stream:
    """A client's LeaseKeepAlive stream at a member; None ends it."""

    def __init__(self, member: Member, requests: Iterable[int | Exception | None]) -> None:
        self.metadata: dict[str, str] = {}
        self.unread: asyncio.Queue[int | Exception | None] = asyncio.Queue()
        self.answers: list[tuple[int, int]] = []
        for request in requests:
            self.unread.put_nowait(request)
        fake = cast(Any, self)
        service = LeaseService(
            changes=fake,
            reader=member.reader,
            lessor=member.world.lessor,
            headers=cast(Any, SimpleNamespace(encode_present=bytes)),
            ttl_min_seconds=2,
            access=fake,
            calls=member.calls,
        )
        self.served = asyncio.create_task(service.keep_alive(fake))

    async def check_renewals(self, _call: object, leases: list[int]) -> int:
        return len(leases)

    async def receive(self) -> rpc_pb2.LeaseKeepAliveRequest | None:
        request = await self.unread.get()
        if isinstance(request, Exception):
            raise request
        return None if request is None else rpc_pb2.LeaseKeepAliveRequest(ID=request)

    async def send(self, reply: bytes) -> None:
        answer = rpc_pb2.LeaseKeepAliveResponse.FromString(reply)
        self.answers.append((answer.ID, answer.TTL))


def follower_of(other: Member) -> Member:
    follower = Member()
    follower.log.lead(OTHER)
    follower.leader = other.calls
    return follower


async def test_renewals_through_a_follower_share_one_call_and_one_confirmation():
    other = await leader(*(LeaseRecord(lease, 10 + lease) for lease in MANY[::2]))
    follower, asked = follower_of(other), other.log.questions
    stream = Stream(follower, [*MANY, None])
    await stream.served
    assert stream.answers == [(lease, 10 + lease if lease % 2 else 0) for lease in MANY]
    assert (len(follower.forwarded), other.log.questions) == (1, asked + 1)


async def test_renewal_does_not_use_a_confirmation_that_began_before_it():
    member = await leader(LeaseRecord(A, 10), LeaseRecord(B, 20))
    first = member.log.answers_held = asyncio.Event()
    stream = Stream(member, [A])
    await settle(20)
    second = member.log.answers_held = asyncio.Event()
    stream.unread.put_nowait(B)
    stream.unread.put_nowait(None)
    await settle(20)
    first.set()
    await settle(40)
    assert stream.answers == [(A, 10)]
    second.set()
    await stream.served
    assert stream.answers == [(A, 10), (B, 20)]


async def test_lease_does_not_expire_while_its_renewal_waits_for_the_confirmation():
    member = await leader(LeaseRecord(A, 10))
    member.log.answers_held = asyncio.Event()
    member.world.time += 9
    renewal = asyncio.create_task(member.calls.keep_alive([A]))
    await settle(20)
    member.world.time += 4
    member.log.answers_held.set()
    assert await asyncio.wait_for(renewal, 5) == [10]
    assert member.world.lessor.time_to_live(A) == (10, 10)


async def test_stream_is_not_read_while_too_many_renewals_wait():
    member = await leader(LeaseRecord(A, 10))
    member.log.answers_held = asyncio.Event()
    stream = Stream(member, [*[A] * 3 * RENEWALS_WAITING_MAX, None])
    await settle(40)
    assert stream.unread.qsize() > RENEWALS_WAITING_MAX
    member.log.answers_held.set()
    await stream.served
    assert len(stream.answers) == 3 * RENEWALS_WAITING_MAX


async def test_stream_answers_what_came_before_a_bad_request():
    stream = Stream(await leader(LeaseRecord(A, 10)), [A, A, RequestTooLarge()])
    with pytest.raises(RequestTooLarge):
        await stream.served
    assert stream.answers == [(A, 10)] * 2


@pytest.mark.parametrize("streams", [1, 200])
async def test_renewals_of_old_leases_share_commands(streams: int):
    member = await leader(*(LeaseRecord(lease, HOUR, 400) for lease in MANY))
    opened = [Stream(member, [*MANY[first::streams], None]) for first in range(streams)]
    await asyncio.gather(*(stream.served for stream in opened))
    assert len(member.world.checkpoints) == len(MANY) / CHECKPOINT_LEASES_MAX
    member.world.lessor.promote(0)
    assert min(member.world.lessor.time_to_live(lease)[0] for lease in MANY) == HOUR


@pytest.mark.virtual_time
async def test_renewal_leaves_a_hanging_leader_when_another_is_elected():
    hanging, new = await leader(LeaseRecord(A, 10)), await leader(LeaseRecord(A, 10))
    hanging.log.answers_held = asyncio.Event()
    follower = follower_of(hanging)
    renewal = asyncio.create_task(follower.calls.keep_alive([A]))
    await settle(20)
    follower.leader = new.calls
    follower.log.lead(3)
    assert await asyncio.wait_for(renewal, 3) == [10]
    hanging.reader.stop()


@pytest.mark.parametrize("lease", [0, 1, -5, 2**63 - 1])
@pytest.mark.parametrize("ttl", [0, 10, 9_000_000_000])
def test_response_to_a_renewal_is_protobufs(lease: int, ttl: int):
    header = rpc_pb2.ResponseHeader(cluster_id=1, member_id=2, revision=3, raft_term=4)
    expected = rpc_pb2.LeaseKeepAliveResponse(header=header, ID=lease, TTL=ttl)
    encoded = renewal_response(header.SerializeToString(), LeaseID(lease), ttl)
    assert encoded == expected.SerializeToString()
