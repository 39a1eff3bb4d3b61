"""While the log moves nothing else changes the store, and the steps keep their order."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from kvshim.base.errors import ClusterHasNoLeader, LogMoveRefused
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command, LogMoveRequest, LogMoveResponse
from kvshim.store.apply.outcome import BatchOutcome
from tests.store.apply.support import Member

CLOSE, DECIDE = LogMoveRequest.CLOSE, LogMoveRequest.DECIDE
REOPEN, GIVE_UP = LogMoveRequest.REOPEN, LogMoveRequest.GIVE_UP


@pytest.fixture
def member(tmp_path: Path) -> Iterator[Member]:
    one = Member(tmp_path)
    yield one
    one.close()


def answer(member: Member, command: Command) -> object:
    """The answer that the proposer of this command gets."""
    command.id = 1 + sum(isinstance(o, BatchOutcome) for o in member.outcomes)
    member.apply(command)
    member.wait_applied()
    answers = [a for o in member.outcomes if isinstance(o, BatchOutcome) for a in o.answers]
    return dict(answers)[command.id]


def step(member: Member, kind: LogMoveRequest.Step, token: str = "one") -> object:
    request = LogMoveRequest(step=kind, token=token, address="postgresql://db/kvshim")
    return answer(member, Command(log_move=request))


def put(member: Member) -> object:
    return answer(member, Command(put=pb.PutRequest(key=b"k", value=b"v")))


@pytest.mark.parametrize("end", [REOPEN, GIVE_UP])
def test_log_move_blocks_writes_until_it_is_cancelled(
    member: Member, end: LogMoveRequest.Step
) -> None:
    assert isinstance(step(member, CLOSE), LogMoveResponse)
    before = member.store.revision
    assert isinstance(put(member), ClusterHasNoLeader)
    assert member.store.revision == before
    assert isinstance(step(member, end), LogMoveResponse)
    assert not isinstance(put(member), Exception)
    assert member.store.revision == before + 1


def test_second_log_move_is_refused_during_the_first(member: Member) -> None:
    step(member, CLOSE)
    assert isinstance(step(member, CLOSE, "two"), LogMoveRefused)
    assert isinstance(step(member, DECIDE, "two"), LogMoveRefused)
    assert isinstance(step(member, REOPEN, "two"), LogMoveRefused)


def test_late_log_move_decision_is_refused_after_reopening(member: Member) -> None:
    step(member, CLOSE)
    step(member, REOPEN)
    assert isinstance(step(member, DECIDE), LogMoveRefused)
    assert not isinstance(put(member), Exception)


def test_decided_log_move_is_reopened_by_database_only(member: Member) -> None:
    step(member, CLOSE)
    step(member, DECIDE)
    assert isinstance(step(member, REOPEN), LogMoveRefused)
    assert isinstance(put(member), ClusterHasNoLeader)
    assert isinstance(step(member, GIVE_UP), LogMoveResponse)
    assert not isinstance(put(member), Exception)
