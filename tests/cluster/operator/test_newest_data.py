"""Which candidate the advice names."""

from dataclasses import replace
from itertools import combinations, permutations

import pytest

from kvshim.advice import node_setup
from kvshim.advice.damage_steps import MOUNT_DISK, start_empty
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step, one_line
from kvshim.cluster.operator.newest_data import (
    Candidate,
    DataComparison,
    End,
    Origin,
    RecoveryProcedure,
    have_forked,
)
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.recovery_checks import refuse_if_behind
from tests.recovery.data_dirs import config_of
from tests.support.messages import says, wording
from tests.support.terminal import commands_in

OWN = Candidate(Origin.THIS_NODE, "this node", End(2, 10), Machine("/a"))
MEMBER = Candidate(Origin.MEMBER, "member b", End(2, 20), Machine("/b", name="b"))
BACKUPS = Candidate(Origin.BACKUPS, "backups", End(2, 20), Machine("/a"), ["--from", "/nas"])
HERE, THERE = (f"kvshim recover --from-this-node --data-dir /{name}" for name in "ab")
RESTORE = [f"kvshim restore --from /nas --data-dir /a --replace{end}" for end in (" --dry-run", "")]
REJOIN = [Step("rejoin", "replace", loses="its writes")]


def procedure(*candidates, **facts):
    return RecoveryProcedure(DataComparison(*candidates, **facts))


def advised(*candidates, **facts):
    return commands_in(one_line(procedure(candidates, **facts).advice()))


@pytest.mark.parametrize(
    ("end", "command"), [(End(2, 19), THERE), (End(2, 99), HERE), (End(1, 99), THERE), (None, HERE)]
)
def test_term_decides_then_the_entry_and_a_member_wins_a_tie(end, command):
    for candidates in permutations([replace(OWN, end=end), MEMBER, BACKUPS]):
        assert advised(*candidates) == [command]


@pytest.mark.parametrize("entry", [5, 50])
def test_forks_are_never_ranked(entry):
    found = procedure([OWN, replace(BACKUPS, end=End(2, entry), is_fork=True)], can_start=True)
    assert says(one_line(found.advice()), wording("recover.choose"))
    assert commands_in(one_line(found.advice())) == [f"{HERE} --accept-data-loss", *RESTORE]


def test_count_of_lost_entries_is_no_upper_bound_if_the_end_of_the_log_is_unknown():
    unsure = replace(OWN, may_lack_more=True)
    counted = procedure([OWN], reached=11).loss(OWN)
    assert procedure([unsure], reached=11).loss(unsure) == f"{counted}, and any later writes"


def test_quorum_does_not_outrank_what_it_has_lost():
    assert have_forked(End(2, 10), 10, End(3, 6), 6)
    assert not have_forked(End(2, 10), 5, End(3, 6), 6)
    fork = replace(MEMBER, is_fork=True)
    commands = advised(OWN, fork, rejoin=REJOIN, can_start=True, running=["b"])
    assert commands == ["replace", f"{HERE} --accept-data-loss"]


def test_start_is_advised_only_if_it_gets_the_newest_data():
    facts = {"can_start": True, "running": ["b"]}
    assert advised(OWN, MEMBER, **facts) == []
    assert advised(OWN, MEMBER, is_sole_voter=True, **facts) == [THERE]
    assert advised(OWN, BACKUPS, **facts) == RESTORE


@pytest.mark.parametrize("parent", ["", "/system.slice"])
def test_command_stops_and_starts_the_service_only_for_its_directory(parent, tmp_path, monkeypatch):
    (tmp_path / "cgroup").write_text(f"0::{parent}/kvshim.service\n")
    monkeypatch.setattr("kvshim.base.launch._CGROUP", tmp_path / "cgroup")
    (tmp_path / "lock").touch()
    node_setup.NodeSetup.of(config_of(tmp_path)).record(tmp_path)
    setup = node_setup.NodeSetup.recorded(tmp_path)
    commands = advised(replace(OWN, machine=own_machine(tmp_path, setup)))
    assert commands[::2] == ["systemctl stop kvshim", "systemctl start kvshim"]
    assert own_machine(tmp_path / "copy", setup).runner is Runner.SHELL


def test_pair_is_recovered_only_with_consent_and_after_its_chance_to_win():
    facts = {"is_pair": True, "may_win": True, "silent": ["b"]}
    alone = procedure([OWN], **facts)
    assert says(one_line(alone.advice()), wording("recover.may_win"))
    assert commands_in(one_line(alone.advice())) == [f"{HERE} --accept-data-loss"]
    with pytest.raises(RecoverError, match=wording("recover.partner_may_be_ahead")):
        refuse_if_behind(alone)

    stale = one_line(procedure([OWN, replace(BACKUPS, surplus="ten revisions")], **facts).advice())
    assert not says(stale, wording("recover.may_win"))
    assert commands_in(stale) == RESTORE
    assert "ten revisions" in stale


FACTS = {
    "silent": ["c"],
    "unverified": ["d"],
    "unchecked": ["the backups are away"],
    "running": ["b"],
    "has_fork": True,
    "is_pair": True,
    "may_win": True,
}


@pytest.mark.parametrize("runner", Runner)
@pytest.mark.parametrize("is_fork", [False, True])
@pytest.mark.parametrize("other", [MEMBER, BACKUPS], ids=["member", "backups"])
def test_new_cluster_follows_a_stop_and_a_preview_and_names_its_loss(other, is_fork, runner):
    other = replace(other, is_fork=is_fork, machine=replace(other.machine, runner=runner))
    for facts in map(dict, combinations(FACTS.items(), 3)):
        found = procedure([OWN, other], **facts)
        steps = [*found.advice(), *found.alternatives()]
        losing = [n for n, step in enumerate(steps) if step.loses]
        assert len(losing) == 2
        for n in losing:
            step = steps[n]
            assert "--yes" not in step.command
            assert replace(step.machine.stop(), condition=step.condition) in steps[:n]
            assert ("restore" in step.command) == (
                steps[n - 1].command == f"{step.command} --dry-run"
            )
            if is_fork or facts.keys() & {"silent", "unverified"}:
                assert step.condition
                assert not steps[0].loses


@pytest.mark.parametrize("entry", [19, 20, 21])
def test_damaged_store_is_advised_beside_intact_data_only_if_it_is_newer(entry):
    damaged = replace(OWN, end=End(2, entry), damage="3 keys")
    salvage = f"{HERE} --accept-data-loss"
    assert advised(damaged) == [salvage]
    assert advised(damaged, BACKUPS) == ([*RESTORE, salvage] if entry > 20 else RESTORE)
    found = procedure([damaged, BACKUPS])
    (step,) = (each for each in (*found.advice(), *found.alternatives()) if each.command == salvage)
    assert damaged.damage in step.loses
    assert (found.loss(BACKUPS) != procedure([BACKUPS]).loss(BACKUPS)) == (entry > 20)


def test_empty_cluster_is_offered_only_if_nothing_else_can_have_data():
    assert procedure().advice()[1:] == [MOUNT_DISK, *start_empty(Machine())]
    for doubt in (procedure(unchecked=["the backups"]), procedure(running=["b"])):
        assert not any(step.loses for step in doubt.advice())


def test_backups_with_damaged_values_are_not_offered_as_intact_nor_before_newer_data():
    damaged = replace(OWN, end=End(2, 21), damage="3 keys")
    backups = replace(BACKUPS, keeps_damage=True)
    found = procedure([damaged, backups])
    assert commands_in(one_line(found.advice())) == [f"{HERE} --accept-data-loss", *RESTORE]
    assert "intact" not in one_line(found.advice())
    assert says(found.loss(backups), wording("recover.loses_damaged_values"))
