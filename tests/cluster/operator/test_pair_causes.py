"""The diagnosis of two voters with a tie-breaker."""

from dataclasses import replace

import pytest

from kvshim.admin.status import PairMode
from kvshim.cluster.membership.tie_breaker_messages import BallotCheck, BallotState, VoterReport
from kvshim.cluster.operator.cluster_facts import ClusterFacts, MemberFacts
from kvshim.cluster.operator.diagnosis import diagnose
from kvshim.cluster.tie_breaker.reports import PairState
from tests.support.messages import says, wording

A = MemberFacts(1, "a", votes=True, reached=True)
B = MemberFacts(2, "b", votes=True, reached=True)
DEAD_B = replace(B, reached=False)
FAILURE, OBSTACLE = "no route to the share", "out of order"
LEADERLESS = {"leader_id": 0, "reads": False, "writes": False}


def report(member, state=BallotState.OPEN, ballots=(7,), **others):
    check = BallotCheck(ballots, state, FAILURE if state is BallotState.UNKNOWN else "")
    return VoterReport(member.id, member.name, member.name, check, **others)


def diagnosis(mode, *reports, partner=B, **others):
    facts = ClusterFacts([A, partner], 1, reads=True, writes=True, has_own_ca=True)
    return diagnose(replace(facts, pair_mode=mode, pair=PairState(reports), **others))


def codes(found):
    return [cause.code for cause in found.causes]


def test_ready_pair_tolerates_one_failure_and_gets_no_advice():
    found = diagnosis(PairMode.READY, report(A), report(B))
    assert (found.failures_tolerated, found.causes) == (1, [])


@pytest.mark.parametrize(
    "fault",
    [
        {"partner": DEAD_B},
        {"partner": replace(B, is_impaired=True)},
        {"partner": replace(B, disk_hangs=True)},
        {"writes": False},
        {"tolerated_max": 0},
    ],
)
def test_valid_tickets_do_not_outweigh_another_fault(fault):
    assert diagnosis(PairMode.READY, report(A), report(B), **fault).failures_tolerated == 0


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        (report(B, BallotState.UNKNOWN), FAILURE),
        (report(B, BallotState.MISSING), wording("diagnosis.ticket_missing", name="b")),
        (report(B, obstacle=OBSTACLE), OBSTACLE),
        (report(B, ballots=(), renewal_failure=FAILURE), FAILURE),
        (report(B, BallotState.CLAIMED), wording("diagnosis.tie_breaker_renewing")),
    ],
)
def test_pair_that_is_not_ready_warns_with_the_reason(other, reason):
    found = diagnosis(PairMode.NOT_READY, report(A), other)
    assert (found.can_write, found.healthy, found.failures_tolerated) == (True, False, 0)
    assert codes(found) == ["tie-breaker"]
    assert says(found.causes[0].text, reason)


def test_sole_voter_says_why_its_standby_gets_no_vote():
    own = report(A, ballots=(), renewal_failure=FAILURE)
    found = diagnosis(PairMode.NOT_READY, own, partner=replace(B, votes=False))
    assert codes(found) == ["tie-breaker", "one-voter"]
    assert FAILURE in found.causes[0].text


def test_unused_tie_breaker_causes_no_warning():
    assert diagnosis(PairMode.UNUSED, report(A, BallotState.UNKNOWN), members=[A]).healthy


@pytest.mark.parametrize("partner", [B, DEAD_B])
def test_winner_has_one_copy_until_the_renewal(partner):
    won = report(A, BallotState.CLAIMED, is_alone=True)
    found = diagnosis(PairMode.ALONE, won, partner=partner)
    (cause,) = found.causes
    assert (found.can_write, found.failures_tolerated) == (True, 0)
    assert (cause.code, cause.member_id) == ("one-copy", B.id)
    assert ("--replace b" in cause.advice) is not partner.reached


@pytest.mark.parametrize("state", [BallotState.UNKNOWN, BallotState.MISSING])
def test_winner_that_could_not_win_again_is_warned_of_a_restart(state):
    found = diagnosis(PairMode.ALONE, report(A, state, is_alone=True), partner=DEAD_B)
    assert codes(found) == ["one-copy", "tie-breaker"]


def test_slow_winner_has_not_lost_its_quorum():
    assert codes(diagnosis(PairMode.ALONE, partner=DEAD_B, reads=False)) == ["leader-silent"]


@pytest.mark.parametrize(
    ("own", "reason"),
    [
        (report(A, BallotState.LOST), wording("diagnosis.tie_breaker_lost", name="a", winner="b")),
        (report(A, BallotState.LOST, obstacle=OBSTACLE), wording("diagnosis.tie_breaker_lost")),
        (report(A, BallotState.MISSING), wording("diagnosis.ticket_missing", name="a")),
        (report(A, BallotState.UNKNOWN), FAILURE),
        (report(A, obstacle=OBSTACLE), OBSTACLE),
        (report(A, ballots=()), wording("diagnosis.tie_breaker_was_not_ready")),
    ],
)
def test_voter_without_a_leader_says_why_it_waits(own, reason):
    (cause,) = diagnosis(PairMode.NOT_READY, own, partner=DEAD_B, **LEADERLESS).causes
    assert cause.code == "no-quorum"
    assert says(cause.text, reason)
    assert cause.advice.index("start b") < cause.advice.index("kvshim recover")


@pytest.mark.parametrize("partner", [DEAD_B, replace(B, awaits_refill=True)])
def test_voter_that_will_claim_is_not_told_to_recover(partner):
    reports = report(B, obstacle=OBSTACLE), report(A)
    (cause,) = diagnosis(PairMode.NOT_READY, *reports, partner=partner, **LEADERLESS).causes
    assert says(cause.text, wording("diagnosis.tie_breaker_claim_due", name="a"))
    assert "recover" not in cause.sentence


def test_recovered_partner_matters_more_than_the_ballot():
    state = {"partner": replace(DEAD_B, recovered_into=9), **LEADERLESS}
    found = diagnosis(PairMode.NOT_READY, report(A, BallotState.LOST), **state)
    assert found.causes[0] == diagnosis(None, **state).causes[0]
