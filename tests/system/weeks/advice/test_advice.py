"""The operator reads steps as they were meant, and knows which losses they name."""

import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.advice.damage_steps import salvage_with_members, start_empty
from kvshim.advice.machine import Machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.rejoining import JoinMethod, add_others
from kvshim.base.advice import Step, lines
from kvshim.base.json_values import to_json
from kvshim.cluster.operator.newest_data import (
    Candidate,
    DataComparison,
    End,
    Origin,
    RecoveryProcedure,
)
from kvshim.node.outdated.ways_on import ways_on
from kvshim.store.backend.member_file import WaitNote, WaitReason
from tests.system.weeks.advice.losses import EVERYTHING, NamedLoss
from tests.system.weeks.advice.reading import in_cause, procedures

HERE = Machine("/data", name="a")
OWN = Candidate(Origin.THIS_NODE, "member a", End(2, 9), HERE)
FORK = Candidate(Origin.BACKUPS, "the backups, until noon", End(3, 7), HERE, ["x"], is_fork=True)


def test_printed_steps_are_read_back():
    steps = [
        *RecoveryProcedure(DataComparison([OWN], silent=["b", "c", "d"], running=["e"])).advice(),
        *RecoveryProcedure(DataComparison([OWN, FORK], silent=["b"])).advice(),
        *RecoveryProcedure(DataComparison([OWN], unverified=["b", "c"])).advice(),
        *salvage_with_members(HERE),
        *start_empty(HERE),
        *add_others(HERE, JoinMethod.BY_FLAGS),
    ]
    read = [
        (", and ".join(each.conditions), step.place, step.text, step.loses, step.command)
        for each in procedures(lines(steps))
        for step in each.steps
    ]
    assert read == [
        (s.condition, (s.machine or Machine()).name, s.text, s.loses, s.command) for s in steps
    ]


@pytest.mark.parametrize("kind", [kind for kind in WaitReason if kind])
def test_ways_to_end_a_wait_are_read_back(kind):
    proof = WaitNote(kind, backup_to="/share", restorable={"1-2": "2030-01-01T00:00:00Z"})
    steps = ways_on(proof, HERE, NodeSetup())
    read = [
        (", and ".join(each.conditions), step.text, step.loses, step.command)
        for each in procedures(lines(steps))
        for step in each.steps
    ]
    assert read == [(s.condition, s.text, s.loses, s.command) for s in steps]


@pytest.mark.parametrize("count", [1, 2])
def test_all_steps_of_a_cause_are_read(count):
    steps = count * [Step("rebuild the store", "kvshim repair", HERE)]
    assert in_cause(to_json(StatusCode.CORRUPT.cause("text", steps))) == lines(steps)


def test_empty_start_is_known_to_lose_everything():
    assert [step.loses for step in start_empty(HERE) if step.loses] == [EVERYTHING]


@pytest.mark.parametrize(
    ("text", "gone", "beyond"),
    [
        ("no write that is known here", {2, 4}, {2}),
        ("any write that only b has", {2, 3}, {2}),
        ("any write that only b or c has", {1, 2, 3}, {1}),
        ("the last log entry", {2, 3}, {2, 3}),
        ("the last 2 log entries", {2, 3}, set()),
        ("the last log entry, and any write that only b has", {2, 3}, set()),
        ("what only the other histories have", {1, 2, 3}, {1}),
    ],
)
def test_loss_explains_only_what_it_names(text, gone, beyond):
    held = {"a": {1}, "b": {1, 2, 3}, "c": {1, 2}}
    assert NamedLoss(text, "a", held).beyond(gone) == beyond
