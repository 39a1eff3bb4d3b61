"""Each rule for ballots in the Raft core, with a short run that fails without it."""

from raft.core import Membership
from raft.core.types import UNKNOWN_TERM
from tests.support.planted import catches
from tests.system.sim import ballot_bugs as bugs
from tests.system.sim.ballot_traces import BallotCluster
from tests.system.sim.bugs import two_changes_at_once
from tests.system.sim.safety import Unsafe

RENEW = "change 1 open-ballot 8; change 1 close-ballot 7"
SPLIT = "isolate 2; propose 1 x; claim 2; campaign 2"
"""Member 1 tries to write, and member 2 tries to lead without that write."""
ROLL_BACK = "crash 2; restore 2; restart 2"


def pair(script: str, members: str = "1 2") -> BallotCluster:
    return BallotCluster(members).then(f"change 1 open-ballot 7; {script}")


# -- safety


@catches(bugs.two_winners, bugs.elect_alone, found_as=Unsafe)
def test_loser_is_not_elected():
    assert pair(f"claim 1; {SPLIT}").leaders() == [1]


@catches(bugs.commit_alone, found_as=Unsafe)
def test_loser_commits_nothing():
    assert pair(f"{SPLIT}; propose 2 y").last_committed == b"y"


@catches(bugs.read_alone, found_as=Unsafe)
def test_loser_serves_no_read():
    assert pair(f"{SPLIT}; propose 2 y; read 1 1; read 2 2").served == [2]


@catches(bugs.any_ballot, found_as=Unsafe)
def test_one_of_two_ballots_is_not_a_quorum():
    assert pair(f"claim 1; apply 1 hold; change 1 open-ballot 8; {SPLIT}").leaders() == [1]


@catches(bugs.swap_at_once, two_changes_at_once, found_as=Unsafe)
def test_renewal_takes_two_changes():
    assert pair(f"claim 1; apply 1 hold; {RENEW}; {SPLIT}").leaders() == [1]


@catches(bugs.open_with_promotion, found_as=Unsafe)
def test_ballot_opens_only_after_the_promotion():
    cluster = BallotCluster("1 2 learners=2").then("apply 1 hold; change 1 promote 2")
    assert cluster.then(f"change 1 open-ballot 7; {SPLIT}").leaders() == [1]


@catches(bugs.open_with_three, found_as=Unsafe)
def test_three_voters_open_no_ballot():
    assert pair(SPLIT, "1 2 3").leaders() == [1]


@catches(bugs.grow_while_open, found_as=Unsafe)
def test_pair_does_not_grow_with_an_open_ballot():
    cluster = pair(f"blind 2; change 1 promote 3; {SPLIT}", "1 2 3 learners=3")
    assert cluster.replica(1).membership.voters == {1, 2}


@catches(bugs.shrink_without_win, found_as=Unsafe)
def test_pair_does_not_shrink_without_a_win():
    for kind in ("demote", "remove"):
        assert pair(f"blind 2; change 1 {kind} 2; {SPLIT}").replica(1).membership.voters == {1, 2}


@catches(bugs.winner_leaves, found_as=Unsafe)
def test_winner_does_not_leave():
    cluster = pair("claim 1; apply 1 hold; change 1 demote 1; isolate 2; propose 1 x; campaign 2")
    assert cluster.leaders() == [1]


@catches(bugs.damaged_runs, found_as=Unsafe)
def test_winner_that_lost_entries_does_not_campaign():
    assert not pair(f"claim 1; {SPLIT}; damage 1; claim 1; connect; wait 100").leaders()


@catches(bugs.campaign_unapplied, found_as=Unsafe)
def test_closed_ballot_elects_nobody():
    assert pair(f"apply 2 hold; {RENEW}; claim 1; {SPLIT}").leaders() == [1]


@catches(bugs.commit_unsaved, found_as=Unsafe)
def test_closed_ballot_elects_nobody_after_a_restart():
    assert pair(f"apply 2 hold; {RENEW}; crash 2; restart 2; claim 1; {SPLIT}").leaders() == [1]


@catches(bugs.snapshot_drops_ballots, found_as=Unsafe)
def test_snapshot_carries_the_ballots():
    cluster = pair("claim 1; isolate 2; propose 1 a b c; compact 1 6; connect; wait 5")
    assert cluster.members[2].log.first_index == 7
    assert cluster.then(f"apply 1 hold; change 1 open-ballot 8; {SPLIT}").leaders() == [1]


@catches(bugs.win_outlives_its_ballot, found_as=Unsafe)
def test_win_ends_with_its_ballot():
    cluster = pair("claim 2; change 1 close-ballot 7; change 1 promote 3", "1 2 3 learners=3")
    assert cluster.then(SPLIT).leaders() == [1]


@catches(bugs.win_cannot_be_withdrawn)
def test_report_replaces_the_earlier_wins():
    cluster = pair("claim 1; crash 2")
    cluster.members[1].node.report_won(frozenset())
    assert cluster.then("propose 1 x").last_committed != b"x"


# -- availability


@catches(
    bugs.elections_ignore_wins,
    bugs.commits_ignore_wins,
    bugs.reads_ignore_wins,
    bugs.winner_steps_down,
    bugs.win_waits_for_the_next_event,
)
def test_winner_leads_at_once_and_keeps_its_term():
    cluster = pair("crash 1; wait 30; claim 2; propose 2 x; read 2 1")
    assert (cluster.last_committed, cluster.served) == (b"x", [1])
    assert cluster.then("wait 200").members[2].node.following == (2, 3)


@catches(bugs.win_waits_for_the_next_event)
def test_win_releases_the_waiting_requests():
    cluster = pair("crash 2; propose 1 x; read 1 1; claim 1")
    assert (cluster.last_committed, cluster.served) == (b"x", [1])


def test_loser_can_continue_alone_after_a_renewal():
    cluster = pair(f"claim 1; {SPLIT}; connect; wait 5; {RENEW}; crash 1; claim 2; wait 30")
    assert cluster.then("propose 2 y").last_committed == b"y"


def test_winner_claims_both_ballots_if_the_loser_dies_in_a_renewal():
    cluster = pair("claim 1; change 1 open-ballot 8; crash 2; propose 1 x")
    assert cluster.last_committed != b"x"
    assert cluster.then("claim 1").last_committed == b"x"


@catches(bugs.winner_closes_first, bugs.ballots_outlive_the_pair)
def test_winner_drops_a_dead_voter_and_all_ballots():
    for kind, learners in (("demote", [2]), ("remove", [])):
        cluster = pair(f"change 1 open-ballot 8; crash 2; claim 1; wait 30; change 1 {kind} 2")
        assert cluster.replica(1).membership == Membership.of([1], learners)


@catches(bugs.grow_while_open, bugs.shrink_without_win)
def test_leader_closes_one_ballot_for_each_attempt_to_change_the_voters():
    for change, voters in (("promote 3", {1, 2, 3}), ("add-voter 4", {1, 2, 4}), ("remove 2", {1})):
        cluster = pair("change 1 open-ballot 8", "1 2 3 learners=3")
        seen = [cluster.then(f"change 1 {change}").replica(1).membership for _ in range(3)]
        assert [(m.voters, m.ballots) for m in seen] == [({1, 2}, (8,)), ({1, 2}, ()), (voters, ())]


@catches(bugs.close_without_partner)
def test_last_ballot_stays_open_while_the_other_voter_is_down():
    for change in ("close-ballot 7", "promote 3", "demote 1"):
        cluster = pair(f"crash 2; claim 1; wait 35; change 1 {change}", "1 2 3 learners=3")
        assert cluster.then("propose 1 x").last_committed == b"x"


@catches(bugs.learner_closes_ballots)
def test_changes_of_learners_keep_the_ballots():
    cluster = pair("change 1 add-learner 3; change 1 remove 3")
    assert cluster.replica(2).membership == Membership.of([1, 2], ballots=[7])


@catches(bugs.stuck_leader_stays)
def test_leader_whose_entries_do_not_pass_gives_way_and_can_win():
    cluster = pair("starve 2; propose 1 x")
    assert any(cluster.then("wait 1").replica(1).gave_way for _ in range(500))
    assert cluster.then("claim 1; wait 500; propose 1 y").last_committed == b"y"


# -- repair


def test_winner_refills_a_damaged_log():
    cluster = pair("propose 1 x; damage 2; wait 50; claim 1; wait 50")
    assert cluster.members[2].log.kept == cluster.members[1].log.kept
    assert not cluster.replica(2).awaits_refill


@catches(bugs.survey_ignores_wins, bugs.survey_needs_no_win)
def test_only_a_winner_refills_a_voter_that_was_rolled_back():
    cluster = pair(f"copy 2; propose 1 x; {ROLL_BACK}; wait 100")
    assert cluster.replica(2).refill_term == UNKNOWN_TERM
    assert not cluster.then("claim 1; wait 100").replica(2).awaits_refill


@catches(bugs.survey_needs_a_newer_commit)
def test_answer_of_the_winner_counts_without_a_new_commit():
    cluster = pair("crash 2; claim 1")
    cluster.members[2].refill_term = UNKNOWN_TERM
    assert not cluster.then("restart 2; wait 100").replica(2).awaits_refill


@catches(bugs.rollback_keeps_wins)
def test_detected_rollback_forgets_the_wins():
    cluster = pair(f"copy 2; propose 1 x; {ROLL_BACK}; claim 2 8; wait 5")
    assert (cluster.replica(2).refill_term, cluster.replica(2).won) == (UNKNOWN_TERM, set())
