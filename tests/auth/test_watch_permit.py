"""An open watch is checked again after every change of users or roles."""

import pytest

from kvshim.auth.registry import AuthRegistry
from kvshim.auth.state import NOBODY, AuthState
from kvshim.auth.watch_permit import WatchPermit
from kvshim.base.errors import WatchNotPermitted
from kvshim.base.types import KeyRange

KEY = KeyRange.of(b"key", b"")


def test_permit_lapses_before_the_event_loop_learns_of_the_change():
    registry = AuthRegistry(AuthState())
    permit = WatchPermit(registry, NOBODY, KEY)
    registry.state = AuthState(enabled=True)
    with pytest.raises(WatchNotPermitted):
        permit.require()


def test_permit_that_was_valid_lapses_with_a_snapshot():
    registry = AuthRegistry(AuthState())
    permit = WatchPermit(registry, NOBODY, KEY)
    registry.replace(AuthState())
    assert permit.is_valid()
    registry.replace(AuthState(enabled=True))
    assert not permit.is_valid()
    assert not permit.is_valid()


def test_permit_is_not_checked_again_while_nothing_changes():
    registry = AuthRegistry(AuthState())
    permit = WatchPermit(registry, NOBODY, KEY)
    registry.state = registry.state.changed()
    permit.require()
    object.__setattr__(registry.state, "enabled", True)  # a check would now fail
    permit.require()
