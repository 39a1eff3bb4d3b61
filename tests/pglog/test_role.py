"""The role of a front end: when it leads, and when it accepts commands."""

from itertools import product
from unittest.mock import sentinel

import pytest

from pglog.role import EngineRole, RoleEvent, RoleState


def leader_after(*events: RoleEvent) -> EngineRole:
    role = EngineRole()
    role.lead(sentinel.record)
    for event in events:
        role.note(event)
    return role


@pytest.mark.parametrize(
    ("events", "state"),
    [
        ("", "WRITING"),
        ("DATABASE_FAILED", "SUSPENDED"),
        ("DATABASE_FAILED READY_TO_WRITE", "WRITING"),
        ("WRITE_REFUSED DATABASE_FAILED READY_TO_WRITE", "REFUSED"),
        ("WRITE_REFUSED WRITE_COMMITTED", "WRITING"),
        ("HAND_OVER_BEGAN DATABASE_FAILED READY_TO_WRITE", "HANDING_OVER"),
        ("HAND_OVER_BEGAN HAND_OVER_ENDED", "SUSPENDED"),
        ("HAND_OVER_ENDED", "WRITING"),  # it has taken over again during the transfer
    ],
)
def test_leader_state_follows_events(events: str, state: str):
    assert leader_after(*(RoleEvent[name] for name in events.split())).state.name == state


def test_transfer_stops_writes_in_every_state_and_keeps_the_record():
    for events in product(RoleEvent, repeat=2):
        role = leader_after(*events, RoleEvent.HAND_OVER_BEGAN)
        assert (role.state, role.record) == (RoleState.HANDING_OVER, sentinel.record)


def test_only_a_takeover_makes_a_follower_lead():
    for before, after in product(RoleEvent, repeat=2):
        role = leader_after(before)
        role.step_down()
        role.note(after)
        assert (role.leads, role.record) == (False, None)
