"""When a check of the destination is reused. All times are virtual."""

from asyncio import create_task, gather, sleep

from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS
from tests.cluster.tie_breaker.support import REQUEST_SECONDS, on_a_pair


async def lose_ticket_during_a_check(pair, voter):
    running = create_task(voter.tie_breaker.pair.check(0))
    await sleep(1.5 * REQUEST_SECONDS)
    del pair.folders[voter.ballots[0]][f"ticket-{voter.own_id}"]
    return running


@on_a_pair
async def test_fresh_check_does_not_reuse_one_that_began_earlier(pair, leader, follower):
    earlier = await lose_ticket_during_a_check(pair, follower)
    assert (await follower.tie_breaker.pair.check(0)).state is BallotState.MISSING
    assert (await earlier).state is BallotState.OPEN


@on_a_pair
async def test_check_that_is_forgotten_while_it_runs_is_not_reused(pair, leader, follower):
    earlier = await lose_ticket_during_a_check(pair, follower)
    follower.tie_breaker.pair.forget_check()
    await earlier
    assert (await follower.tie_breaker.pair.check(CHECK_SECONDS)).state is BallotState.MISSING


@on_a_pair
async def test_check_may_take_longer_only_while_dns_is_slow(pair, leader, follower):
    follower.box.is_local = lambda: sleep(5, result=False)
    assert (await follower.tie_breaker.pair.check(0)).state is BallotState.UNKNOWN
    follower.box.lookup_seconds = lambda: sleep(0, result=5.0)
    await sleep(1)
    assert (await follower.tie_breaker.pair.check(0)).state is BallotState.OPEN


@on_a_pair
async def test_callers_wait_for_only_one_failing_check(pair, leader, follower):
    follower.box.fails = lambda _: True
    earlier = create_task(follower.tie_breaker.pair.check(0))
    await sleep(REQUEST_SECONDS / 2)
    await gather(earlier, follower.tie_breaker.pair.check(0))
    assert len(follower.box.sent) == 1


@on_a_pair
async def test_check_that_times_out_says_how_long_it_has_waited(pair, leader, follower):
    follower.box.is_local = lambda: sleep(60)
    follower.box.lookup_seconds = lambda: sleep(0, result=5.0)
    assert (await follower.tie_breaker.pair.check(0)).failure.endswith(" 8 s")
