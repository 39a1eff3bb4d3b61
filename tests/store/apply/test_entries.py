"""All members refuse an entry that none can decode. A failure in one member stops only that one."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.base.errors import CommandUnreadable, StorageError
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import commands
from kvshim.store.apply.entries import UnreadableCommand, read_command
from kvshim.store.apply.outcome import BatchOutcome
from kvshim.store.apply.states import ApplyState
from kvshim.store.mvcc.txn import WriteTxn
from raft.interface import Entry, Index
from tests.store.apply.support import TERM, Member, put, set_hooks
from tests.support.messages import says, wording
from tests.support.waiting import wait_until

ID = 4711 << 40
"""The id of the unreadable command."""


def nested(depth: int, command_id: int = ID) -> bytes:
    """A Txn with `depth` levels, whose innermost one puts a key."""
    txn = rpc_pb2.TxnRequest(
        success=[rpc_pb2.RequestOp(request_put=rpc_pb2.PutRequest(key=b"deep"))]
    )
    for _ in range(depth - 1):
        txn = rpc_pb2.TxnRequest(success=[rpc_pb2.RequestOp(request_txn=txn)])
    return Command(id=command_id, txn=txn).SerializeToString()


READABLE, TOO_DEEP = nested(49, command_id=1), nested(50)
NOTHING = b"\x08"


@pytest.fixture
def members(tmp_path: Path) -> Iterator[list[Member]]:
    members = [Member(tmp_path / name) for name in ("one", "two")]
    yield members
    for member in members:
        member.close()


def hand(member: Member, *datas: bytes) -> None:
    """Hand over entries with these bytes, together."""
    first = member.handed + 1
    member.handed += len(datas)
    member.machine.apply([Entry(Index(first + n), TERM, data) for n, data in enumerate(datas)])


def answers(member: Member) -> list[tuple[int, object]]:
    """The answers to everything handed over, in order."""

    def reported() -> list[tuple[int, object]]:
        batches = [outcome for outcome in member.outcomes if isinstance(outcome, BatchOutcome)]
        return [answer for outcome in batches for answer in outcome.answers]

    wait_until(lambda: len(reported()) == member.handed - 1 or bool(member.failures))
    assert member.failures == []
    return reported()


def test_command_nesting_limit_is_the_same_everywhere():
    """A protobuf that decodes deeper nesting would apply what others refuse."""
    assert isinstance(read_command(READABLE), commands.Command)
    unreadable = read_command(TOO_DEEP)
    assert isinstance(unreadable, UnreadableCommand)
    assert unreadable.id == ID


def test_unreadable_entry_without_readable_id():
    unreadable = read_command(NOTHING)
    assert isinstance(unreadable, UnreadableCommand)
    assert unreadable.id == 0


@pytest.mark.parametrize(("data", "number"), [(TOO_DEEP, ID), (NOTHING, 0)])
def test_all_members_refuse_unreadable_entry_and_continue(
    members: list[Member], data: bytes, number: int
):
    puts = [put(number).SerializeToString() for number in range(4, 130)]
    entries = [READABLE, data, *puts]
    together, one_by_one = members
    hand(together, *entries)
    for entry in entries:  # the log's thread applies those that it may
        wait_until(lambda: one_by_one.machine._state is ApplyState.IDLE)
        hand(one_by_one, entry)
    for member in members:
        reported_id, refusal = answers(member)[1]
        assert reported_id == number
        assert isinstance(refusal, CommandUnreadable)
        assert member.store.revision == len(entries)  # starts at 1, and each further entry adds one
    segments = together.machine.rolling.segments()
    assert segments
    assert segments == one_by_one.machine.rolling.segments()


def test_unreadable_entry_is_refused_again_after_restart(tmp_path: Path):
    seen: list[int] = []
    for _ in range(2):
        member = Member(tmp_path / "again")
        set_hooks(member.machine, on_unreadable=seen.append)
        hand(member, TOO_DEEP, put(2).SerializeToString())
        member.wait_applied()
        member.close()
    assert seen == [2, 4]


@pytest.mark.parametrize("failure", [MemoryError(), StorageError("the disk is gone"), ValueError()])
def test_failure_while_applying_stops_the_member(
    members: list[Member], failure: Exception, monkeypatch: pytest.MonkeyPatch
):
    def fail(*_: object) -> None:
        raise failure

    member = members[0]
    monkeypatch.setattr(WriteTxn, "put", fail)
    hand(member, put(2).SerializeToString())
    wait_until(lambda: member.failures)
    assert member.failures == [failure]
    assert member.store.applied_index == 1


def test_unknown_command_kind_stops_the_member(members: list[Member]):
    member = members[0]
    unknown_field = b"\x9a\x3f\x00"
    hand(member, Command(id=1).SerializeToString() + unknown_field)
    wait_until(lambda: member.failures)
    assert says(str(member.failures[0]), wording("apply.unknown_command"))
    assert member.store.applied_index == 1
