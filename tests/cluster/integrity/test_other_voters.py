"""When the cluster can do without a member's store."""

from unittest.mock import AsyncMock, Mock

import pytest

from kvshim.cluster.integrity.other_voters import OtherVoters
from kvshim.cluster.membership.tie_breaker_messages import BallotCheck, BallotState, VoterReport

OWN = 1


def other_voters(voters, intact, ballots=(), answer=None):
    context = Mock(registry=Mock(own_id=OWN))
    context.log.status().membership = Mock(voters=frozenset(voters), ballots=ballots)
    survey = Mock(intact=AsyncMock(side_effect=lambda asked: asked & intact))
    return OtherVoters(context, Mock(ask=AsyncMock(side_effect=[answer])), survey)


@pytest.mark.parametrize(
    ("voters", "intact", "suffice"),
    [
        ({1, 2, 3}, {2, 3}, True),
        ({1, 2, 3}, {1, 2, 4}, False),
        ({1, 2}, {2}, False),
        ({1, 2, 3, 4}, {2, 3}, False),
        ({1, 2, 3, 4, 5}, {2, 3, 5}, True),
        ({2, 3}, {2}, True),
    ],
)
async def test_intact_voters_must_be_a_quorum_by_themselves(voters, intact, suffice):
    assert await other_voters(voters, intact).suffice() is suffice


def report(state, **fields):
    return VoterReport(2, "b", "machine", BallotCheck((7,), state), **fields)


@pytest.mark.parametrize(
    ("answer", "suffice"),
    [
        (report(BallotState.OPEN), True),
        (report(BallotState.CLAIMED, is_alone=True), True),
        (report(BallotState.LOST), False),
        (report(BallotState.UNKNOWN), False),
        (report(BallotState.OPEN, obstacle="its disk is full"), False),
        (TimeoutError(), False),
    ],
)
async def test_partner_must_be_able_to_win_the_tie_breaker(answer, suffice):
    assert await other_voters({1, 2}, {2}, (7,), answer).suffice() is suffice
