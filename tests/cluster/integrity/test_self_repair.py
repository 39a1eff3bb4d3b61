"""When a member replaces its store by itself, and which alarms are cleared without an operator."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from kvshim.base.errors import RequestTimedOut
from kvshim.cluster.integrity import copy_sources, self_repair
from kvshim.cluster.integrity.divergence import Divergence, StoreComparison
from kvshim.cluster.integrity.majority import Outvote
from kvshim.cluster.integrity.resync import RepairError, SharedDamage
from kvshim.cluster.membership.integrity_messages import CompareReply, CompareRequest
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.backend.repairs import REPAIRS_MAX, Part, begin_repair, recorded_repairs
from tests.support.messages import says, wording


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch) -> None:
    monkeypatch.setattr(self_repair, "PAUSE_SECONDS_MAX", 0)
    monkeypatch.setattr(self_repair, "PAUSE_FACTOR", 0)


@pytest.fixture(autouse=True)
def check(monkeypatch) -> AsyncMock:
    monkeypatch.setattr(self_repair, "check_store", found := AsyncMock(return_value=""))
    return found


class Node:
    """One of several voters, with a leader that sends its store."""

    def __init__(self, data_dir: Path) -> None:
        self.context = context = Mock(data_dir=data_dir, proposals=AsyncMock())
        context.config.self_repair, context.registry.own_id = True, 1
        context.registry.is_sole_voter = context.alarms.own_corrupt = False
        context.log = Mock(resign=AsyncMock(), status=lambda: Mock(refusal=self.refusal))
        self.refusal = ""
        (data_dir / "kv-1.db").touch()
        self.new_store("")
        self.replace = AsyncMock(side_effect=self.new_store)
        self.compare = AsyncMock(return_value=CompareReply(1, equal=True))
        self.outvoted_at = AsyncMock(return_value=None)
        self.others_suffice = AsyncMock(return_value=False)
        self.repair = self_repair.SelfRepair(
            context,
            Mock(run=self.replace, action="copied", is_held=False, may_salvage=False),
            Mock(compare=self.compare),
            Mock(outvoted_at=self.outvoted_at),
            Mock(suffice=self.others_suffice),
            first_check=AsyncMock(has_passed=AsyncMock(return_value=False)),
        )

    def new_store(self, _reason: str, **_options: bool) -> None:
        self.context.store.backend = Mock(path=self.context.data_dir / "kv-1.db")


@pytest.mark.parametrize("hindrance", ["", "equal store", "refuses its leader", "turned off"])
async def test_alarm_leads_to_a_repair_only_if_outvoted(tmp_path: Path, hindrance: str) -> None:
    node = Node(tmp_path)
    node.context.alarms.own_corrupt = True
    vote = Outvote("revision 5", frozenset({2, 3}))
    node.outvoted_at.return_value = None if hindrance == "equal store" else vote
    node.refusal = "it lacks entries" if hindrance == "refuses its leader" else ""
    node.context.config.self_repair = hindrance != "turned off"
    await node.repair.step()
    assert node.replace.await_count == node.compare.await_count == (0 if hindrance else 1)
    for call in node.replace.await_args_list:
        assert call.kwargs == {"any_source": False, "majority": {2, 3}}


async def test_record_says_if_the_old_store_was_not_kept(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(copy_sources, "keep_damaged", lambda *_: None)
    node = Node(tmp_path)
    node.repair.report("a bad page")
    await node.repair.step()
    assert says(recorded_repairs(tmp_path)[0].action, wording("repair.not_kept"))


async def test_repair_does_not_end_while_its_alarm_is_undecided(tmp_path: Path) -> None:
    node = Node(tmp_path)
    node.context.alarms.own_corrupt = True
    node.compare.side_effect = [CompareReply(1, False, ["0"]), CompareReply(1, True)]
    node.repair.report("a bad page")
    for action in ("", "copied"):
        await node.repair.step()
        assert [each.action for each in recorded_repairs(tmp_path)] == [action]


async def test_alarm_for_no_member_gives_way_to_that_of_the_wrong_one(monkeypatch) -> None:
    alarms = Mock(corrupt_members=set, set_corrupt=AsyncMock())
    divergence = Divergence(MagicMock(), AsyncMock(), alarms)
    found = [StoreComparison(5, frozenset(), frozenset({wrong}), frozenset()) for wrong in (0, 2)]
    for each in found:
        monkeypatch.setattr(divergence, "_compare_stores", AsyncMock(return_value=each))
        await divergence.compare()
    changes = [call.args for call in alarms.set_corrupt.await_args_list]
    assert changes == [(0, True), (2, True), (0, False)]


async def test_repeated_damage_stops_the_repairs_but_not_the_cluster(tmp_path: Path) -> None:
    node = Node(tmp_path)
    for _ in range(REPAIRS_MAX + 1):
        node.repair.report("a bad page")
        await node.repair.step()
    assert node.replace.await_count == REPAIRS_MAX
    assert node.repair.finding
    assert str(tmp_path) in node.repair.problem
    node.context.log.resign.assert_awaited()
    node.context.proposals.raise_corrupt.assert_not_awaited()


@pytest.mark.parametrize("finding", ["", "a bad page"])
async def test_interrupted_repair_continues_from_a_check(
    tmp_path: Path, check: AsyncMock, finding: str
) -> None:
    begin_repair(tmp_path, Part.STORE, "a bad page")
    check.return_value = finding
    node = Node(tmp_path)
    node.compare.side_effect = [RepairError("no leader"), CompareReply(1, equal=True)]
    for action in ("", "copied"):
        await node.repair.step()
        assert [each.action for each in recorded_repairs(tmp_path)] == [action]
    assert node.replace.await_count == bool(finding)


@pytest.mark.parametrize("is_sole_voter", [True, False])
async def test_member_raises_the_alarm_once_its_log_answers(
    tmp_path: Path, check: AsyncMock, is_sole_voter: bool
) -> None:
    node = Node(tmp_path)
    node.context.registry.is_sole_voter = is_sole_voter
    node.replace.side_effect = RepairError("no copy")
    node.context.proposals.raise_corrupt.side_effect = [RequestTimedOut(), RequestTimedOut(), None]
    check.return_value = "a damaged row"
    node.repair.report_scrub()
    for _ in range(5):  # the operator disarms it at once
        await node.repair.step()
    assert node.context.proposals.raise_corrupt.await_count == 3
    assert node.repair.finding
    check.return_value = ""
    await node.repair.step()
    assert not node.repair.finding


async def test_no_alarm_for_a_store_that_the_operator_has_just_repaired(tmp_path: Path) -> None:
    """A store that is stuck applies nothing, so a proposal returns only after the repair."""
    node = Node(tmp_path)
    node.replace.side_effect = SharedDamage("all are damaged")
    node.context.proposals.list_alarms.side_effect = lambda: node.new_store("kvshim repair")
    node.repair.report("a bad page")
    await node.repair.step()
    assert not node.repair.finding
    node.context.proposals.raise_corrupt.assert_not_awaited()


async def test_reason_of_a_failed_repair_stays_during_the_next_attempt(
    tmp_path: Path, check: AsyncMock
) -> None:
    begin_repair(tmp_path, Part.STORE, "a bad page")
    check.return_value = "a bad page"
    node, reasons = Node(tmp_path), []

    def fail(_reason: str, **_options: bool) -> None:
        reasons.append(node.repair.problem)
        raise RepairError("no space")

    node.replace.side_effect = fail
    for _ in range(2):
        await node.repair.step()
        await asyncio.sleep(0)  # in which the finding wakes the repair
    assert reasons == ["", "no space"]


def unrepairable(data_dir: Path, check: AsyncMock) -> Node:
    node = Node(data_dir)
    node.replace.side_effect = RepairError("no space")
    node.others_suffice.return_value = True
    check.return_value = "a damaged row"
    node.repair.report("a bad page")
    return node


async def test_withdrawal_outlasts_scrubs_and_absent_voters_until_a_check_passes(
    tmp_path: Path, check: AsyncMock
) -> None:
    node = unrepairable(tmp_path, check)
    await node.repair.step()
    node.others_suffice.return_value = False
    node.repair.report_scrub()
    await node.repair.step()
    assert node.repair.is_withdrawn
    node.context.proposals.raise_corrupt.assert_not_awaited()
    check.return_value = ""
    await node.repair.step()
    assert not node.repair.is_withdrawn


async def test_withdrawal_gives_way_to_the_alarm_if_the_others_are_damaged_too(
    tmp_path: Path, check: AsyncMock
) -> None:
    node = unrepairable(tmp_path, check)
    await node.repair.step()
    node.others_suffice.return_value = False
    node.replace.side_effect = SharedDamage("all are damaged")
    await node.repair.step()
    assert not node.repair.is_withdrawn
    node.context.proposals.raise_corrupt.assert_awaited_once()


@pytest.mark.parametrize(
    ("automatic", "equal", "cleared"),
    [(None, {1, 2, 3}, [0, 1]), (True, {1, 2, 3}, [1]), (True, {1, 2}, [1]), (True, {1}, [])],
)
async def test_automatic_repair_clears_only_its_own_alarm(
    monkeypatch, automatic: bool | None, equal: set[int], cleared: list[int]
) -> None:
    context = MagicMock(registry=Mock(holders=[Member(id=each) for each in (1, 2, 3)]))
    alarms = Mock(corrupt_members=lambda: {0, 1, 3}, set_corrupt=AsyncMock())
    divergence = Divergence(context, Mock(), alarms)
    found = StoreComparison(5, frozenset(equal), frozenset(), frozenset({1, 2, 3} - equal))
    monkeypatch.setattr(divergence, "compare", AsyncMock(return_value=found))
    while await divergence.handle_compare(CompareRequest(1, "a", automatic)) is None:
        pass
    assert [call.args[0] for call in alarms.set_corrupt.await_args_list] == cleared
