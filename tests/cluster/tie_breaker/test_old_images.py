"""A pair's first node returns on an image from when it was the only voter. Times are virtual."""

from asyncio import sleep
from unittest.mock import AsyncMock

import pytest

from kvshim.cluster.membership.member_calls import COMPARE_BALLOTS
from raft.transport import CallRefused
from tests.cluster.tie_breaker import bugs
from tests.cluster.tie_breaker.support import on_a_pair
from tests.support.planted import catches
from tests.support.waiting import within

pytestmark = pytest.mark.ci


async def start_image(pair, image, winner, elections: int = 3) -> None:
    """The winner leads term 3, and the image the term after this many elections."""
    await image.kill()
    assert await winner.writes(5)
    pair.is_linked = False
    pair.cluster.play("restore 1")
    for _ in range(elections):
        await image.kill()
        image.start()
        assert await image.writes(5)
    await sleep(5)
    pair.is_linked = True


async def check_only_winner_serves(image, winner) -> None:
    assert await within(12, lambda: image.raft.fork and image.raft.fork.conceded)
    assert await winner.writes(5)
    assert not await image.writes(15)
    assert await winner.writes(0.5)


@pytest.mark.long
@pytest.mark.parametrize("elections", [1, 2, 3], ids=["older term", "same term", "newer term"])
def test_image_stops_durably_and_keeps_its_data(elections: int) -> None:
    @on_a_pair
    async def run(pair, image, winner):
        await start_image(pair, image, winner, elections)
        written = list(image.raft.log.kept)
        await check_only_winner_serves(image, winner)
        await image.kill()
        pair.is_linked = False
        image.start()
        assert not await image.writes(40)
        assert image.raft.log.kept[: len(written)] == written

    run()


@catches(bugs.keep_a_win_secret, bugs.old_image_deletes_ballots)
@on_a_pair
async def test_restarted_winner_stops_the_image(pair, image, winner):
    await start_image(pair, image, winner)
    await winner.kill()
    winner.start()
    await check_only_winner_serves(image, winner)


@on_a_pair
async def test_partner_claims_when_it_meets_the_image(pair, image, partner):
    await partner.kill()
    await image.kill()
    pair.cluster.play("restore 1")
    image.start()
    assert await image.writes(5)
    partner.start()
    await check_only_winner_serves(image, partner)


@on_a_pair
async def test_loser_does_not_stop_the_image_of_the_winner(pair, image, loser):
    await loser.kill()
    assert await image.writes(5)
    await image.kill()
    pair.cluster.play("restore 1")
    image.start()
    loser.start()
    assert not await loser.writes(40)
    assert await image.writes(1)


@on_a_pair
async def test_winner_waits_until_the_concession_is_durable(pair, image, winner):
    await start_image(pair, image, winner)
    pair.cluster.play("disk 1 hold")
    assert await within(5, lambda: image.status().fork)
    assert not await winner.writes(20)


@on_a_pair
async def test_winner_stops_beside_an_image_that_runs_0_4_0(pair, image, winner):
    await start_image(pair, image, winner)
    image.handlers[id(COMPARE_BALLOTS)] = AsyncMock(side_effect=CallRefused("unknown-method", ""))
    await sleep(2)
    assert not await winner.writes(20)
    assert await image.writes(1)


@catches(bugs.concede_to_any_winner)
@on_a_pair
async def test_image_that_wins_a_closed_ballot_stops_nobody(pair, voter, image):
    pair.cluster.play("copy 2")
    voter.box.fails = lambda request: request.verb == "delete"
    pair.enabled = False
    assert await within(5, lambda: not image.ballots)
    pair.cluster.play("change 1 demote 2", "stabilize")
    await image.kill()
    for _ in range(2):
        await voter.kill()
        voter.start()
        assert await voter.writes(5)
    pair.cluster.play("restore 2")
    pair.loses = lambda _: True  # only calls pass
    image.start()
    assert await image.writes(40)
    await sleep(11)
    assert await voter.writes(1)
