"""The apply thread runs the store's upkeep, and misses no wake-up."""

import threading
from contextlib import nullcontext

from kvshim.base.types import Revision
from kvshim.store.apply import machine
from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from tests.store.apply.support import Member


class IdleStore:
    """A store that asks for upkeep again at the very moment in which it reports that all is
    done.
    """

    revision = compact_revision = Revision(1)
    applied_index = 0
    write = replace = None

    def __init__(self) -> None:
        self.calls = 0
        self.called_again = threading.Event()
        self.machine: ApplyMachine | None = None

    def read(self):
        return nullcontext(self)

    def alarms(self):
        return []

    def auth(self):
        return None

    def meta(self, _name):
        return None

    def run_upkeep(self) -> bool:
        self.calls += 1
        if self.calls == 1:
            assert self.machine is not None
            self.machine.wake()
        else:
            self.called_again.set()
        return False


def test_apply_thread_misses_no_wake():
    store = IdleStore()
    failures: list[BaseException] = []
    store.machine = ApplyMachine(store, offline_hooks(failures.append))
    store.machine.start()
    try:
        assert store.called_again.wait(5), "the upkeep that was asked for waits for the next write"
    finally:
        store.machine.stop()
    assert failures == []


def test_apply_ends_in_time_and_leaves_the_rest_to_the_log(tmp_path, monkeypatch):
    monkeypatch.setattr(machine, "STOP_SECONDS_MAX", 0.0)
    member = Member(tmp_path / "one")
    member.put_through(20_000)
    member.machine.stop()
    assert not member.machine._worker.is_alive()
    assert member.machine.applied_index() < 20_000
    member.close()
