"""At most one voter wins a ballot, on every supported object store."""

import asyncio
import uuid

import pytest

from conformance.backup.relay import ConnectionFault, relay_to
from conformance.backup.stores import EACH_KIND, NIGHTLY
from kvshim.backup.destination.destinations import DestinationError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from tests.support.ballot_boxes import (
    box_at,
    check_life_of_ballot,
    claim_as,
    issued,
    winners_of_races,
)

pytestmark = pytest.mark.timeout(1200)  # the first test builds or installs the server


@pytest.fixture
def url(kind, server, set_variables) -> str:
    set_variables(server(kind).variables())
    return f"{server(kind).url}/{uuid.uuid4()}/my backups"


@pytest.mark.parametrize("kind", EACH_KIND)
async def test_ballot_is_issued_won_and_deleted(url):
    await check_life_of_ballot(url)


@pytest.mark.parametrize("races", [10, pytest.param(100, marks=NIGHTLY)])
@pytest.mark.parametrize("kind", EACH_KIND)
async def test_simultaneous_claims_never_both_win(kind, url, races):
    # rclone may close a connection after a race.
    winners = await winners_of_races(url, races, issue_retries=5 if kind == "rclone" else 0)
    assert not winners[2]
    if kind == "seaweedfs":  # its conditions are atomic
        assert winners == {1: races}


@pytest.mark.parametrize("kind", ["gofakes3"])
async def test_claim_reads_back_a_void_whose_answer_was_lost(kind, url, server, set_variables):
    await issued(await box_at(url))
    async with relay_to(server(kind).port) as relay:
        set_variables(server(kind).variables(relay.port))
        box = await box_at(url)
        relay.set_fault(ConnectionFault(cut_answer_to=b"/ticket-2 "))
        assert await claim_as(1, box) is BallotState.CLAIMED
        assert relay.is_answer_cut
        assert await claim_as(2, box) is BallotState.LOST


@pytest.mark.parametrize("kind", ["gofakes3"])
async def test_claim_fails_at_a_lost_answer_and_wins_the_next_time(
    kind, url, server, set_variables
):
    await issued(await box_at(url))
    async with relay_to(server(kind).port) as relay:
        set_variables(server(kind).variables(relay.port))
        box = await box_at(url)
        relay.set_fault(ConnectionFault(cut_answer_to=b"/claim "))
        with pytest.raises(DestinationError):
            await claim_as(1, box)
        assert await claim_as(1, box) is BallotState.CLAIMED


@pytest.mark.parametrize("kind", ["gofakes3"])
async def test_claim_does_not_wait_on_an_idle_connection_that_died(
    kind, url, server, set_variables
):
    await issued(await box_at(url))
    async with relay_to(server(kind).port) as relay:
        set_variables(server(kind).variables(relay.port))
        box = await box_at(url)
        relay.set_fault(ConnectionFault(hang_after=1000, connections=1))  # one request passes
        assert await box.ballots()
        await asyncio.sleep(1.5)
        assert await claim_as(1, box) is BallotState.CLAIMED
