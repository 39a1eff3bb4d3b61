"""The roles that a leader gives over time, while members crash, reboot and are replaced."""

from collections.abc import Callable
from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.cluster.membership.absences import Absences
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.pb.kvshim.member_pb2 import Member
from tests.cluster.membership.support import roles_of

REPLACE_AFTER = 60


class Leader:
    """Member 1 of a cluster with voters `v` and standbys `s`, on a simulated clock."""

    def __init__(self, kinds: str, is_down: Callable[[int, int], bool]) -> None:
        self.now = 0
        self.changes: list[tuple[str, int]] = []
        self.members = [
            Member(id=number, managed=True, learner=kind == "s")
            for number, kind in enumerate(kinds, 1)
        ]

        def reached() -> set[int]:
            return {member.id for member in self.members if not is_down(member.id, self.now)}

        self._roles = roles = roles_of(
            Leadership(1, 1.0), self.members, ready=reached, reached=reached, now=lambda: self.now
        )
        roles._logger = Mock()
        roles._registry.promote = AsyncMock(side_effect=lambda each: self._change("promote", each))
        roles._registry.demote = AsyncMock(side_effect=lambda each: self._change("demote", each))

    def _change(self, kind: str, member: int) -> None:
        self.members[member - 1].learner = kind == "demote"
        self.changes.append((kind, member))

    async def changes_until(self, second: int) -> list[tuple[str, int]]:
        while self.now < second:
            await self._roles._take_step()
            self.now += 1
        return self.changes


@pytest.mark.parametrize(("down", "up"), [(5, 1), (5, 5), (1, 5), (5, 25), (50, 1)])
async def test_voter_in_a_crash_loop_is_replaced_once(down, up):
    leader = Leader("vvvs", lambda member, now: member == 3 and now % (down + up) < down)
    assert await leader.changes_until(REPLACE_AFTER) == []
    assert await leader.changes_until(REPLACE_AFTER + 5) == [("demote", 3), ("promote", 4)]
    assert len(await leader.changes_until(600)) == 2


async def test_rolling_upgrades_and_reboots_change_no_role():
    def is_down(member: int, now: int) -> bool:
        second = now % 400 - 80 * member
        return member != 1 and (0 <= second < 3 or 20 <= second < 70)

    assert await Leader("vvvs", is_down).changes_until(2000) == []


async def test_member_gets_a_vote_again_after_its_crash_loop():
    def is_down(member: int, now: int) -> bool:
        return member == 3 and now % 6 < 5 if now < 100 else member == 2

    assert (await Leader("vvvs", is_down).changes_until(200))[2:] == [("demote", 2), ("promote", 3)]


async def test_two_voters_keep_their_votes_until_the_replacement_starts():
    leader = Leader("vvs", lambda member, now: member == 3 and now < 1000)
    leader.members[2].replaces = 9
    assert await leader.changes_until(1002) == [("promote", 3)]


def left_with_first_node(kinds: str, down: set[int]) -> tuple[Leader, Mock]:
    """A leader that joined, and its log. Member 2 is the first node."""
    leader = Leader(kinds, lambda member, _: member in down)
    leader.members[1].managed = False
    roles = leader._roles
    roles._context.log = log = Mock(resign=AsyncMock())
    log.status().membership.ballots = ()
    roles._context.alarms.corrupt = set()
    roles._peers.calls = AsyncMock()
    return leader, log


@pytest.mark.parametrize("is_awaited", [False, True])
async def test_leader_hands_over_to_the_first_node_once_their_standby_is_lost(is_awaited):
    leader, log = left_with_first_node("vvs", down={3})
    leader.members[2].replaces = 9 if is_awaited else 0
    await leader.changes_until(REPLACE_AFTER)
    log.resign.assert_not_awaited()
    await leader.changes_until(REPLACE_AFTER + 40)
    assert log.resign.await_count == (0 if is_awaited else 1)


@pytest.mark.parametrize(
    "obstacle",
    ["", "down", "behind", "damaged", "silent", "alarm", "tie-breaker", "ballot", "by flags"],
)
async def test_leader_that_is_left_with_the_first_node_hands_over(obstacle):
    leader, log = left_with_first_node("vv", down={2} if obstacle == "down" else set())
    roles = leader._roles
    match obstacle:
        case "behind":
            roles._peers.caught_up = set
        case "damaged":
            roles._peers.calls.ask.return_value = None
        case "silent":
            roles._peers.calls.ask.side_effect = TimeoutError
        case "alarm":
            roles._context.alarms.corrupt = {0}
        case "tie-breaker":
            roles._has_tie_breaker = lambda: True
        case "ballot":
            log.status().membership.ballots = (1,)
        case "by flags":
            leader.members[0].managed = False
    await leader.changes_until(20)  # the first node may be retiring
    log.resign.assert_not_awaited()
    assert await leader.changes_until(50) == []
    assert log.resign.await_count == (0 if obstacle else 1)


async def test_abandoned_retirement_ends_with_one_voter():
    leader = Leader("vs", lambda *_: False)
    await leader.changes_until(10)
    leader.members[1].learner = False
    assert await leader.changes_until(13) == []
    assert await leader.changes_until(20) == [("demote", 2)]


@pytest.mark.parametrize("stays_down", [False, True])
def test_crash_loop_is_reported_without_gaps_until_it_ends(stays_down):
    absences, reported = Absences(30), []
    for now in range(200):
        is_down = now % 6 < 5 if now < 102 else stays_down
        absences.lost([3], set() if is_down else {3}, now)
        reported += [now] * len(absences.crashing())
    assert reported == list(range(30, 131 + stays_down))
