"""The member that `kvshim repair --member` selects: exactly one, or no store is replaced."""

import asyncio
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.admin.calls import MemberRequest
from kvshim.cluster.integrity import polled_job
from kvshim.cluster.integrity.majority import UNKNOWN_MEMBER
from kvshim.cluster.integrity.repair import Repair
from kvshim.cluster.integrity.resync import RepairError
from kvshim.cluster.membership.member_calls import MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.node.front_ends.cache import CacheDiscard
from kvshim.pb.kvshim.member_pb2 import Member
from tests.support.messages import says, wording

OWN, SECOND, THIRD = 0xA1, 0xB2, 0xC3
NAMES = {OWN: "vm", SECOND: "vm", THIRD: "db"}


class RepairRecorder:
    """Records the members that were asked to replace their store."""

    def __init__(self) -> None:
        self.members: list[int] = []
        self.registry = MemberRegistry(
            OWN, [Member(id=id_, name=name) for id_, name in NAMES.items()], cast(Any, None)
        )
        self.repair = Repair(
            cast(Any, SimpleNamespace(run=self._own)),
            AsyncMock(),
            cast(Any, None),
            self.registry,
            cast(Any, None),
            calls=MemberCalls(cast(Any, self), OWN, lambda: 0),
        )

    async def _own(self, _reason: str, **_: object) -> None:
        self.members.append(OWN)
        raise RepairError("enough")

    async def call(self, member: int, _method: str, _payload: bytes, _seconds: float) -> bytes:
        self.members.append(member)
        return b'{"failed": "enough"}'

    async def ask(self, named: str) -> str:
        with pytest.raises(RepairError) as caught:
            await self.repair.admin(MemberRequest(named))
        return str(caught.value)


@pytest.mark.parametrize(
    ("named", "member"), [("", OWN), ("a1", OWN), ("b2", SECOND), ("db", THIRD), ("c3", THIRD)]
)
async def test_repair_selects_a_member_by_its_id_or_unique_name(named: str, member: int) -> None:
    recorder = RepairRecorder()
    assert await recorder.ask(named) == "enough"
    assert recorder.members == [member]


@pytest.mark.parametrize(
    ("named", "sentence"),
    [
        ("vm", wording("admission.ambiguous_name", name="'vm'")),
        ("ghost", wording("admission.unknown_member", member="'ghost'")),
    ],
)
async def test_repair_refuses_an_ambiguous_or_unknown_name(named: str, sentence: str) -> None:
    recorder = RepairRecorder()
    assert says(await recorder.ask(named), sentence)
    assert recorder.members == []


async def test_repair_refuses_a_spare() -> None:
    recorder = RepairRecorder()
    recorder.registry.replace([Member(id=THIRD, name="db", learner=True, spare=True)])
    assert says(await recorder.ask("db"), wording("repair.spare", name="db"))
    assert recorder.members == []


@pytest.mark.virtual_time
async def test_result_that_nobody_fetched_is_not_given_to_a_later_attempt(monkeypatch) -> None:
    monkeypatch.setattr(polled_job, "POLL_SECONDS", 0.01)
    runs: list[int] = []
    may_end = asyncio.Event()

    async def work() -> int:
        runs.append(len(runs))
        await may_end.wait()
        return len(runs)

    job = polled_job.PolledJob[int]()
    assert await job.poll("first", work) is None
    may_end.set()
    await asyncio.sleep(0.02)
    assert await job.poll("second", work) == 2
    assert await job.poll("third", work) == 3


@pytest.mark.virtual_time
async def test_all_who_asked_while_a_job_ran_get_its_result(monkeypatch) -> None:
    monkeypatch.setattr(polled_job, "POLL_SECONDS", 0.001)
    may_end = asyncio.Event()
    runs: list[int] = []

    async def work() -> int:
        runs.append(1)
        await may_end.wait()
        return 7

    job = polled_job.PolledJob[int]()
    assert [await job.poll(word, work) for word in "ab"] == [None, None]
    may_end.set()
    await asyncio.sleep(0.01)
    assert [await job.poll(word, work) for word in "ba"] == [7, 7]
    assert len(runs) == 1
    assert await job.poll("a", work) == 7
    assert len(runs) == 2


@pytest.mark.virtual_time
async def test_repair_of_a_stopped_member_fails_at_once(monkeypatch) -> None:
    recorder, now = RepairRecorder(), asyncio.get_running_loop().time
    monkeypatch.setattr(recorder, "call", AsyncMock(side_effect=ConnectionRefusedError("refused")))
    began = now()
    said = await recorder.ask("db")
    assert now() - began < 2
    assert says(said, wording("repair.not_responding", name="member db"))


async def test_writer_tells_all_front_ends_though_one_does_not_answer(tmp_path) -> None:
    asked: list[int] = []

    async def ask(member: int, *_: object) -> None:
        asked.append(member)
        raise ConnectionRefusedError

    members = [Member(id=id_) for id_ in NAMES]
    registry = SimpleNamespace(members=members, own_id=OWN)
    context = Mock(data_dir=tmp_path, registry=registry)
    discard = CacheDiscard(context, Mock(calls=Mock(ask=ask)), Mock(), print)
    await discard.set_corrupt(UNKNOWN_MEMBER, True)
    assert sorted(asked) == [SECOND, THIRD]
