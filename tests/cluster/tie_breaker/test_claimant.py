"""When a voter claims the ballots, and when it must not. All times are virtual."""

from asyncio import sleep
from copy import deepcopy

from kvshim.cluster.tie_breaker import ballots
from raft.core.types import UNKNOWN_TERM
from tests.cluster.tie_breaker import bugs
from tests.cluster.tie_breaker.support import now, on_a_pair
from tests.support.planted import catches
from tests.support.waiting import within
from tests.system.sim.destination import FILES, complete


def open_second_ballot(pair) -> None:
    complete(ballots.issue(FILES, (1, 2)), pair.folders.setdefault(8, {}))
    pair.cluster.play("change 1 open-ballot 8", "stabilize")


async def delay_of_claim(voter) -> float:
    assert await within(3, lambda: not voter.leadership.has_leader)
    began = now()
    assert await voter.writes(40)
    return voter.box.claims[-1].seconds - began


@catches(bugs.all_wait_as_followers)
@on_a_pair
async def test_last_leader_claims_at_once_and_wins(pair, leader, follower):
    pair.is_linked = False
    assert await delay_of_claim(leader) < 0.5
    assert not await follower.writes(10)


@catches(bugs.all_claim_at_once, bugs.all_wait_as_after_a_start)
@on_a_pair
async def test_follower_waits_for_the_leader_and_continues_within_5_s(pair, leader, follower):
    await leader.kill()
    began = now()
    assert await delay_of_claim(follower) > 1
    assert now() - began < 5


@catches(bugs.all_wait_as_followers)
@on_a_pair
async def test_member_that_starts_alone_waits_30_s(pair, leader, follower):
    await leader.kill()
    await follower.kill()
    leader.start()
    assert 29 < await delay_of_claim(leader) < 32


@catches(bugs.all_wait_as_after_a_start)
@on_a_pair
async def test_winner_continues_soon_after_a_restart(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(40)
    await leader.kill()
    leader.start()
    assert await leader.writes(5)


@catches(bugs.wins_survive_a_restart)
@on_a_pair
async def test_win_lasts_without_the_destination_until_a_restart(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    leader.box.fails = lambda _: True
    await sleep(15)
    assert await leader.writes(1)
    await leader.kill()
    leader.start()
    assert not await leader.writes(40)
    leader.box.fails = lambda _: False
    assert await leader.writes(5)


@catches(bugs.newest_first, bugs.continue_after_a_loss)
@on_a_pair
async def test_loser_of_the_oldest_ballot_leaves_the_next(pair, leader, follower):
    complete(ballots.claim(FILES, 1, 2), pair.folders[leader.ballots[0]])
    await leader.end_tasks()
    open_second_ballot(pair)
    await leader.kill()
    assert not await follower.writes(10)
    await follower.kill()
    leader.start()
    assert await leader.writes(5)


@catches(bugs.no_obstacles)
@on_a_pair
async def test_leader_with_a_bad_disk_lets_the_follower_win(pair, leader, follower):
    leader.damage, pair.is_linked = "its disk is full", False
    assert await follower.writes(5)
    assert not leader.box.claims


@catches(bugs.no_obstacles)
@on_a_pair
async def test_member_that_awaits_a_refill_never_claims(pair, leader, follower):
    await leader.kill()
    await follower.kill()
    follower.raft.refill_term = UNKNOWN_TERM
    follower.start()
    await sleep(40)
    assert not follower.box.claims
    leader.start()
    assert await follower.writes(40)
    assert await within(5, pair.is_ready)


@catches(bugs.no_obstacles)
@on_a_pair
async def test_member_whose_partner_was_recovered_never_claims(pair, leader, follower):
    await follower.kill()
    leader.link.recovered_into = 9
    assert not await leader.writes(10)
    assert not leader.box.claims


@catches(bugs.stop_silently)
@on_a_pair
async def test_members_stop_in_turn_without_a_pause(pair, leader, follower):
    for stops, stays in ((leader, follower), (follower, leader), (follower, leader)):
        stops.box.sent.clear()
        await stops.end_tasks()
        await stops.tie_breaker.renew_before_stop()
        await stops.tie_breaker.resign()
        await stops.kill()
        assert await stays.writes(0.3)
        assert not stops.box.claims
        stops.start()
        assert await within(5, pair.is_ready)


@on_a_pair
async def test_winner_that_stops_renews_for_a_partner_that_has_just_returned(
    pair, leader, follower
):
    await follower.kill()
    assert await leader.writes(5)
    await leader.end_tasks()
    follower.start()
    await leader.tie_breaker.renew_before_stop()
    await leader.tie_breaker.resign()
    await leader.kill()
    assert await follower.writes(0.3)


@on_a_pair
async def test_members_that_stop_together_leave_the_ballot_unspent(pair, leader, follower):
    await leader.end_tasks()
    await follower.end_tasks()
    await leader.tie_breaker.renew_before_stop()
    await leader.tie_breaker.resign()
    await follower.tie_breaker.renew_before_stop()
    await follower.tie_breaker.resign()
    await leader.kill()
    await sleep(5)
    assert pair.is_ready()


@catches(bugs.claim_only_once)
@on_a_pair
async def test_winner_repairs_a_destination_that_was_rolled_back(pair, leader, follower):
    unspent = deepcopy(pair.folders)
    await follower.kill()
    assert await leader.writes(5)
    await sleep(1)
    pair.folders.update(unspent)
    await sleep(10)
    await leader.kill()
    follower.start()
    assert not await follower.writes(40)


@catches(bugs.forget_a_loss)
@on_a_pair
async def test_loser_does_not_win_after_a_rollback_of_the_destination(pair, leader, follower):
    unspent, pair.is_linked = deepcopy(pair.folders), False
    assert not await follower.writes(6)
    await leader.kill()
    pair.folders.update(unspent)
    assert not await follower.writes(10)


@catches(bugs.missing_is_lost, bugs.forget_a_loss)
@on_a_pair
async def test_winner_gives_up_only_if_it_reads_that_it_has_lost(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    (folder,) = pair.folders.values()
    folder.clear()
    await sleep(11)
    assert await leader.writes(1)
    folder["ticket-1"] = ballots.VOID
    await sleep(11)
    assert not await leader.writes(5)


@on_a_pair
async def test_leader_whose_entries_do_not_pass_continues_alone(pair, leader, follower):
    pair.loses = lambda message: getattr(message, "entries", ())
    assert await leader.writes(30)
    for _ in range(10):
        await sleep(1)
        assert await leader.writes(0.3)


@catches(bugs.recovery_keeps_the_win)
@on_a_pair
async def test_winner_stops_when_it_learns_that_its_partner_was_recovered(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    leader.link.recovered_into = 9
    await sleep(11)
    leader.link.recovered_into = 0
    assert not await leader.writes(15)


@catches(bugs.obstacle_stops_the_winner)
@on_a_pair
async def test_winner_with_a_full_disk_still_reads_that_it_has_lost(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    leader.damage = "its disk is full"
    pair.folders[leader.ballots[0]]["ticket-1"] = ballots.VOID
    assert await within(11, lambda: not leader.tie_breaker.is_alone)


@catches(bugs.obstacle_stops_the_winner)
@on_a_pair
async def test_winner_with_a_full_disk_leads_again_after_a_restart(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    await leader.kill()
    leader.damage = "its disk is full"
    leader.start()
    assert await leader.writes(5)


@catches(bugs.missing_is_lost)
@on_a_pair
async def test_winner_of_a_deleted_ballot_claims_the_next(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    pair.folders.clear()
    open_second_ballot(pair)
    assert await leader.writes(5)


@catches(bugs.ignore_an_inherited_ballot)
@on_a_pair
async def test_inherited_ballot_needs_no_second_election(pair, leader, follower):
    pair.cluster.play("disk 1 hold")
    open_second_ballot(pair)
    await leader.kill()
    assert await within(5, lambda: follower.leadership.leads)
    assert await follower.writes(0.5)
    assert len(follower.ballots) == 2


@catches(bugs.obstacle_stops_the_winner)
@on_a_pair
async def test_winner_with_a_full_disk_claims_the_next_ballot(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    leader.damage = "its disk is full"
    open_second_ballot(pair)
    assert await leader.writes(5)


@on_a_pair
async def test_two_winners_do_not_both_continue_when_they_meet(pair, leader, follower):
    follower.box.folders, pair.is_linked = deepcopy(pair.folders), False
    for voter in (leader, follower) * 3:
        assert await voter.writes(8)
    pair.is_linked = True
    await sleep(5)
    assert not (leader.tie_breaker.is_alone and follower.tie_breaker.is_alone)
    assert not (await leader.writes(5) and await follower.writes(5))


@on_a_pair
async def test_recovery_of_a_learner_does_not_stop_a_claim(pair, leader, follower):
    learner = deepcopy(leader.link)
    learner.recovered_into = 7
    leader.transport.status = lambda: {2: leader.link, 3: learner}
    await follower.kill()
    assert await leader.writes(5)


@on_a_pair
async def test_only_the_winner_continues_on_a_full_destination(pair, leader, follower):
    await follower.kill()
    assert await leader.writes(5)
    leader.box.fails = follower.box.fails = lambda request: request.verb != "read"
    for damage in ("", "its disk is full"):
        await leader.kill()
        leader.damage = damage
        leader.start()
        assert await leader.writes(5)
    assert (await leader.tie_breaker.status()).destination_problem
    await leader.kill()
    follower.start()
    assert not await follower.writes(40)
