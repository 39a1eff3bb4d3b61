"""Short batches are applied on the log's own thread, in order with all others."""

import itertools
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from kvshim.base.errors import StorageError
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import machine
from kvshim.store.apply.outcome import BatchOutcome, Outcome
from kvshim.store.apply.states import ApplyState
from tests.store.apply.support import Member, put, set_hooks
from tests.support.messages import wording
from tests.support.waiting import wait_until

WAIT_SECONDS = 10.0
KEY = b"key07"
RANGE = rpc_pb2.RangeRequest(key=KEY)
PUT = rpc_pb2.PutRequest(key=KEY, value=b"v")


class Reported:
    """Outcomes with the threads that reported them. While `gate` is clear, these threads wait."""

    def __init__(self) -> None:
        self.threads: list[threading.Thread] = []
        self.batches: list[BatchOutcome] = []
        self.reported = threading.Event()
        self.gate = threading.Event()
        self.gate.set()

    def __call__(self, outcome: Outcome) -> None:
        assert isinstance(outcome, BatchOutcome)
        self.threads.append(threading.current_thread())
        self.batches.append(outcome)
        self.reported.set()
        assert self.gate.wait(WAIT_SECONDS)

    @property
    def here(self) -> list[bool]:
        return [thread is threading.current_thread() for thread in self.threads]

    @property
    def revisions(self) -> list[int]:
        return [event.revision for batch in self.batches for event in batch.events]


@pytest.fixture
def reported() -> Reported:
    return Reported()


@pytest.fixture
def member(tmp_path: Path, reported: Reported, monkeypatch: pytest.MonkeyPatch) -> Iterator[Member]:
    monkeypatch.setattr(machine, "SHORT_SECONDS", 3600.0)  # A busy machine may need long.
    member = Member(tmp_path, reported)
    rest(member)
    yield member
    reported.gate.set()
    member.close()


def rest(member: Member) -> None:
    """Wait until the apply thread is idle."""
    wait_until(lambda: member.machine._state is ApplyState.IDLE)


def apply_on_a_log_that_is_held_up(member: Member, reported: Reported) -> threading.Thread:
    """Block the log's thread within a batch until `reported.gate` is set."""
    reported.gate.clear()
    log = threading.Thread(target=member.apply, args=(put(2),))
    log.start()
    assert reported.reported.wait(WAIT_SECONDS)
    return log


def txn(**fields: object) -> Command:
    return Command(id=1, txn=rpc_pb2.TxnRequest(**fields))


def op(**fields: object) -> rpc_pb2.RequestOp:
    return rpc_pb2.RequestOp(**fields)


GUARDED = txn(
    compare=[rpc_pb2.Compare(key=KEY, target=rpc_pb2.Compare.MOD)],
    success=[op(request_put=PUT)],
    failure=[op(request_range=RANGE)],
)


@pytest.mark.parametrize(
    "command",
    [
        pytest.param(Command(id=1, put=PUT), id="put"),
        pytest.param(GUARDED, id="guarded"),
        pytest.param(
            txn(success=[op(request_delete_range=rpc_pb2.DeleteRangeRequest(key=KEY))]),
            id="guarded delete",
        ),
        pytest.param(Command(id=1, delete_range=rpc_pb2.DeleteRangeRequest(key=KEY)), id="delete"),
        pytest.param(
            Command(id=1, lease_grant=rpc_pb2.LeaseGrantRequest(TTL=60, ID=5)), id="lease"
        ),
    ],
)
def test_short_command_is_applied_on_log_thread(
    member: Member, reported: Reported, command: Command
):
    member.apply(command)
    assert reported.here == [True]
    assert member.store.applied_index == member.handed


@pytest.mark.parametrize(
    "commands",
    [
        pytest.param(
            [Command(id=1, delete_range=rpc_pb2.DeleteRangeRequest(key=b"a", range_end=b"\x00"))],
            id="range deleted",
        ),
        pytest.param([txn(success=[op(request_txn=GUARDED.txn)])], id="nested"),
        pytest.param(
            [txn(failure=[op(request_range=rpc_pb2.RangeRequest(key=b"a", range_end=b"z"))])],
            id="range read",
        ),
        pytest.param(
            [
                txn(
                    success=[
                        op(
                            request_delete_range=rpc_pb2.DeleteRangeRequest(
                                key=b"a", range_end=b"z"
                            )
                        )
                    ]
                )
            ],
            id="range deleted in a txn",
        ),
        pytest.param(
            [txn(compare=[rpc_pb2.Compare(key=b"a", range_end=b"z")])], id="range compared"
        ),
        pytest.param([txn(compare=[rpc_pb2.Compare(key=KEY)] * 9)], id="many compares"),
        pytest.param([txn(success=[op(request_range=RANGE)] * 9)], id="many operations"),
        pytest.param([put(number) for number in range(65)], id="many entries"),
        pytest.param([put(1, b"v" * (256 << 10))], id="large"),
        pytest.param([put(1), Command(id=1, compaction=rpc_pb2.CompactionRequest())], id="others"),
    ],
)
def test_long_command_is_left_to_apply_thread(
    member: Member, reported: Reported, commands: list[Command]
):
    member.apply(*commands)
    member.wait_applied()
    assert reported.here == [False]


def test_short_command_waits_for_long_work_before_it(member: Member, reported: Reported):
    reported.gate.clear()
    member.apply(put(2), Command(id=9, delete_range=rpc_pb2.DeleteRangeRequest(range_end=b"\x00")))
    assert reported.reported.wait(WAIT_SECONDS)
    member.apply(put(3))
    reported.gate.set()
    member.wait_applied()
    wait_until(lambda: len(reported.batches) == 2)
    assert reported.here == [False, False]
    assert reported.revisions == sorted(reported.revisions)
    rest(member)
    member.apply(put(4))
    assert reported.here == [False, False, True]


def test_short_command_does_not_overtake_queued_entries(member: Member, reported: Reported):
    with member.machine._changed:  # The thread is notified, and cannot wake.
        member.apply(Command(id=9, delete_range=rpc_pb2.DeleteRangeRequest(range_end=b"\x00")))
        member.apply(put(3))
    member.wait_applied()
    assert not any(reported.here)


def test_slow_log_leaves_short_commands_to_apply_thread(member: Member, reported: Reported):
    member.store.backend.checkpointer.stop()
    member.apply(put(2))
    member.store.commit_pending()
    numbers = itertools.count(3)
    more = machine.FEW_ENTRIES + 1
    for seconds, count in ((0.005, more), (0.0005, more), (0.05, 1), (0.005, 1)):
        set_hooks(member.machine, sync_seconds=partial(float, seconds))
        member.wait_applied()
        rest(member)
        member.apply(*(put(next(numbers)) for _ in range(count)))
    assert reported.here == [True, False, True, False, True]


def test_slow_batch_keeps_log_thread_free_for_heartbeats(member: Member, reported: Reported):
    member.machine._batch_seconds = 2 * machine.SHORT_SECONDS
    member.apply(put(2))
    member.wait_applied()
    rest(member)
    member.apply(put(3))
    assert reported.here == [False, True]


def test_checkpoint_pause_does_not_block_log_thread(member: Member, reported: Reported):
    with member.store.backend.gate.paused(0.0):
        member.apply(put(2))
        assert reported.batches == []
    member.wait_applied()
    assert reported.here == [False]


def test_hold_waits_for_batch_on_log_thread(member: Member, reported: Reported):
    log = apply_on_a_log_that_is_held_up(member, reported)
    held: list[int] = []
    holder = threading.Thread(target=lambda: held.append(member.machine.hold()))
    holder.start()
    wait_until(lambda: member.machine._held)
    holder.join(0.05)
    assert holder.is_alive()
    reported.gate.set()
    log.join(WAIT_SECONDS)
    holder.join(WAIT_SECONDS)
    assert held == [member.handed]
    member.apply(put(3))
    assert member.store.applied_index == member.handed - 1
    member.machine.release()
    member.wait_applied()
    assert reported.threads == [log, member.machine._worker]


def test_stop_waits_for_batch_on_log_thread(member: Member, reported: Reported):
    log = apply_on_a_log_that_is_held_up(member, reported)
    stopping = threading.Thread(target=member.machine.stop)
    stopping.start()
    wait_until(lambda: member.machine._stopping)
    member.machine._worker.join(0.05)
    assert member.machine._worker.is_alive()
    reported.gate.set()
    log.join(WAIT_SECONDS)
    stopping.join(WAIT_SECONDS)
    assert not member.machine._worker.is_alive()


def test_upkeep_runs_after_batch_on_log_thread(
    member: Member, reported: Reported, monkeypatch: pytest.MonkeyPatch
):
    upkeep = threading.Event()

    def run_upkeep() -> bool:
        upkeep.set()
        return False

    log = apply_on_a_log_that_is_held_up(member, reported)
    monkeypatch.setattr(member.store, "run_upkeep", run_upkeep)
    member.machine.wake()
    assert not upkeep.wait(0.05)
    reported.gate.set()
    assert upkeep.wait(WAIT_SECONDS)
    log.join(WAIT_SECONDS)


def test_failure_on_log_thread_ends_applying(member: Member, reported: Reported):
    def fail(_: int) -> None:
        raise OSError("no more")

    set_hooks(member.machine, on_applied=fail)
    member.apply(put(2))
    assert [str(failure) for failure in member.failures] == ["no more"]
    wait_until(lambda: not member.machine._worker.is_alive())
    applied = member.store.applied_index
    member.apply(put(3))
    assert member.store.applied_index == applied


def test_entries_after_failed_entry_are_not_applied(
    member: Member, monkeypatch: pytest.MonkeyPatch
):
    delete = rpc_pb2.DeleteRangeRequest(key=b"a", range_end=b"z")

    def fail(**_: object) -> None:
        monkeypatch.undo()
        member.apply(Command(id=3, delete_range=delete))  # not for the log's own thread
        raise StorageError("disk I/O error")

    monkeypatch.setattr(member.store, "write", fail)
    member.apply(put(2))
    assert [str(failure) for failure in member.failures] == ["disk I/O error"]
    member.machine._worker.join(WAIT_SECONDS)
    assert member.store.applied_index == 1


def test_gap_in_entries_ends_applying(member: Member):
    member.handed += 1
    member.apply(put(3))
    assert [str(failure) for failure in member.failures] == [
        wording("apply.entry_out_of_order", index=3, applied=1)
    ]
    assert member.store.applied_index == 1


def test_event_loop_may_not_apply_the_batch_that_restarts_the_wal(member: Member):
    """The first commit after a checkpoint syncs the WAL's header."""
    checkpointer = member.store.backend.checkpointer
    checkpointer.stop()
    checkpointer.run_once()
    assert not member.machine.is_quick()
    member.apply(put(2))
    assert member.machine.is_quick()


def test_large_transaction_of_single_keys_may_share_a_commit(
    member: Member, monkeypatch: pytest.MonkeyPatch
) -> None:
    write, batches = member.store.write, []

    def noted(*, stays_open: bool, **options: object) -> object:
        batches.append((threading.current_thread().name, stays_open))
        return write(stays_open=stays_open, **options)

    monkeypatch.setattr(member.store, "write", noted)
    for keys in (128, 129):
        puts = [{"request_put": {"key": b"%d" % number}} for number in range(keys)]
        member.apply(Command(txn=rpc_pb2.TxnRequest(success=puts)))
        member.wait_applied()
    assert batches == [("apply", True), ("apply", False)]
