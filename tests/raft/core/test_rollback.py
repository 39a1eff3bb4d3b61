"""A member that starts on an old copy of its disk."""

from dataclasses import replace

import pytest

from raft.core import InvariantBroken, SnapshotMeta
from raft.core.messages import Heartbeat, InstallSnapshot, PreVoteRequest, PreVoteResponse
from raft.core.types import UNKNOWN_TERM
from raft.transport.codec import decode, encode
from raft.transport.frames import FrameKind
from tests.raft.core.cluster import Cluster
from tests.support.messages import pattern, wording

ROLL_BACK = ("stabilize", "crash 3", "restore 3", "restart 3")


def rolled_back(members: str, *meanwhile: str, repairs: str = "yes") -> Cluster:
    cluster = Cluster().play(f"options repairs_rollback={repairs}", f"add {members}")
    return cluster.play("campaign 1", "stabilize", "copy 3", *meanwhile, "propose 1 x", *ROLL_BACK)


def is_refilled(cluster: Cluster) -> bool:
    member = cluster.members[3]
    is_complete = member.log.kept == cluster.members[1].log.kept
    return is_complete and 0 < member.refill_term <= member.log.kept[-1].term


@pytest.mark.parametrize("members", ["1 2 3", "1 2 3 4 5", "1 3 learners=3"])
def test_member_is_refilled(members: str) -> None:
    cluster = rolled_back(members)
    cluster.run_for(100)
    assert is_refilled(cluster)


def test_caller_that_saves_no_refill_term_must_stop() -> None:
    with pytest.raises(InvariantBroken, match=pattern(wording("raft_log.committed_entries_lost"))):
        rolled_back("1 2 3", repairs="no").run_for(1)


def test_nothing_is_sent_before_the_rollback_is_recorded() -> None:
    node = rolled_back("1 2 3").members[3].node
    node.step(PreVoteRequest(2, 3, 3, 2, 2))
    node.step(Heartbeat(1, 3, 2, 3, 0))
    node.tick()
    ready = node.ready()
    assert (ready.refill_term, ready.must_sync, ready.messages) == (UNKNOWN_TERM, True, ())


def test_member_without_a_majority_does_not_vote_after_a_restart() -> None:
    cluster = rolled_back("1 2 3", "crash 2")
    cluster.run_for(5)
    cluster.play("crash 1", "crash 3", "restart 2", "restart 3").run_for(100)
    assert not cluster.leaders()
    cluster.play("restart 1").run_for(100)
    assert is_refilled(cluster)


def test_one_of_two_voters_is_never_refilled() -> None:
    cluster = rolled_back("1 2 3 learners=2")
    cluster.run_for(100)
    assert cluster.members[3].refill_term == UNKNOWN_TERM


def test_majority_is_that_of_the_newest_voters() -> None:
    swap = ("change 1 promote 4", "stabilize", "change 1 demote 2", "stabilize")
    cluster = rolled_back("1 2 3 4 learners=4", *swap)
    cluster.play("crash 4").run_for(100)
    assert cluster.members[3].refill_term == UNKNOWN_TERM
    cluster.play("crash 2", "restart 4").run_for(100)
    assert is_refilled(cluster)


def test_answers_to_an_earlier_run_do_not_count() -> None:
    cluster, delayed = rolled_back("1 2 3"), []
    cluster.run_for(5, lambda m: isinstance(m, PreVoteResponse) and not delayed.append(m))
    assert {answer.sender for answer in delayed} == {1, 2}
    cluster.play("crash 3", "restart 3")
    cluster.wire += [*delayed, *(replace(answer, nonce=0) for answer in delayed)]
    assert cluster.play("stabilize").members[3].refill_term == UNKNOWN_TERM


def test_member_that_installs_a_snapshot_does_not_answer() -> None:
    member = Cluster().play("add 1 2 3").members[2]
    member.node.step(InstallSnapshot(1, 2, 2, SnapshotMeta(9, 2, member.membership)))
    member.node.step(PreVoteRequest(3, 2, 0, 0, 0, nonce=1))
    assert not member.node.ready().messages


def test_entries_that_were_replaced_after_the_copy_are_not_applied() -> None:
    cluster = Cluster().play("options repairs_rollback=yes", "add 1 2 3", "campaign 3", "stabilize")
    cluster.play("propose 3 a b c", "ready 3", "drop", "copy 3", "crash 3").run_for(50)
    cluster.play("restart 3").run_for(5)
    cluster.play(*ROLL_BACK).run_for(5)
    assert cluster.members[3].applied == 2
    cluster.play(f"unreachable {cluster.leaders()[0]} 3").run_for(100)
    assert is_refilled(cluster)


def test_status_shows_the_refusal_of_a_leader_until_it_ends() -> None:
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize", "propose 1 w", "stabilize")
    cluster.play("copy 2", "copy 3")
    cluster.play("propose 1 x", *ROLL_BACK, "crash 2", "restore 2", "restart 2")
    cluster.play("campaign 2", "stabilize")
    node = cluster.members[1].node
    assert node.log_status(0).refusal
    cluster.play("crash 2", *ROLL_BACK).run_for(100)
    assert not node.log_status(0).refusal


def test_answer_keeps_its_nonce_on_the_wire() -> None:
    kind = FrameKind.PRE_VOTE_RESPONSE
    for nonce in (0, 1 << 63):
        answer = PreVoteResponse(1, 3, 7, granted=False, nonce=nonce, voters=(1, 3), commit=9)
        assert decode(1, 3, kind, encode(answer)[1]) == answer
