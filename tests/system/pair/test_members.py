"""A pair's setting and members: on, off, growing, shrinking and replacing."""

import os
import re
import shlex
import shutil

import pytest

from tests.support.messages import says, wording
from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES
from tests.support.program import KVSHIM
from tests.support.terminal import placed_commands
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.joined_nodes import command, error_of, wait_on_nodes
from tests.system.cluster.member_changes import add_learner, member_id_of, promote, remove
from tests.system.cluster.versions import previous, set_version
from tests.system.pair.pair import JoinedPair, data_of, failures_tolerated, shared_folder, status_of

__all__ = ["previous"]

nightly = pytest.mark.nightly(part="pairs")
ON, OFF = (("roles", "--tie-breaker", value) for value in ("backups", "none"))


def wait_voters(pair, member, count):
    wait_on_nodes(lambda: status_of(member)["quorum"]["voters"] == count, pair.log_tails)


def wait_ballots(pair, count):
    def ballots():
        return [each for each in pair.destination.glob("tie-breaker/*/*") if each.is_dir()]

    wait_until(lambda: len(ballots()) == count, 30, pair.log_tails, ignoring=OSError)


def fail_over(pair, lost, survivor):
    """Kill a voter once status allows it. The other must continue, with the last write."""
    wait_voters(pair, survivor, 2)
    pair.wait_tolerates(1)
    with client(lost.target) as etcd:
        revision = etcd.put(b"last", lost.name.encode()).header.revision
    lost.kill()
    pair.wait_writable(survivor)
    with client(survivor.target) as etcd:
        assert etcd.range(b"last").kvs[0].mod_revision == revision


def leave(pair, member):
    wait_until(lambda: not member.running, 30, pair.log_tails)
    member.kill()


def test_joined_pair_is_turned_on_replaces_a_dead_node_and_is_turned_off(form_pair):
    pair = form_pair(kind=JoinedPair)
    first, second = pair.members
    assert "tie-breaker" not in command("roles", *data_of(first))
    answer = command(*ON, *data_of(second))
    assert says(answer, wording("roles.no_way_back"))
    assert not says(answer, wording("membership.roles"))
    assert status_of(first)["cluster_version"] == 10

    fail_over(pair, first, second)
    third = pair.add_member()
    pair.join(third, second, f"--replace={first.name}")
    wait_voters(pair, third, 2)
    pair.wait_tolerates(1)
    wait_ballots(pair, 1)

    command(*OFF, *data_of(third))
    wait_voters(pair, second, 1)
    wait_ballots(pair, 0)
    pair.wait_writable(third)


@nightly
def test_joined_cluster_grows_from_one_to_three_and_back(form_pair):
    pair = form_pair(kind=JoinedPair, count=1)
    (first,) = pair.members
    pair.turn_on()
    pair.join(second := pair.add_member(), first)
    fail_over(pair, first, second)
    pair.restart(first)
    pair.wait_tolerates(1)

    pair.join(third := pair.add_member(), first)
    wait_voters(pair, first, 3)
    wait_ballots(pair, 0)

    command("remove-node", second.name, *data_of(first))
    leave(pair, second)
    fail_over(pair, first, third)
    pair.restart(first)
    pair.wait_tolerates(1)

    pair.move_leader(third)
    command("remove-node", third.name, *data_of(first))
    leave(pair, third)
    pair.wait_writable(first)
    wait_ballots(pair, 0)


@nightly
def test_member_calls_of_kubeadm_grow_and_shrink_a_pair(pair):
    first, second = pair.members

    def add(through):
        new = pair.add_member()
        with client(through.target) as etcd:
            new_id = add_learner(etcd, new)
            new.start(
                pair.initial_cluster([*(m for m in pair.members if m.running), new]), "existing"
            )
            wait_until(new.status, 60, pair.log_tails)
            if status_of(through)["quorum"]["voters"] == 1:
                assert f"`etcdctl member promote {new_id:x}`" in str(status_of(through)["causes"])
            promote(etcd, new_id)
        return new

    third = add(pair.leader_and_follower()[1])
    wait_ballots(pair, 0)
    with client(first.target) as etcd:
        remove(etcd, member_id_of(second))
    leave(pair, second)

    dead = member_id_of(first)
    fail_over(pair, first, third)
    with client(third.target) as etcd:
        remove(etcd, dead)
    fourth = add(third)
    pair.wait_tolerates(1)

    with client(fourth.target) as etcd:
        remove(etcd, member_id_of(third))
    leave(pair, third)
    pair.wait_writable(fourth)


@nightly
def test_new_node_takes_the_vote_of_a_lost_one(form_pair):
    pair = form_pair("--replace-after=3s", kind=JoinedPair)
    first, second = pair.members
    pair.turn_on()
    fail_over(pair, first, second)
    pair.join(third := pair.add_member(), second)
    fail_over(pair, second, third)


@nightly
def test_turning_off_leaves_one_voter_when_the_joiner_leads(form_pair):
    pair = form_pair(kind=JoinedPair)
    first, second = pair.members
    pair.turn_on()
    assert says(error_of("roles", "--voters=1", *data_of(first)), wording("roles.one_voter"))
    pair.move_leader(second)
    command(*OFF, *data_of(first))
    wait_voters(pair, first, 1)
    pair.turn_on()
    fail_over(pair, first, second)


@nightly
def test_winner_refuses_changes_that_would_stop_it(form_pair):
    pair = form_pair(kind=JoinedPair)
    pair.turn_on()
    winner, lost = pair.leader_and_follower()
    fail_over(pair, lost, winner)
    assert says(
        error_of("remove-node", winner.name, *data_of(winner)), wording("roles.winner_stays")
    )
    (advised,) = re.findall("`kvshim (.*?)`", error_of(*OFF, *data_of(winner)))
    pair.wait_writable(winner)

    command(*shlex.split(advised), *data_of(winner))
    command(*OFF, *data_of(winner))
    winner.stop()
    pair.restart(winner)
    pair.wait_writable(winner)


@nightly
def test_advice_names_a_joined_node_that_was_restarted_without_its_name(form_pair):
    pair = form_pair(kind=JoinedPair)
    stale, winner = pair.members
    pair.turn_on()
    fail_over(pair, stale, winner)
    winner.stop()
    pair.destination.rename(pair.destination.with_name("unmounted"))
    pair.destination.mkdir()
    winner.spawn([w for w in winner.command() if not w.startswith("--name")], winner.environment)

    def named():
        advice = "; ".join(cause["advice"] for cause in status_of(winner)["causes"])
        return [member for command, member in placed_commands(advice) if "recover" in command]

    wait_on_nodes(named, winner.tail)
    assert set(named()) == {winner.name}


@nightly
def test_winner_without_its_ticket_survives_a_restart_as_advised(pair):
    winner, lost = pair.leader_and_follower()
    fail_over(pair, lost, winner)
    for ticket in pair.destination.rglob("ticket-*"):
        ticket.unlink()
    (cause,) = (each for each in status_of(winner)["causes"] if each["code"] == "tie-breaker")
    (advised,) = re.findall("`kvshim (.*?)`", cause["advice"])
    command(*shlex.split(advised), *data_of(winner))
    winner.stop()
    pair.restart(winner)
    pair.wait_writable(winner)


@nightly
def test_share_that_is_moved_one_node_at_a_time_is_not_ready_in_between(form_pair, share):
    def prepare(member):
        share.with_name(member.name).symlink_to(share)
        member.flags = [*member.flags, f"--backup-to={share.with_name(member.name)}"]

    pair = form_pair(prepare=prepare)
    pair.turn_on()
    first, second = pair.members
    for member in pair.members:
        member.pause()
    copy = shutil.copytree(share, share.with_name("copy"))
    for member in pair.members:
        member.resume()

    def remount(member):
        share.with_name("new").symlink_to(copy)
        share.with_name("new").replace(share.with_name(member.name))

    remount(first)
    assert [failures_tolerated(each) for each in pair.members] == [0, 0]
    remount(second)
    fail_over(pair, first, second)


def refusal_of(pair):
    """Turning it on fails, and leaves the way back to 0.3.0 open."""
    leader = pair.wait_leader()
    wait_on_nodes(lambda: status_of(leader)["cluster_version"] == 9, pair.log_tails)
    error = error_of(*ON, *data_of(leader))
    assert status_of(leader)["cluster_version"] == 9
    assert "tie-breaker" not in command("roles", *data_of(leader))
    wait_ballots(pair, 0)
    return error


def test_destination_on_the_data_disk_is_refused(form_pair, tmp_path):
    (tmp_path / "backups").mkdir()
    error = refusal_of(form_pair(destination=tmp_path / "backups"))
    assert says(error, wording("roles.unusable_destination"))
    assert str(tmp_path / "backups") in error


@nightly
@pytest.mark.parametrize("has_own", [True, False])
def test_partner_without_the_same_destination_is_refused(form_pair, has_own):
    with shared_folder() as other:

        def prepare(member):
            if member.name == "b":
                kept = [each for each in member.flags if not each.startswith("--backup-to")]
                member.flags = [*kept, *[f"--backup-to={other}"] * has_own]

        pair = form_pair(prepare=prepare)
        cause = wording("roles.other_destination") if has_own else wording("roles.no_destination")
        assert says(refusal_of(pair), cause)


@nightly
def test_absent_partner_follows_a_node_that_joined_the_winner(form_pair):
    pair = form_pair("--replace-after=5s", kind=JoinedPair)
    absent, winner = pair.members
    pair.turn_on()
    fail_over(pair, absent, winner)
    pair.join(third := pair.add_member(), winner)
    fail_over(pair, winner, third)

    pair.restart(absent)

    pair.wait_writable(absent)


@pytest.mark.parametrize("previous", [RELEASES[PREVIOUS_RELEASE]], indirect=True)
def test_each_of_a_half_upgraded_pair_continues_alone(form_pair, previous):
    pair = form_pair(prepare=lambda member: set_version(member, previous))
    pair.turn_on()
    old, new = pair.members
    new.stop()
    set_version(new, None)
    pair.restart(new)
    fail_over(pair, old, new)
    pair.restart(old)
    fail_over(pair, new, old)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_no_failover_is_promised_while_the_partners_ticket_is_another_users(form_pair, share):
    without_privileges = ("setpriv", "--bounding-set=-dac_override", str(KVSHIM))
    pair = form_pair(prepare=lambda member: setattr(member, "program", without_privileges))
    pair.turn_on()
    leader, follower = pair.leader_and_follower()
    wait_ballots(pair, 1)
    (ticket,) = share.rglob(f"ticket-{leader.status().header.member_id:x}")
    ticket.chmod(0o644)
    os.chown(ticket, 1234, -1)
    pair.wait_tolerates(0, 30)
    advice = wording("backup_folder.ticket_not_writable")
    wait_until(lambda: says(command("status", *data_of(leader)), advice), 30, pair.log_tails)

    os.chown(ticket, os.geteuid(), -1)
    fail_over(pair, leader, follower)
