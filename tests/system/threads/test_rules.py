"""Each row of the table in docs/dev/threads.md has a check, and each check finds an offender."""

import re
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvshim.store.apply.states import ApplyState
from kvshim.store.backend.gate import Gate, GateState
from pglog.engine import PostgresEngine
from pglog.options import PostgresOptions
from raft.options import NodeOptions
from tests.store.apply.support import Member, put, set_hooks
from tests.store.apply.world import One, World
from tests.support.thread_rules import ThreadRule, ThreadRules
from tests.support.waiting import async_wait_until, wait_until

PAGE = Path(__file__).parents[3] / "docs" / "dev" / "threads.md"


@pytest.fixture
def found() -> dict[ThreadRule, str]:
    return {}


@pytest.fixture
def rules(found: dict[ThreadRule, str]) -> Iterator[ThreadRules]:
    with ThreadRules(found.setdefault) as entered:
        yield entered


@pytest.fixture
async def one(tmp_path: Path, rules: ThreadRules) -> AsyncIterator[One]:
    """A serving member whose threads sleep, so that an offender does no harm."""
    member = await World(tmp_path, NodeOptions(tick_seconds=3600.0)).start(1)
    member.store.backend.checkpointer.stop()
    await async_wait_until(lambda: member.machine._state is ApplyState.IDLE)
    rules.serves = True
    yield member
    await member.stop()


def on_another_thread(work: Callable[..., object], *arguments: object) -> None:
    thread = threading.Thread(target=work, args=arguments)
    thread.start()
    thread.join()


def enter(block: object) -> None:
    with block:
        pass


def change_apply_state(one: One, *states: ApplyState) -> None:
    with one.machine._lock:
        for state in states:
            one.machine._become(state)


def change_gate(*states: GateState, writing: bool = False) -> None:
    gate = Gate()
    with gate._lock:
        gate._writing = writing
        for state in states:
            gate._state = state


def sleep_in_core(one: One) -> None:
    wait_until(lambda: one.node._engine._run_if_idle(partial(time.sleep, 0)))


def use_claim_of_another(one: One) -> None:
    with one.store.backend.writer_for_reading() as session:
        on_another_thread(session.one, "SELECT 1")


def end_claim_of_another(_: One) -> None:
    gate = Gate()
    gate.enter_write()
    on_another_thread(gate.leave_write)


def front_end() -> PostgresEngine:
    unused = dict.fromkeys(("node_hooks", "hooks", "observer"), Mock())
    return PostgresEngine(Mock(), 1, Path(), options=PostgresOptions(), **unused)


OFFENDERS: dict[ThreadRule, list[Callable[[One], object]]] = {
    ThreadRule.LOOP_STATE: [
        lambda one: on_another_thread(one.node._engine.reads.lost, []),
        lambda one: on_another_thread(one.node._engine.mailbox.hand_over),
    ],
    ThreadRule.CORE: [
        lambda one: one.node._engine.member.core.status(),
        lambda one: enter(one.node._engine._core_lock),
    ],
    ThreadRule.LOG_FILES: [lambda one: one.log_file.checkpoint()],
    ThreadRule.APPLY_STATE: [
        lambda one: setattr(one.machine, "_woken", True),
        lambda one: change_apply_state(one, ApplyState.CALLER, ApplyState.CALLER, ApplyState.IDLE),
        lambda one: change_apply_state(one, ApplyState.WORKER, ApplyState.IDLE),
    ],
    ThreadRule.BATCH: [lambda one: enter(one.store.write())],
    ThreadRule.INLINE: [sleep_in_core],
    ThreadRule.UPKEEP: [lambda one: one.store.run_upkeep()],
    ThreadRule.GATE_STATE: [
        lambda _: setattr(Gate(), "_state", GateState.DRAINING),
        lambda _: change_gate(GateState.CLOSED),
        lambda _: change_gate(GateState.DRAINING, GateState.CLOSED, writing=True),
    ],
    ThreadRule.WRITER: [
        lambda one: one.store.backend.writer.one("SELECT 1"),
        use_claim_of_another,
        end_claim_of_another,
    ],
    ThreadRule.READERS: [lambda one: enter(one.store.read())],
    ThreadRule.CHECKPOINTS: [
        lambda one: one.store.backend.checkpointer.run_once(),
        lambda one: on_another_thread(one.store.backend.checkpointer._copy),
    ],
    ThreadRule.POSTGRES_LOG: [
        lambda _: front_end().require_new_epoch(),
        lambda _: front_end()._role.step_down(),
    ],
    ThreadRule.POSTGRES_CONNECTION: [lambda _: front_end().connection.get()],
}


@pytest.mark.parametrize("rule", ThreadRule)
async def test_rule_finds_its_offenders(one: One, found: dict[ThreadRule, str], rule: ThreadRule):
    assert not found
    for offend in OFFENDERS[rule]:
        offend(one)
        assert list(found) == [rule]
        found.clear()


@pytest.mark.usefixtures("rules")
def test_hook_that_waits_in_an_inline_batch_is_found(tmp_path: Path, found: dict[ThreadRule, str]):
    member = Member(tmp_path)
    member.store.backend.checkpointer.stop()
    wait_until(lambda: member.machine._state is ApplyState.IDLE)
    set_hooks(member.machine, is_awaited=time.sleep)  # it gets the id of the command
    member.apply(put(0))
    member.close()
    assert list(found) == [ThreadRule.INLINE]


def test_manual_has_one_row_for_each_rule():
    table = PAGE.read_text().partition("## Who may touch what")[2].partition("\n## ")[0]
    assert re.findall(r"^\| \*\*(.+?)\*\*", table, re.M) == [rule.value for rule in ThreadRule]
