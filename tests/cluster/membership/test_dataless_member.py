"""A member without data: which members it asks, and when others serve its clients."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

from kvshim.cluster.membership import dataless_member
from kvshim.cluster.membership.dataless_member import DatalessMember
from kvshim.cluster.membership.member_calls import MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import (
    FollowAnswer,
    FollowRequest,
    Member,
    MemberAttributesRequest,
)
from raft.transport.options import CallRefused
from tests.serving.transport.serving import LogBook

OWN = 9


def member(number: int, role: str = "voter") -> Member:
    return Member(
        id=number,
        name=f"n{number}",
        learner=role != "voter",
        spare=role == "spare",
        managed=True,
    )


class Others:
    """The answers of the other members. Members without an entry refuse."""

    def __init__(self) -> None:
        self.answers: dict[int, FollowAnswer] = {}
        self.asked: list[int] = []
        self.names: list[str] = []

    async def call(self, to: int, method: str, payload: bytes, seconds: float) -> bytes:
        self.asked.append(to)
        request = FollowRequest.FromString(payload)
        if request.HasField("attributes"):
            self.names.append(request.attributes.name)
        await asyncio.sleep(0.01)
        if to not in self.answers:
            raise CallRefused("refused", "not here")
        return self.answers[to].SerializeToString()


class World:
    """One member, and its store's state."""

    def __init__(self, members: Sequence[Member], *, applied: int = 0) -> None:
        self.applied_index = applied
        self.others = Others()
        self.remembered: list[list[Member]] = []
        self.leadership = Leadership(OWN, 0.5)
        self.registry = MemberRegistry(OWN, members, proposer=None)  # type: ignore[arg-type]
        self.has_data = False

        async def remember(members: Sequence[Member]) -> None:
            self.remembered.append(list(members))

        context = SimpleNamespace(
            registry=self.registry, leadership=self.leadership, store=self, logger=LogBook()
        )
        self.refusal = ""
        context.log = SimpleNamespace(status=lambda: self)
        local = SimpleNamespace(
            attributes=lambda: MemberAttributesRequest(id=OWN, name="me"),
            has_data=lambda: self.has_data,
            holders=lambda: self.registry.holders,
            remember=remember,
        )
        calls = MemberCalls(self.others, OWN, lambda: 0)
        self.dataless = DatalessMember(context, calls, local, asyncio.get_running_loop().time)

    def answer(self, by: int, members: Sequence[Member], **fields: Any) -> None:
        self.others.answers[by] = FollowAnswer(state=b"s", members=members, **fields)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        task = asyncio.create_task(self.dataless.run())
        try:
            yield
        finally:
            task.cancel()

    async def run(self, seconds: float = 0.2) -> None:
        async with self.running():
            await asyncio.sleep(seconds)


CLUSTER = [member(1), member(2), member(3), member(OWN, "spare")]


async def test_a_spare_asks_in_turn_until_one_answers_and_then_the_leader() -> None:
    world = World(CLUSTER)
    world.answer(2, CLUSTER, leader_id=3, applied_index=5)
    world.answer(3, CLUSTER, leader_id=3, applied_index=5)
    await world.run()
    assert set(world.others.asked) <= {1, 2, 3}
    assert world.others.asked.count(1) <= 1, "who does not answer is not asked again at once"
    assert world.dataless.leader_id == 3
    assert world.others.names[0] == "me"
    assert world.dataless.forwards
    assert OWN not in [m.id for m in world.dataless.servers()]


async def test_spare_learns_its_new_role_and_keeps_the_members() -> None:
    world = World(CLUSTER)
    promoted = [*CLUSTER[:3], member(OWN, "standby")]
    for by in (1, 2, 3):
        world.answer(by, promoted, leader_id=1, applied_index=5)
    await world.run()
    assert world.registry.own == promoted[3]
    assert world.remembered == [promoted]
    assert world.dataless.forwards, "it is to get the data, and has none yet"
    world.has_data = True
    assert world.dataless.forwards, "what it has is older than its new role"
    world.applied_index = 5
    assert not world.dataless.forwards


async def test_spare_that_gets_the_data_takes_its_clients_back(monkeypatch: Any) -> None:
    monkeypatch.setattr(dataless_member, "CHECK_SECONDS", 0.05)
    world = World([*CLUSTER[:3], member(OWN, "standby")])
    world.leadership.observe(1, 2)
    told: list[bool] = []
    world.dataless.on_serving.append(lambda: told.append(True))
    async with world.running():
        await asyncio.sleep(0.2)
        assert told == []
        world.has_data = True
        await asyncio.sleep(0.2)
    assert told == [True]


async def test_spare_ignores_answers_older_than_its_store() -> None:
    world = World(CLUSTER, applied=7)
    stale = [*CLUSTER[:3], member(OWN, "standby")]
    for by in (1, 2, 3):
        world.answer(by, stale, leader_id=1, applied_index=7)
    await world.run()
    assert world.registry.own == CLUSTER[3]


async def test_a_voter_that_was_replaced_while_it_was_off_finds_out(monkeypatch: Any) -> None:
    monkeypatch.setattr(dataless_member, "LEADERLESS_SECONDS", 0.05)
    monkeypatch.setattr(dataless_member, "CHECK_SECONDS", 0.05)
    world = World([*CLUSTER[:3], member(OWN)], applied=3)
    world.has_data = True
    told, happened = [], asyncio.Event()
    world.dataless.on_forwarding += [lambda: told.append(True), happened.set]
    for by in (1, 2, 3):
        world.answer(by, CLUSTER, leader_id=1, applied_index=50)
    assert not world.dataless.forwards
    async with world.running():
        await asyncio.wait_for(happened.wait(), 10)
        assert world.dataless.forwards
        await asyncio.sleep(0.2)
    assert told == [True], "clients that are connected are sent away, once"


async def test_member_with_a_leader_asks_no_other(monkeypatch: Any) -> None:
    monkeypatch.setattr(dataless_member, "LEADERLESS_SECONDS", 0.05)
    monkeypatch.setattr(dataless_member, "CHECK_SECONDS", 0.05)
    world = World([*CLUSTER[:3], member(OWN)], applied=3)
    world.leadership.observe(1, 2)
    await world.run(0.4)
    assert world.others.asked == []


async def test_member_that_refuses_its_leader_does_not_become_a_spare(monkeypatch: Any) -> None:
    monkeypatch.setattr(dataless_member, "LEADERLESS_SECONDS", -1)
    world = World([*CLUSTER[:3], member(OWN)], applied=3)
    world.refusal = "it lacks entries"
    world.answer(1, CLUSTER, leader_id=1, applied_index=9)
    await world.run()
    assert not world.registry.own.spare


async def test_a_learner_by_hand_is_left_as_etcd_has_it() -> None:
    own = Member(id=OWN, learner=True)
    world = World([member(1), own])
    assert not world.dataless.forwards
    assert world.registry.refuses_clients()
