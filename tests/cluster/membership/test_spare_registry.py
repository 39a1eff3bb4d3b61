"""A spare counts as reached if it asks, and answers a call itself."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.membership.spare_registry import (
    ABSENT_SECONDS,
    CALL_BACK_SECONDS,
    SpareRegistry,
)
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import FollowRequest, Member, MemberAttributesRequest
from kvshim.store.apply.members import store_members
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.transport.options import CallPeer
from raft.types import MemberId

OWN, SPARE, STANDBY = 1, 2, 3
MEMBERS = [
    Member(id=OWN, name="own"),
    Member(id=SPARE, name="spare", learner=True, spare=True, managed=True),
    Member(id=STANDBY, name="standby", learner=True, managed=True),
]


class Spares:
    """A registry on a clock that the test sets. Members answer its calls unless `closed` is set."""

    def __init__(self, store: Store) -> None:
        self.now = 100.0
        self.closed = False
        self.called: list[int] = []
        registry = MemberRegistry(OWN, MEMBERS, proposer=None)  # type: ignore[arg-type]
        self.spare_registry = SpareRegistry(
            store,
            registry,
            Leadership(OWN, 0.5),
            publish=self._publish,
            call=self._call,
            now=lambda: self.now,
        )

    async def _publish(self, request: MemberAttributesRequest) -> None:
        raise AssertionError(f"nobody leads, so nothing is published: {request}")

    async def _call(self, member: int) -> None:
        self.called.append(member)
        if self.closed:
            raise ConnectionRefusedError(111, "Connection refused")

    async def asked_by(self, member: int) -> None:
        """Let a member ask for the first time, which is answered at once."""
        peer = CallPeer(MemberId(member), None, "10.0.0.2")
        await self.spare_registry.handle(FollowRequest(), peer)


@pytest.fixture
async def spares(tmp_path: Path) -> AsyncIterator[Spares]:
    store = Store(Backend.open(tmp_path / "kv-1.db"))
    with store.write() as batch:
        store_members(batch, MEMBERS)
        batch.set_applied(1, 1)
    yield Spares(store)
    store.backend.close()


async def test_a_spare_behind_a_closed_port_is_there_and_not_reached(spares: Spares) -> None:
    spares.closed = True
    await spares.asked_by(SPARE)
    assert spares.spare_registry.present() == {SPARE}
    assert spares.spare_registry.reached() == set()
    assert spares.spare_registry.failures() == {SPARE: "Connection refused"}

    spares.closed = False  # it is called again at its next question, because it did not answer
    await spares.asked_by(SPARE)
    assert spares.spare_registry.reached() == {SPARE}
    assert spares.spare_registry.failures() == {}


async def test_a_spare_that_answers_is_called_now_and_then(spares: Spares) -> None:
    await spares.asked_by(SPARE)
    spares.now += CALL_BACK_SECONDS - 1
    await spares.asked_by(SPARE)
    assert spares.called == [SPARE]
    spares.now += 1
    spares.closed = True
    await spares.asked_by(SPARE)
    assert spares.called == [SPARE, SPARE]
    assert spares.spare_registry.reached() == set()


async def test_a_spare_that_asks_no_more_is_not_reached(spares: Spares) -> None:
    await spares.asked_by(SPARE)
    spares.now += ABSENT_SECONDS
    assert spares.spare_registry.reached() == set()


async def test_a_standby_that_misses_the_leader_is_not_taken_for_one_that_is_reached(
    spares: Spares,
) -> None:
    await spares.asked_by(STANDBY)
    assert spares.spare_registry.present() == {STANDBY}
    assert (spares.spare_registry.reached(), spares.called) == (set(), [])
