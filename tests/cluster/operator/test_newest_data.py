"""Which candidate the advice names."""

from dataclasses import replace
from itertools import permutations

import pytest

from kvshim.base.advice import Machine, Runner
from kvshim.cluster.operator import node_setup
from kvshim.cluster.operator.newest_data import (
    Candidate,
    DataComparison,
    End,
    Origin,
    have_forked,
)
from kvshim.node.startup.offline_member import RecoverError
from kvshim.node.startup.recovery_checks import refuse_if_behind
from tests.node.startup.data_dirs import config_of
from tests.support.advice import commands_in
from tests.support.messages import says, wording

OWN = Candidate(Origin.THIS_NODE, "this node", End(2, 10), Machine("/a"))
MEMBER = Candidate(Origin.MEMBER, "member b", End(2, 20), Machine("/b", name="b"))
BACKUPS = Candidate(Origin.BACKUPS, "backups", End(2, 20), Machine("/a"), ["--from", "/nas"])
HERE, THERE = (f"kvshim recover --from-this-node --data-dir /{name} --yes" for name in "ab")
RESTORE = "kvshim restore --from /nas --data-dir /a --replace"


def advised(*candidates, **facts):
    return commands_in(DataComparison(candidates, **facts).advice())


@pytest.mark.parametrize(
    ("end", "command"), [(End(2, 19), THERE), (End(2, 99), HERE), (End(1, 99), THERE), (None, HERE)]
)
def test_term_decides_then_the_entry_and_a_member_wins_a_tie(end, command):
    for candidates in permutations([replace(OWN, end=end), MEMBER, BACKUPS]):
        assert advised(*candidates) == [command]


@pytest.mark.parametrize("entry", [5, 50])
def test_forks_are_never_ranked(entry):
    found = DataComparison([OWN, replace(BACKUPS, end=End(2, entry), is_fork=True)], can_start=True)
    assert says(found.advice(), wording("recover.choose"))
    assert commands_in(found.advice()) == [f"{HERE} --accept-data-loss", RESTORE]


def test_quorum_does_not_outrank_what_it_has_lost():
    assert have_forked(End(2, 10), 10, End(3, 6), 6)
    assert not have_forked(End(2, 10), 5, End(3, 6), 6)
    fork = replace(MEMBER, is_fork=True)
    commands = advised(OWN, fork, rejoin="run `replace`", can_start=True, running=["b"])
    assert commands[:2] == ["replace", f"{HERE} --accept-data-loss"]


def test_start_is_advised_only_if_it_gets_the_newest_data():
    facts = {"can_start": True, "running": ["b"]}
    assert advised(OWN, MEMBER, **facts) == []
    assert advised(OWN, MEMBER, is_sole_voter=True, **facts) == [THERE]
    assert advised(OWN, BACKUPS, **facts) == [RESTORE]


@pytest.mark.parametrize("parent", ["", "/system.slice"])
def test_command_stops_and_starts_the_service_only_for_its_directory(parent, tmp_path, monkeypatch):
    (tmp_path / "cgroup").write_text(f"0::{parent}/kvshim.service\n")
    monkeypatch.setattr("kvshim.base.runner._CGROUP", tmp_path / "cgroup")
    node_setup.NodeSetup.of(config_of(tmp_path)).record(tmp_path)
    setup = node_setup.NodeSetup.recorded(tmp_path)
    (command,) = advised(replace(OWN, machine=setup.machine(tmp_path)))
    assert command.split(" && ")[::2] == ["systemctl stop kvshim", "systemctl start kvshim"]
    assert setup.machine(tmp_path / "copy").runner is Runner.SHELL


def test_pair_is_recovered_only_with_consent_and_after_its_chance_to_win():
    facts = {"is_pair": True, "may_win": True, "silent": ["b"]}
    alone = DataComparison([OWN], **facts)
    assert says(alone.advice(), wording("recover.may_win"))
    assert commands_in(alone.advice()) == [f"{HERE} --accept-data-loss"]
    with pytest.raises(RecoverError, match=wording("recover.partner_may_be_ahead")):
        refuse_if_behind(alone)

    stale = DataComparison([OWN, replace(BACKUPS, surplus="ten revisions")], **facts).advice()
    assert not says(stale, wording("recover.may_win"))
    assert commands_in(stale) == [RESTORE]
    assert "ten revisions" in stale
