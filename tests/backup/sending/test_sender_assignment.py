"""The leader names one sender for each place."""

import pytest

from kvshim.backup.sending.sender_assignment import (
    GATHER_SECONDS,
    GONE_SECONDS,
    SILENT_SECONDS,
    Assignment,
    AssignmentRequest,
    SenderAssignment,
)
from kvshim.base.json_values import from_json, to_json

LEADER, TWO, THREE = 1, 2, 3
POSITION = {
    "timeline": {"number": 1, "begun_ms": 1000},
    "history": {"founding": 241, "fork": 0},
    "at": {"index": 50, "term": 2, "crc": 7},
    "time_ms": 4000,
    "key": "",
    "cluster_version": 9,
    "copy_index": 10,
    "copy_ms": 1000,
    "proved_ms": 1000,
    "manifest": "copies/a.json",
}


class Clock:
    now = 100.0

    def __call__(self) -> float:
        return self.now


def state_of(place="bucket", trouble="", sends=False, **more):
    return {"place": place, "trouble": trouble, "sends": sends, "key": "", **more}


def sending(**more):
    return state_of(sends=True, position=POSITION, **more)


class Leader(SenderAssignment):
    """Takes and gives JSON, which members of other versions read and write too."""

    def answer(self, member, values):
        return to_json(self.ask(AssignmentRequest.from_json({**values, "member": f"{member:x}"})))

    def turn(self, member, values):
        return self.answer(member, values)["turn"]


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def assignment(clock):
    return Leader(LEADER, clock)


def ask_twice(assignment, clock, *members, place="bucket"):
    """All members ask, as after a start. Returns those that may send."""
    assert not any([assignment.turn(member, state_of(place)) for member in members])
    clock.now += GATHER_SECONDS
    return [member for member in members if assignment.turn(member, state_of(place))]


def test_assignment_names_one_sender_if_members_start_together(assignment, clock):
    assert ask_twice(assignment, clock, LEADER, THREE, TWO) == [TWO]


def test_assignment_names_the_leader_only_while_no_follower_asks(assignment, clock):
    assert ask_twice(assignment, clock, LEADER) == [LEADER]
    assert not assignment.turn(TWO, state_of())
    assert not assignment.turn(LEADER, sending())
    assert assignment.turn(TWO, state_of())
    assert not assignment.turn(LEADER, state_of())


def test_assignment_keeps_the_present_sender(assignment, clock):
    assert ask_twice(assignment, clock, THREE) == [THREE]
    assert not assignment.turn(TWO, state_of())
    assert assignment.turn(THREE, state_of(sends=True))


def test_assignment_keeps_the_sender_of_an_earlier_leader(assignment):
    assert assignment.turn(THREE, state_of(sends=True))
    assert not assignment.turn(TWO, state_of())


def test_assignment_replaces_a_failing_sender_while_another_can_send(assignment, clock):
    assert ask_twice(assignment, clock, TWO, THREE) == [TWO]
    assert not assignment.turn(TWO, state_of(trouble="403", sends=True))
    assert assignment.turn(THREE, state_of())
    assert not assignment.turn(TWO, state_of())


def test_assignment_keeps_a_failing_sender_if_all_fail(assignment, clock):
    assert ask_twice(assignment, clock, TWO, THREE) == [TWO]
    assert not assignment.turn(THREE, state_of(trouble="503"))
    assert assignment.turn(TWO, state_of(trouble="503", sends=True))


def test_assignment_replaces_a_silent_sender(assignment, clock):
    assert ask_twice(assignment, clock, TWO, THREE) == [TWO]
    assert assignment.turn(TWO, sending(stamp_ms=7, clock_ms=5000))
    clock.now += 1
    assert assignment.answer(THREE, state_of()) == {
        "turn": False,
        "allows_pacing": False,
        "position": POSITION,
        "clock_ms": 6000,
        "stamp_ms": 7,
    }
    clock.now += SILENT_SECONDS + 0.1
    answer = assignment.answer(THREE, state_of())
    assert (answer["turn"], answer["position"]) == (True, POSITION)
    clock.now += GONE_SECONDS - SILENT_SECONDS
    assert set(assignment.candidates()) == {THREE}


def test_assignment_names_a_sender_for_each_place(assignment, clock):
    """`/var/backups` is a different folder on each machine."""
    assert ask_twice(assignment, clock, LEADER, place="a") == [LEADER]
    assert ask_twice(assignment, clock, TWO, place="b") == [TWO]
    assert ask_twice(assignment, clock, THREE, place="c") == [THREE]
    assert assignment.turn(LEADER, state_of("a", sends=True))


def test_new_leader_names_a_member_that_knows_the_position_at_once(assignment):
    assert assignment.turn(TWO, state_of(position=POSITION))


@pytest.mark.parametrize("unfit", [{"first_index": 52}, {"key": "5f0c21d9"}], ids=str)
def test_sender_is_not_relieved_by_a_member_that_would_begin_a_timeline(assignment, unfit):
    assert assignment.turn(LEADER, sending())
    assert not assignment.turn(TWO, state_of(**unfit))
    assert assignment.turn(LEADER, sending())
    assert not assignment.turn(TWO, state_of(first_index=51))
    assert not assignment.turn(LEADER, sending())


def test_sender_is_not_relieved_during_its_first_full_backup(assignment):
    first = state_of(sends=True, position={**POSITION, "copy_index": 0})
    assert assignment.turn(LEADER, first)
    assert not assignment.turn(TWO, state_of())
    assert assignment.turn(LEADER, first)


def test_assignment_request_keeps_the_keys_of_0_2_0():
    old = {
        **{"member": "2a", "url": "/b", "place": "id", "sends": True, "key": "5f0c21d9"},
        **{"lag_seconds": 1.5, "sent_ms": 3, "copied_ms": 2, "proved_ms": 1},
        **{"unproved": "disk full", "trouble": "403"},
    }
    request = AssignmentRequest.from_json(old)
    assert (request.report.member_id, request.position) == (0x2A, None)
    assert old.items() <= request.to_json().items()


def test_assignment_from_a_leader_on_0_2_0_has_no_position():
    assert from_json(Assignment, {"turn": True}) == Assignment(may_send=True)


def test_reports_show_no_replaced_sender_and_none_without_a_destination(assignment, clock):
    assert assignment.turn(THREE, sending())
    clock.now += SILENT_SECONDS
    assert assignment.turn(TWO, sending())
    assert assignment.turn(LEADER, sending(place="", trouble="hangs"))
    assert [each.sends for each in assignment.reports()] == [False, True, False]
