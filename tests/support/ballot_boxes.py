"""What every `BallotBox` must do, for two voters with the ids 1 and 2."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import count, islice
from pathlib import Path

from kvshim.backup.ballots.opening import open_ballot_box
from kvshim.backup.destination.destinations import DestinationError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker.ballots import BallotBox, claim, inspect, issue, write_mark

BALLOT = 0xFEDCBA9876543210
BALLOT_FOLDER = "tie-breaker/00000000000000c1-00000000000000f1/fedcba9876543210"


async def box_at(url: str | Path, data_dir: Path = Path("/dev"), founding: int = 0xF1) -> BallotBox:
    """By default the data directory is on another file system than any test's files."""
    return await open_ballot_box(str(url), data_dir, 0xC1, founding)


async def issued(box: BallotBox, ballot: int = BALLOT) -> BallotBox:
    await box.add(ballot)
    async with box.open(ballot) as files:
        await issue(files, (1, 2))
    return box


async def claim_as(own: int, box: BallotBox, ballot: int = BALLOT) -> BallotState:
    async with box.open(ballot) as files:
        return await claim(files, own, 3 - own)


async def check_life_of_ballot(url: str | Path) -> None:
    one, two = await box_at(url), await box_at(url)
    other_cluster = await issued(await box_at(url, founding=0xF2))
    assert await two.ballots() == []
    assert await claim_as(2, two) is BallotState.MISSING
    await issued(one)
    await issued(one, 7)
    async with two.open(BALLOT) as files:
        await write_mark(files, 2, [1, 3], 0)
        assert await inspect(files, 2) is BallotState.OPEN
        assert await claim_as(1, one) is BallotState.CLAIMED
        assert await inspect(files, 2) is BallotState.LOST
    assert await claim_as(2, two) is BallotState.LOST
    assert await claim_as(1, one) is BallotState.CLAIMED
    assert await two.ballots() == [7, BALLOT]
    await two.delete(BALLOT)
    await one.delete(BALLOT)
    assert await claim_as(1, one) is BallotState.MISSING
    assert await one.ballots() == [7]
    assert await claim_as(2, other_cluster) is BallotState.CLAIMED


async def _insist(own: int, box: BallotBox, ballot: int) -> BallotState:
    """Start over after an error, as a voter does: rclone fails simultaneous writes of a file."""
    for _ in range(5):
        with suppress(DestinationError):
            return await claim_as(own, box, ballot)
    return await claim_as(own, box, ballot)


async def _issue_next(box: BallotBox, ballots: Iterator[int], retries: int) -> int:
    """After an error a leader issues another ballot."""
    for ballot in islice(ballots, retries):
        with suppress(DestinationError):
            await issued(box, ballot)
            return ballot
    await issued(box, ballot := next(ballots))
    return ballot


async def winners_of_races(url: str | Path, races: int, issue_retries: int = 0) -> Counter[int]:
    """How many races had no, one and two winners."""
    one, two = await box_at(url), await box_at(url)
    winners: Counter[int] = Counter()
    ballots = count()
    for _ in range(races):
        ballot = await _issue_next(one, ballots, issue_retries)
        states = await asyncio.gather(_insist(1, one, ballot), _insist(2, two, ballot))
        winners[states.count(BallotState.CLAIMED)] += 1
    return winners
