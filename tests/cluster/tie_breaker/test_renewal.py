"""When the leader opens, closes and deletes ballots. All times are virtual."""

from asyncio import gather, sleep
from copy import deepcopy
from random import Random

import pytest

from kvshim.cluster.tie_breaker.ballots import CLAIM, VALID
from raft.core import ChangeKind
from tests.cluster.tie_breaker import bugs
from tests.cluster.tie_breaker.support import on_a_pair
from tests.support.planted import catches
from tests.support.seeds import seeds
from tests.support.waiting import within

HOUR = 3600


async def outlive(winner, loser) -> None:
    await loser.kill()
    assert await winner.writes(5)
    loser.start()


@catches(bugs.never_renew, bugs.close_before_opening)
@on_a_pair
async def test_spent_ballot_is_renewed_without_a_gap(pair, leader, follower):
    await outlive(leader, follower)
    assert not await within(3, lambda: len(leader.ballots) not in (1, 2))
    assert (await leader.tie_breaker.status()).is_ready
    await outlive(follower, leader)


@catches(bugs.renew_while_behind)
@on_a_pair
async def test_renewal_waits_until_the_partner_has_caught_up(pair, leader, follower):
    spent, pair.loses = leader.ballots, lambda message: getattr(message, "entries", ())
    await outlive(leader, follower)
    assert not await within(10, lambda: leader.ballots != spent)
    assert not (await leader.tie_breaker.status()).is_ready
    pair.loses = lambda _: False
    assert await within(5, pair.is_ready)


@catches(bugs.no_obstacles)
@on_a_pair
async def test_winner_keeps_its_win_while_the_partner_cannot_serve(pair, leader, follower):
    follower.damage = "its disk does not respond"
    await outlive(leader, follower)
    assert not await within(10, lambda: not leader.tie_breaker.is_alone)
    follower.damage = ""
    assert await within(5, pair.is_ready)


@on_a_pair
async def test_winner_that_cannot_serve_gives_up_its_win(pair, leader, follower):
    await outlive(leader, follower)
    leader.damage = "its disk is full"
    await sleep(5)
    await outlive(follower, leader)


@catches(bugs.never_delete)
@on_a_pair
async def test_old_disk_image_cannot_win_a_closed_ballot(pair, leader, follower):
    pair.cluster.play("copy 2")
    pair.skip(HOUR)
    await sleep(5)
    await leader.kill()
    await follower.kill()
    pair.cluster.play("restore 2")
    follower.start()
    assert not await follower.writes(40)


@catches(bugs.delete_at_the_closing)
@on_a_pair
async def test_ballot_is_deleted_only_when_both_have_applied_its_closing(pair, leader, follower):
    (old,) = leader.ballots
    pair.skip(HOUR)
    assert await within(5, lambda: len(follower.ballots) == 2)
    pair.cluster.play("apply 2 hold")
    assert not await within(5, lambda: old not in pair.folders)
    assert old not in leader.ballots
    pair.cluster.play("apply 2 release")
    assert await within(5, pair.is_ready)


@catches(bugs.no_hourly_renewal)
@on_a_pair
async def test_ballot_is_renewed_hourly(pair, leader, follower):
    old = leader.ballots
    pair.skip(HOUR - 60)
    assert not await within(3, lambda: leader.ballots != old)
    pair.skip(60)
    assert await within(5, lambda: leader.ballots != old and pair.is_ready())


@catches(bugs.check_only_once)
@on_a_pair
async def test_missing_ticket_is_replaced_within_a_minute(pair, leader, follower):
    for ticket in ("ticket-1", "ticket-2"):
        (old,) = leader.ballots
        del pair.folders[old][ticket]
        pair.skip(60)
        await sleep(5)
        assert old not in leader.ballots
        assert pair.is_ready()


@catches(bugs.check_at_every_step)
@on_a_pair
async def test_healthy_pair_sends_a_few_requests_a_minute(pair, leader, follower):
    for _ in range(30):
        assert await follower.writes(1)
        await sleep(2)
    assert all(0 < len(voter.box.sent) <= 6 for voter in (leader, follower))


@on_a_pair
async def test_healthy_pair_writes_without_the_destination(pair, leader, follower):
    leader.box.fails = follower.box.fails = lambda _: True
    pair.skip(HOUR)
    await sleep(5)
    assert await follower.writes(0.3)
    assert not (await leader.tie_breaker.status()).is_ready
    leader.box.fails = follower.box.fails = lambda _: False
    await outlive(follower, leader)


@catches(bugs.unanswered_claim_spends_nothing)
@on_a_pair
async def test_claim_without_an_answer_spends_the_ballot(pair, leader, follower):
    (old,), leader.box.fails = leader.ballots, lambda request: request[:2] == ("create", CLAIM)
    await follower.kill()
    assert not await leader.writes(5)
    follower.start()
    assert await within(10, lambda: old not in leader.ballots)


@catches(bugs.retry_the_tickets)
@on_a_pair
async def test_ballot_is_abandoned_if_a_ticket_gets_no_answer(pair, leader, follower):
    (old,), failures = leader.ballots, [True]
    leader.box.fails = lambda request: request.data == VALID and failures and failures.pop()
    pair.skip(HOUR)
    assert await within(15, lambda: old not in leader.ballots and pair.is_ready())
    first = next(each for each in leader.box.sent if each.request.data == VALID)
    assert first.ballot not in leader.ballots


@catches(bugs.no_confirmation)
@on_a_pair
async def test_no_ballot_opens_unless_the_follower_sees_its_ticket(pair, leader, follower):
    old, follower.box.folders = leader.ballots, {}
    pair.skip(HOUR)
    assert not await within(15, lambda: leader.ballots != old)


@catches(bugs.no_confirmation)
@on_a_pair
async def test_standby_is_promoted_only_when_it_sees_its_ticket(pair, leader, follower):
    await outlive(leader, follower)
    follower.box.folders = {}
    await leader.change_ballot(ChangeKind.DEMOTE, 2, lambda _: None)
    assert not await within(10, lambda: not leader.is_sole_voter)
    follower.box.folders = pair.folders
    assert await within(15, pair.is_ready)


@catches(bugs.reopen_at_once)
@on_a_pair
async def test_change_of_voters_gets_time_after_the_last_closing(pair, leader, follower):
    await leader.change_ballot(ChangeKind.CLOSE_BALLOT, leader.ballots[0], lambda _: None)
    assert not await within(2, lambda: leader.ballots)
    assert await within(10, pair.is_ready)


@catches(bugs.never_delete)
@on_a_pair
async def test_turning_it_off_closes_and_deletes_the_ballot(pair, leader, follower):
    pair.enabled = False
    assert await within(5, lambda: not (leader.ballots or follower.ballots or pair.folders))


@catches(bugs.give_up_deleting)
@on_a_pair
async def test_failed_deletion_is_repeated(pair, leader, follower):
    pair.enabled, leader.box.fails = False, lambda request: request.verb == "delete"
    assert not await within(5, lambda: not pair.folders)
    leader.box.fails = lambda _: False
    pair.skip(60)
    assert await within(5, lambda: not pair.folders)


@pytest.mark.parametrize("seed", seeds(3))
def test_pair_becomes_ready_after_any_failures_and_then_tolerates_one(seed: int):
    random = Random(seed)

    async def run(pair, *voters):
        for _ in range(25):
            voter, pair.is_linked = random.choice(voters), random.random() < 0.7
            share = random.choice((0, 0, 0.2, 1))
            voter.box.fails = lambda _, share=share: random.random() < share
            if voter.task.done():
                voter.start()
            elif random.random() < 0.3:
                await voter.kill()
            elif random.random() < 0.2:
                pair.skip(HOUR)
            await sleep(random.uniform(0, random.choice((0.3, 4))))
            assert not all(v.raft.node and v.tie_breaker.is_alone for v in voters)
        pair.is_linked = True
        for voter in voters:
            voter.box.fails = lambda _: False
            if voter.task.done():
                voter.start()
        await sleep(20)
        assert (await voters[0].tie_breaker.status()).is_ready
        await outlive(*random.sample(voters, 2))

    on_a_pair(run)()


@on_a_pair
async def test_closed_ballot_is_deleted_although_a_disk_is_full(pair, leader, follower):
    (old,), follower.damage = leader.ballots, "its disk is full"
    pair.skip(HOUR)
    await sleep(5)
    assert old not in leader.ballots
    assert old not in pair.folders


@on_a_pair
async def test_copy_of_the_destination_is_noticed_and_gives_no_second_winner(
    pair, leader, follower
):
    follower.box.folders = deepcopy(pair.folders)
    await sleep(125)
    assert not (await leader.tie_breaker.status()).is_ready
    pair.is_linked = False
    assert not (await leader.writes(8) and await follower.writes(8))

    pair.is_linked, leader.box.folders = True, follower.box.folders
    await sleep(20)
    assert (await leader.tie_breaker.status(0)).is_ready


@on_a_pair
async def test_fresh_status_notices_a_copy_of_the_destination(pair, leader, follower):
    both = [each.tie_breaker.status(0) for each in (leader, follower, leader)]
    assert all(each.is_ready for each in await gather(*both))
    follower.box.folders = deepcopy(pair.folders)
    await sleep(0.1)
    assert not (await leader.tie_breaker.status(0)).is_ready


@on_a_pair
async def test_loser_that_returns_with_an_older_copy_cannot_win_it(pair, leader, follower):
    follower.box.folders = deepcopy(pair.folders)
    await outlive(leader, follower)
    await sleep(3)
    await follower.tie_breaker.status()
    pair.is_linked = False
    assert await leader.writes(1)
    assert not await follower.writes(10)
