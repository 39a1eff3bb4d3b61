"""A change of members is durable as committed before it takes effect."""

from pathlib import Path
from unittest.mock import Mock

from raft.core import CoreOptions
from raft.core.messages import AppendResponse, PreVoteResponse, VoteResponse
from raft.interface import ConfChange, Index, MemberId, Term
from raft.member import Member
from raft.storage.log_storage import LogStorage
from raft.types import ChangeKind
from tests.raft.members import Machine


def test_commit_of_a_removal_is_durable_before_it_takes_effect(tmp_path: Path) -> None:
    path, me, other = tmp_path / "raft.db", MemberId(1), MemberId(2)
    storage = LogStorage.open(path)
    storage.bootstrap(1, 1, compacted_index=Index(1), compacted_term=Term(1), term=Term(1))
    machine = Machine(applied=1, voters=(1, 2))
    member = Member(storage, machine, Mock(), CoreOptions(me))
    member.core.campaign()
    member.work()
    for message in (
        PreVoteResponse(other, me, Term(2), granted=True),
        VoteResponse(other, me, Term(2), granted=True),
        AppendResponse(other, me, Term(2), Index(2)),
    ):
        member.core.step(message)
        member.work()
    member.core.applied(machine.applied)
    member.propose_change(ConfChange(ChangeKind.REMOVE, other))
    member.work()
    member.core.step(AppendResponse(other, me, Term(2), Index(3)))
    member.work()
    assert machine.applied == 3
    storage.abandon()
    assert LogStorage.open(path).hard_state.commit == 3
