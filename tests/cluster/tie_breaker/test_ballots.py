"""At most one voter wins a ballot, and each step at the destination is needed for that."""

from contextlib import suppress

import pytest

from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.tie_breaker_messages import BallotState
from kvshim.cluster.tie_breaker import ballots
from kvshim.cluster.tie_breaker.ballots import CLAIM, VALID, VOID
from tests.cluster.tie_breaker import interleavings
from tests.cluster.tie_breaker.interleavings import Fault, explore
from tests.support.planted import Patch, catches
from tests.system.sim.destination import FILES, Folder, Request, complete


def no_tickets() -> list[Patch]:
    async def overwrite(name, data): ...

    return [(FILES, "overwrite", overwrite)]


def no_claim_file() -> list[Patch]:
    async def create(name, data):
        return name == CLAIM or await Request("create", name, data)

    return [(FILES, "create", create)]


def read_before_void() -> list[Patch]:
    async def claim(files, own, other, right=ballots.claim):
        state = await right(files, own, other)
        if state is BallotState.CLAIMED:
            await Request("overwrite", f"ticket-{other}", VOID)
        return state

    return [*no_tickets(), (ballots, "claim", claim)]


def silence_is_yes() -> list[Patch]:
    def hopeful(verb):
        async def write(name, data):
            with suppress(*(() if data == VALID else (KvshimError,))):
                return await Request(verb, name, data)
            return True

        return write

    return [(FILES, verb, hopeful(verb)) for verb in ("create", "overwrite")]


def missing_is_valid() -> list[Patch]:
    async def read(name):
        return await Request("read", name) or VALID

    return [(FILES, "read", read)]


def makes_folders() -> list[Patch]:
    return [(interleavings, "on_mount_point", lambda request: request.land({}))]


def rewrites_tickets() -> list[Patch]:
    async def issue(files, voters, right=ballots.issue):
        try:
            await right(files, voters)
        except KvshimError:
            await right(files, voters)

    return [(ballots, "issue", issue)]


def no_first_read() -> list[Patch]:
    async def claim(files, own, other, right=ballots.claim):
        await files.create(CLAIM, b"%x\n" % own)
        return await right(files, own, other)

    return [(ballots, "claim", claim)]


def own_claim_suffices() -> list[Patch]:
    async def was_written(files, own, other):
        return await files.read(CLAIM) == b"%x\n" % own

    return [(ballots, "_was_written", was_written)]


def issued() -> Folder:
    folder: Folder = {}
    complete(ballots.issue(FILES, (1, 2)), folder)
    return folder


def claim(folder: Folder, voter: int) -> BallotState:
    return complete(ballots.claim(FILES, voter, 3 - voter), folder)


@catches(silence_is_yes, match="^two winners")
def test_one_winner_with_lost_and_late_requests():
    explore(Fault.NONE)


@catches(no_claim_file, match="^tie")
def test_no_tie_if_conditions_are_honoured():
    explore(Fault.NONE, allows_tie=False)


@pytest.mark.long
@catches(no_tickets, missing_is_valid, rewrites_tickets, match="^two winners")
def test_one_winner_if_files_are_deleted():
    explore(Fault.DELETES)


@pytest.mark.long
@catches(no_tickets, read_before_void, own_claim_suffices, match="^two winners")
def test_one_winner_if_conditions_are_ignored():
    explore(Fault.IGNORES_CONDITIONS)


@catches(no_claim_file, match="^two winners")
def test_one_winner_with_stale_reads():
    explore(Fault.STALE_READS)


@catches(makes_folders, match="^two winners")
def test_one_winner_if_the_share_is_unmounted():
    explore(Fault.UNMOUNTS)


@pytest.mark.nightly(part="simulation")
@pytest.mark.timeout(600)
def test_one_winner_with_several_faults():
    explore(Fault.DELETES | Fault.UNMOUNTS | Fault.IGNORES_CONDITIONS)


@pytest.mark.parametrize(
    "faults",
    [
        Fault.ROLLS_BACK,
        Fault.STALE_READS | Fault.DELETES,
        Fault.STALE_READS | Fault.IGNORES_CONDITIONS,
    ],
)
def test_documented_limits_allow_two_winners(faults: Fault):
    with pytest.raises(AssertionError, match=r"^two winners"):
        explore(faults)


@catches(no_first_read)
def test_voter_without_a_ticket_does_not_block_the_other():
    folder = issued()
    del folder["ticket-1"]
    assert (claim(folder, 1), claim(folder, 2)) == (BallotState.MISSING, BallotState.CLAIMED)


def test_inspection_predicts_a_claim_and_spends_nothing():
    folder = issued()

    def states() -> list[BallotState]:
        return [complete(ballots.inspect(FILES, voter), folder) for voter in (1, 2)]

    assert states() == [BallotState.OPEN, BallotState.OPEN]
    assert claim(folder, 2) is BallotState.CLAIMED
    assert states() == [claim(folder, 1), claim(folder, 2)] == ["lost", "claimed"]
    folder.clear()
    assert states() == [BallotState.MISSING, BallotState.MISSING]
