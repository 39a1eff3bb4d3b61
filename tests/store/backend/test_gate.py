"""While a checkpoint asks for a pause, new transactions wait at the gate and old ones end."""

import threading
from collections.abc import Callable

import pytest

from kvshim.store.backend.gate import Gate
from tests.support.waiting import wait_until


class Attempt:
    """A call that may block, on a thread of its own."""

    def __init__(self, action: Callable[[], object]) -> None:
        self.done = threading.Event()

        def run() -> None:
            action()
            self.done.set()

        threading.Thread(target=run, daemon=True).start()


@pytest.mark.parametrize("kind", ["read", "write"])
def test_gate_pause_delays_new_transactions(kind: str) -> None:
    gate = Gate()
    with gate.paused(1) as alone:
        assert alone
        attempt = Attempt(gate.enter_read if kind == "read" else gate.enter_write)
        assert not attempt.done.wait(0.1)
    assert attempt.done.wait(5)


def test_gate_pause_waits_for_writer_and_readers() -> None:
    gate = Gate()
    gate.enter_write()
    ticket = gate.enter_read()
    results: list[bool] = []

    def pause() -> None:
        with gate.paused(5) as alone:
            results.append(alone)

    attempt = Attempt(pause)
    assert not attempt.done.wait(0.05)
    gate.leave_write()
    assert not attempt.done.wait(0.05)
    gate.leave_read(ticket)
    assert attempt.done.wait(5)
    assert results == [True]


def test_gate_pause_waits_for_readers_up_to_limit() -> None:
    gate = Gate()
    gate.enter_read()
    with gate.paused(0.05) as alone:
        assert not alone
    assert gate.reads() == 1
    wait_until(lambda: gate.oldest_read_seconds() > 0.05)


def test_pending_commit_waits_for_open_transaction_only() -> None:
    gate = Gate()
    is_open = True
    claims: list[bool] = []
    gate.enter_write()
    attempt = Attempt(lambda: claims.append(gate.enter_pending_commit(lambda: is_open)))
    assert not attempt.done.wait(0.05)
    is_open = False
    gate.committed()
    assert attempt.done.wait(5)
    assert claims == [False]
    gate.leave_write()
    assert not gate.enter_pending_commit(lambda: False)
    assert gate.enter_pending_commit(lambda: True)


def test_pending_commit_claims_the_writer_after_the_batch() -> None:
    gate = Gate()
    claims: list[bool] = []
    gate.enter_write()
    attempt = Attempt(lambda: claims.append(gate.enter_pending_commit(lambda: True)))
    assert not attempt.done.wait(0.05)
    gate.leave_write()
    assert attempt.done.wait(5)
    assert claims == [True]


def test_gate_pause_lets_reads_begin_while_it_waits_for_the_writer() -> None:
    gate = Gate()
    gate.enter_write()

    def pause() -> None:
        with gate.paused(5):
            pass

    attempt = Attempt(pause)
    wait_until(lambda: gate.blocks_writes)
    ticket = gate.enter_read()
    gate.leave_read(ticket)
    gate.leave_write()
    assert attempt.done.wait(5)
