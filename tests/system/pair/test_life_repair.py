"""A voter of a pair loses part of its files."""

import shutil
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.store.backend.files import remove_database
from tests.support.datastore import BUILD_DIR
from tests.support.terminal import commands_in, paste_all, restore_in
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client, put
from tests.system.cluster.damage import (
    KEYS,
    flip_a_bit_of_the_last_write,
    keys_at,
    put_all,
    refusal_of,
    wait_logged,
)
from tests.system.cluster.member import Member
from tests.system.cluster.repairs import (
    CHANGE,
    alarms,
    block_repairs,
    change,
    damage_and_notice,
    lines,
    store_of,
    wait_repaired,
    wait_withdrawn,
)
from tests.system.pair.conftest import FormPair
from tests.system.pair.life import (
    advice_of,
    check_takes_over,
    image_of,
    roll_back,
    wait_backed_up,
    winner_and_stale,
)
from tests.system.pair.pair import SECONDS_MAX, JoinedPair, Pair

nightly = pytest.mark.nightly(part="pairs")


@pytest.mark.parametrize("kind", [pytest.param(Pair, marks=nightly), JoinedPair])
def test_damaged_log_is_refilled_although_the_store_knows_no_ballot(
    form_pair: FormPair, kind: type[Pair]
) -> None:
    pair = form_pair(kind=kind)
    damaged = pair.members[0]
    pair.wait_writable(damaged)
    image = image_of(damaged)
    put_all(damaged)
    pair.turn_on()
    pair.wait_tolerates(1)
    damaged.kill()
    roll_back(damaged, image, "kv-*.db*")
    flip_a_bit_of_the_last_write(damaged)

    pair.restart(damaged)

    check_takes_over(pair, damaged)
    assert lines(damaged, LogEvent.LOG_DAMAGED)


@nightly
@pytest.mark.parametrize("files", ["raft.db*", "*"], ids=["log", "disk"])
def test_rolled_back_voter_is_refilled_by_the_winner(pair: Pair, files: str) -> None:
    leader, follower = pair.leader_and_follower()
    image = image_of(follower)
    put_all(follower)
    follower.stop()
    roll_back(follower, image, files)
    pair.wait_writable(leader)

    pair.restart(follower)

    check_takes_over(pair, follower)


@nightly
def test_damaged_voter_leaves_the_ballot_to_its_partner(pair: Pair, share: Path) -> None:
    damaged, intact = pair.members
    put_all(damaged)
    for end in (Member.pause, Member.kill):
        end(damaged), end(intact)
    flip_a_bit_of_the_last_write(damaged)

    pair.restart(damaged)
    wait_until(lambda: lines(damaged, LogEvent.CLAIM_FAILED), SECONDS_MAX, damaged.tail)
    assert not list(share.rglob("claim"))

    pair.restart(intact)
    check_takes_over(pair, damaged)


def test_voter_that_cannot_be_repaired_does_not_stop_its_partner(pair: Pair) -> None:
    damaged, intact = pair.leader_and_follower()
    put(damaged.target, b"victim", b"right")
    block_repairs(damaged)
    damage_and_notice(damaged)
    wait_withdrawn(damaged)
    pair.wait_writable(intact)
    damaged.kill()
    pair.wait_writable(intact)


@nightly
@pytest.mark.parametrize("asked", [0, 1], ids=["winner", "stale"])
def test_both_nodes_advise_after_the_winner_lost_entries(pair: Pair, asked: int) -> None:
    winner, stale = winner_and_stale(pair)
    winner.kill()
    flip_a_bit_of_the_last_write(winner)
    pair.start_all()

    commands = commands_in(advice_of((winner, stale)[asked], "--from"))
    winner.stop()
    stale.stop()
    paste_all(*commands)

    successor = winner if str(winner.data_dir) in commands[-1] else stale
    pair.restart(successor)
    pair.wait_writable(successor)
    assert keys_at(successor) == KEYS


@nightly
def test_lost_stores_are_replaced_from_the_backups_and_from_the_winner(pair: Pair) -> None:
    winner, stale = winner_and_stale(pair)
    with client(winner.target) as etcd:
        etcd.put(b"last", b"")
    winner.kill()

    for member in (winner, stale):
        remove_database(store_of(member))
        pair.restart(member)
        pair.wait_writable(member)

    check_takes_over(pair, stale)
    with client(stale.target) as etcd:
        assert etcd.range(b"last").kvs


@nightly
@pytest.mark.parametrize("source", ["partner", "backups", "late backups"])
def test_running_voter_replaces_a_damaged_store(
    form_pair: FormPair, share: Path, source: str
) -> None:
    pair = form_pair("--scrub-interval=1s")
    pair.turn_on()
    damaged, other = pair.leader_and_follower()
    if source != "partner":
        other.kill()
        pair.wait_writable(damaged)
    put_all(damaged)
    put(damaged.target, b"victim", b"right")
    wait_backed_up(pair, damaged)
    if source == "late backups":
        share.rename(share.with_name("away"))

    change(damaged, CHANGE)

    if source == "late backups":
        wait_until(lambda: alarms(pair), SECONDS_MAX, damaged.tail)
        share.with_name("away").rename(share)
    wait_until(lambda: lines(damaged, LogEvent.RESYNC_DONE), 2 * SECONDS_MAX, damaged.tail)
    wait_repaired(damaged)
    pair.wait_writable(damaged)
    assert keys_at(damaged) == KEYS


@nightly
def test_voter_without_its_log_is_replaced_as_advised(pair: Pair) -> None:
    winner, lost = winner_and_stale(pair)
    remove_database(lost.data_dir / "raft.db")

    setup = f"export PATH={BUILD_DIR}:$PATH ETCDCTL_ENDPOINTS={winner.client_url}"
    paste_all(*(f"{setup}; {command}" for command in commands_in(refusal_of(pair, lost))))
    lost.start(pair.initial_cluster(), "existing")

    check_takes_over(pair, lost)


@nightly
def test_emptied_winner_does_not_elect_the_stale_node(pair: Pair) -> None:
    winner, stale = winner_and_stale(pair)
    winner.kill()
    shutil.rmtree(winner.data_dir)
    pair.restart(stale)
    advice_of(stale, "--replace")

    for state in ("new", "existing"):
        winner.start(pair.initial_cluster(), state)
        assert winner.wait_exit(SECONDS_MAX) == 1
        assert pair.leader() is None


@nightly
def test_winner_that_was_rolled_back_alone_learns_it_from_the_backups(pair: Pair) -> None:
    image = image_of(pair.wait_leader())
    winner, _ = winner_and_stale(pair)
    with client(winner.target) as etcd:
        lost_revision = etcd.revision()
    winner.kill()
    roll_back(winner, image)

    pair.restart(winner)

    wait_logged(winner, LogEvent.ROLLED_BACK)
    with client(winner.target) as etcd:
        assert etcd.revision() > lost_revision
    restore = restore_in(advice_of(winner, "--replace"))
    winner.stop()
    paste_all(*restore)
    pair.restart(winner)
    pair.wait_writable(winner)
    assert keys_at(winner) == KEYS
