"""Failures of a pair's destination, and the limits. conformance/pair has those of buckets."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path

import pytest

from kvshim.cluster.tie_breaker.reports import CHECK_SECONDS
from kvshim.logs import LogEvent
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.member import Member
from tests.system.pair.conftest import FormPair
from tests.system.pair.destinations import FOLDER, Share
from tests.system.pair.load import Pauses, checked_load, serves, until_logged
from tests.system.pair.pair import SECONDS_MAX, Pair, status_of

pytestmark = pytest.mark.nightly(part="pairs")

WITHOUT_SOCKETS = shutil.ignore_patterns("*.sock")


@pytest.fixture
def destination(share: Path) -> Share:
    return Share(share)


@pytest.fixture
def pair(form_pair: FormPair, destination: Share, cuttable_network: NetworkKind) -> Pair:
    formed = form_pair(destination=destination.url, network=cuttable_network)
    formed.turn_on()
    return formed


def test_destination_down_costs_only_a_warning(pair: Pair, destination: Share, seed: int) -> None:
    with checked_load(pair, seed), Pauses(pair) as pauses, destination.down():
        pair.wait_tolerates(0)
        for member in pair.members:
            assert status_of(member)["causes"]
            pauses.show(member, "destination down")


@pytest.mark.parametrize("returning", ["destination", "member"])
def test_destination_and_member_down_is_an_outage_until_either_returns(
    pair: Pair, destination: Share, returning: str, seed: int
) -> None:
    with checked_load(pair, seed):
        victim, survivor = pair.leader_and_follower()
        with destination.down():
            with until_logged(survivor, LogEvent.CLAIM_FAILED):
                victim.kill()
            assert not serves(survivor)
            if returning == "member":
                with Pauses(pair) as pauses:
                    pair.restart(victim)
                    pauses.show(survivor, "from the member's start, with the destination down")
        if returning == "destination":
            with Pauses(pair) as pauses:
                pauses.show(survivor, "from the destination's return, with a member down")


def test_winner_needs_no_destination_until_it_restarts(
    pair: Pair, destination: Share, seed: int
) -> None:
    with checked_load(pair, seed):
        winner, victim = pair.leader_and_follower()
        victim.kill()
        pair.wait_writable(winner)
        with destination.down():
            with Pauses(pair) as pauses:
                with until_logged(winner, LogEvent.CLAIM_FAILED):
                    pair.wait_writable(winner)
                pauses.show(winner, "destination down after a win")
            winner.kill()
            with until_logged(winner, LogEvent.CLAIM_FAILED):
                pair.restart(winner)
            assert not serves(winner)
        pair.wait_writable(winner)


def test_healthy_pair_replaces_deleted_files(pair: Pair, share: Path, seed: int) -> None:
    with checked_load(pair, seed):
        leader, follower = pair.leader_and_follower()
        with Pauses(pair) as pauses:
            (share / FOLDER).rename(share.with_name("deleted"))
            wait_until(lambda: list(share.glob(f"{FOLDER}/*/*")), 2 * CHECK_SECONDS, every=0.5)
            pair.wait_tolerates(1)
            pauses.show(leader, "files deleted")
        leader.kill()
        pair.wait_writable(follower)


@pytest.mark.parametrize("lost", ["claim", "*", "mount"])
def test_lost_files_make_no_second_winner(
    pair: Pair, destination: Share, lost: str, seed: int
) -> None:
    with checked_load(pair, seed):
        winner, loser = win_unnoticed(pair)
        with Pauses(pair) as pauses, destination.unmounted() if lost == "mount" else nullcontext():
            for path in destination.folder.glob(f"{FOLDER}/*/*/{lost}"):
                path.unlink()
            with until_logged(loser, LogEvent.CLAIM_FAILED):
                loser.resume()
            assert not serves(loser)
            pauses.show(winner, f"{lost} lost after a win")


def test_winner_repairs_a_destination_that_was_rolled_back(
    pair: Pair, share: Path, seed: int
) -> None:
    with checked_load(pair, seed):
        with rolled_back(share):
            _, loser = win_unnoticed(pair)
        wait_until(lambda: list(share.glob(f"{FOLDER}/*/*/claim")), SECONDS_MAX)
        with until_logged(loser, LogEvent.CLAIM_FAILED):
            loser.resume()
        assert not serves(loser)


def test_limit_destination_rolled_back_after_a_win_allows_a_second_winner(
    pair: Pair, share: Path
) -> None:
    with rolled_back(share):
        winner, loser = win_unnoticed(pair)
        winner.pause()  # or it might repair the files first
    loser.resume()

    pair.wait_writable(loser)
    assert lacks_the_write(loser)


@pytest.mark.parametrize("ballot", ["open", "renewed"])
def test_limit_old_disk_image_wins_only_while_its_ballot_exists(
    pair: Pair, destination: Share, tmp_path: Path, ballot: str
) -> None:
    member, partner = pair.leader_and_follower()
    partner.kill()
    pair.wait_writable(member)
    member.kill()
    image = shutil.copytree(member.data_dir, tmp_path / "image", ignore=WITHOUT_SOCKETS)
    before = destination.ballots()
    pair.restart(member)
    write(pair, member)
    if ballot == "renewed":
        pair.restart(partner)
        wait_until(lambda: not before & destination.ballots(), SECONDS_MAX, pair.log_tails)
    for each in pair.members:
        each.kill()
    shutil.rmtree(member.data_dir)
    image.rename(member.data_dir)

    if ballot == "renewed":
        with until_logged(member, LogEvent.CLAIM_FAILED):
            pair.restart(member)
        assert not serves(member)
    else:
        pair.restart(member)
        pair.wait_writable(member)
        assert lacks_the_write(member)


def win_unnoticed(pair: Pair) -> tuple[Member, Member]:
    """Returns the winner, and the loser: cut off, and paused before it could claim."""
    winner, loser = pair.leader_and_follower()
    loser.pause()
    pair.isolate(loser)
    write(pair, winner)
    return winner, loser


def write(pair: Pair, member: Member) -> None:
    pair.wait_writable(member)
    with client(member.target) as etcd:
        etcd.put(b"/acknowledged")


def lacks_the_write(member: Member) -> bool:
    with client(member.target) as etcd:
        return not etcd.range(b"/acknowledged").kvs


@contextmanager
def rolled_back(share: Path) -> Iterator[None]:
    """Undo the claims that were made inside the block."""
    tickets = {path: path.read_bytes() for path in share.glob(f"{FOLDER}/*/*/ticket-*")}
    yield
    for path, content in tickets.items():
        path.write_bytes(content)
        path.with_name("claim").unlink(missing_ok=True)
