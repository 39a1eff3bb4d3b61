"""`hold` arrives before each line of an inline batch in turn, and the apply thread reacts there."""

import itertools
import sys
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from types import FrameType

import pytest

from kvshim.store.apply import machine as machine_module
from kvshim.store.apply.states import ApplyState
from tests.store.apply.support import Member
from tests.support.waiting import wait_until


def apply_with_hold_before(line: int, member: Member, pool: Executor) -> Future[int] | None:
    """Apply a put. Returns the result of `hold`, or None if the put runs fewer lines."""
    machine, lines, held = member.machine, itertools.count(), None

    def all_others_sleep() -> bool:
        with machine._lock:
            both_wait = machine._state is ApplyState.CALLER and len(machine._changed._waiters) == 2
            return held.done() or both_wait

    def trace(frame: FrameType, *_: object) -> object:
        nonlocal held
        if frame.f_code.co_filename != machine_module.__file__:
            return None
        if not machine._lock._is_owned() and next(lines) == line:
            held = pool.submit(machine.hold)
            wait_until(all_others_sleep)
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        member.put_through(member.handed + 1)
    finally:
        sys.settrace(before)
    return held


@pytest.mark.usefixtures("thread_rules")
def test_nothing_is_applied_after_hold_returns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(machine_module, "SHORT_SECONDS", 3600.0)
    entries_left = set()
    with closing(Member(tmp_path)) as member, ThreadPoolExecutor(1) as pool:
        member.store.backend.checkpointer.stop()
        for line in itertools.count():
            wait_until(lambda: member.machine._state is ApplyState.IDLE)
            if (held := apply_with_hold_before(line, member, pool)) is None:
                break
            assert held.result() == member.store.applied_index
            entries_left.add(member.handed - held.result())
            member.machine.release()
            member.wait_applied()
    assert entries_left == {0, 1}, "hold must come both before and after the claim"
