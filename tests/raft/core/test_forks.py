"""A member whose leader lacks committed entries keeps its own, also after a restart."""

import pytest

from raft.core import rollback
from raft.core.log import Log
from raft.core.messages import (
    AppendRequest,
    InstallSnapshot,
    PreVoteRequest,
    PreVoteResponse,
    ReadIndexResponse,
    TimeoutNow,
    VoteRequest,
)
from raft.core.types import UNKNOWN_TERM
from raft.history import EntryMark
from raft.interface import Entry, Index, NoLeader, SnapshotMeta, Term
from raft.transport.codec import decode, encode
from raft.transport.frames import FrameKind
from tests.raft.core.cluster import Cluster
from tests.raft.core.memory_log import MemoryLog

pytestmark = pytest.mark.tiny_limits

RESTART_VOTER = ("crash 1", "restart 1", "campaign 1", "stabilize")


def voter_on_stopped_image() -> Cluster:
    """It leads term 3 for the second time. Its standby is down, and has the writes b and c."""
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "propose 1 a")
    cluster.play("stabilize", "copy 1", *RESTART_VOTER, "propose 1 b c", "stabilize")
    return cluster.play("crash 2", "crash 1", "restore 1", *RESTART_VOTER[1:])


def majority_on_images() -> Cluster:
    """Member 1 alone has the write b, and has met the leader 2."""
    cluster = Cluster().play("add 1 2 3", "campaign 1", "stabilize", "propose 1 a", "stabilize")
    cluster.play("copy 2", "copy 3", "propose 1 b", "stabilize")
    for member in (2, 3):
        cluster.play(f"crash {member}", f"restore {member}", f"restart {member}")
    return cluster.play("campaign 2", "stabilize")


@pytest.mark.parametrize("writes", ["", "x", "x y z", "x" * 2_000 + " y z"], ids=len)
def test_standby_records_a_fork_in_a_reused_term(writes: str) -> None:
    cluster = voter_on_stopped_image()
    before = cluster.run("log 2")
    cluster.play(*(f"propose 1 {each}" for each in writes.split()), "stabilize")
    cluster.play("restart 2").run_for(3)
    assert cluster.members[2].fork.leader == 1
    assert cluster.run("log 2") == before
    assert cluster.leaders() == [1]


@pytest.mark.parametrize("meanwhile", [("crash 2", "restart 2"), ()], ids=["restart", "none"])
def test_lost_request_does_not_hide_uncommitted_entries_of_a_reused_term(meanwhile) -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "copy 1")
    cluster.play(*RESTART_VOTER, "propose 1 b c", "ready 1", "deliver", "ready 2", "drop")
    cluster.play(*meanwhile, "crash 1", "restore 1", *RESTART_VOTER[1:])
    before = cluster.run("log 2")
    cluster.play("propose 1 x y", "ready 1", "drop", "propose 1 z", "stabilize")
    assert cluster.members[2].fork.leader == 1
    assert cluster.run("log 2") == before


def test_equal_empty_entry_does_not_hide_an_uncommitted_one_of_another_term() -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "copy 1")
    unanswered = ("ready 1", "deliver", "ready 2", "drop")
    cluster.play("propose 1 b", *unanswered, *RESTART_VOTER[:3], "ready 1")
    cluster.play(*RESTART_VOTER[:3], "ready 1", *unanswered, "crash 2", "crash 1", "restore 1")
    cluster.play(*RESTART_VOTER[1:], *RESTART_VOTER, *RESTART_VOTER, "restart 2").run_for(5)
    assert cluster.members[2].fork is not None


def test_equal_empty_entry_does_not_hide_a_fork() -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "copy 1")
    cluster.play(*RESTART_VOTER, "propose 1 a", "stabilize", *RESTART_VOTER, "crash 2")
    cluster.play("crash 1", "restore 1", *RESTART_VOTER[1:], "propose 1 x", "stabilize")
    cluster.play(*RESTART_VOTER, "restart 2", *RESTART_VOTER)
    assert cluster.members[2].fork is not None


def test_standby_serves_no_read_before_the_logs_are_compared() -> None:
    cluster = voter_on_stopped_image().play("restart 2", "tick 1", "ready 1", "deliver")
    assert cluster.run("read 2 7") == ["ok"]
    assert "  reads lost: 7" in cluster.run("stabilize")


def test_restarted_member_takes_no_part_in_the_other_history() -> None:
    cluster = majority_on_images().play("propose 2 x y z", "stabilize", "compact 2 7")
    member = cluster.members[1]
    before = cluster.run("log 1"), member.hard_state
    cluster.play("crash 1", "restart 1").run_for(50)
    for message in (
        InstallSnapshot(2, 1, 9, SnapshotMeta(99, 9, member.membership)),
        VoteRequest(3, 1, 10, 99, 9),
        TimeoutNow(2, 1, member.hard_state.term),
    ):
        member.node.step(message)
    with pytest.raises(NoLeader):
        member.node.read_index(1)
    cluster.play("crash 2").run_for(100)
    assert (cluster.run("log 1"), member.hard_state) == before
    assert not cluster.leaders()


def test_record_ends_when_the_right_disk_is_back() -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "copy 1")
    cluster.play("propose 1 a", "stabilize", "crash 1")
    old = cluster.copies[1]
    right = cluster.play("copy 1").copies[1]
    for cluster.copies[1] in (old, right):
        cluster.play("restore 1", "restart 1").run_for(100)
        assert (cluster.members[2].fork is None) == (cluster.copies[1] is right)
        cluster.play("propose 1 x", "stabilize", "crash 1")
    assert cluster.members[2].log.kept == cluster.members[1].log.kept


def test_majority_outlives_an_image_from_when_its_member_was_the_only_voter() -> None:
    cluster = Cluster().play("add 1 2 3 learners=2,3", "campaign 1", "stabilize", "copy 1")
    for step in ("change 1 promote 2", "change 1 promote 3", "propose 1 a"):
        cluster.play(step, "stabilize")
    cluster.play("crash 1", "restore 1", *RESTART_VOTER[1:])
    assert [bool(each.fork) for each in cluster.members.values()] == [False, True, True]
    cluster.run_for(100)
    assert [bool(each.fork) for each in cluster.members.values()] == [True, False, False]
    assert cluster.leaders() in ([2], [3])


def test_sole_voter_continues_after_a_restart_once_the_other_leader_is_stopped() -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", "copy 1")
    for step in ("change 1 promote 2", "transfer 1 2", "change 2 demote 1", "propose 2 a"):
        cluster.play(step, "stabilize")
    cluster.play("crash 1", "restore 1", *RESTART_VOTER[1:], "crash 2", "restart 2").run_for(100)
    assert cluster.leaders() == [1]
    assert cluster.members[2].node.log_status(0).has_rival

    cluster.play("crash 1", "crash 2", "restart 2").run_for(100)
    assert cluster.leaders() == [2]
    assert cluster.members[2].fork is None


def test_image_that_has_written_alone_takes_no_snapshot_after_finding_its_rollback() -> None:
    cluster = Cluster().play(
        "options repairs_rollback=yes cache_bytes_max=0", "add 1 2 3 learners=2,3"
    )
    cluster.play("campaign 1", "stabilize", "copy 1")
    for step in ("change 1 promote 2", "change 1 promote 3", "transfer 1 2", "transfer 2 3"):
        cluster.play(step, "stabilize")
    cluster.play("compact 2 6", "compact 3 6", "crash 1", "restore 1", "restart 1", "campaign 1")
    cluster.play("stabilize 1", "propose 1 x", "stabilize 1", "drop")
    before = cluster.run("log 1")
    cluster.play("tick 3", "stabilize").run_for(200)
    assert cluster.run("log 1") == before
    assert [bool(each.fork) for each in cluster.members.values()] == [True, False, False]


def test_repeated_probes_and_answers_are_no_proof() -> None:
    cluster, sent = Cluster().play("add 1 2 3", "campaign 1"), []
    for _ in range(4):
        cluster.run_for(1, sent.append)
        cluster.play("propose 1 a", "stabilize").wire.extend(sent)
    assert any(isinstance(each, PreVoteResponse) and each.leads for each in sent)
    assert not any(each.fork for each in cluster.members.values())


def test_evidence_survives_the_wire() -> None:
    marks = (EntryMark(4, 3, 0xFFFFFFFF), EntryMark(3, 2))
    for kind, message in {
        FrameKind.APPEND_REQUEST: AppendRequest(1, 2, 3, 4, 3, (), 4, 5, marks),
        FrameKind.READ_INDEX_RESPONSE: ReadIndexResponse(1, 2, 3, 4, 5, 6, unmatched=True),
        FrameKind.PRE_VOTE_REQUEST: PreVoteRequest(1, 2, 0, 4, 0, 7, conceded=True),
        FrameKind.PRE_VOTE_RESPONSE: PreVoteResponse(
            1, 2, 3, granted=False, nonce=7, marks=marks, last_index=9, leads=True
        ),
    }.items():
        assert decode(1, 2, kind, encode(message)[1]) == message


@pytest.mark.parametrize(
    "steps",
    [
        ("crash 1", "restart 1"),
        ("change 1 promote 2",),
        ("change 1 promote 2", "stabilize"),
    ],
    ids=["has not led", "replays a promotion", "one of two voters"],
)
def test_only_a_member_that_has_served_alone_concedes(steps: tuple[str, ...]) -> None:
    cluster = Cluster().play("add 1 2 learners=2", "campaign 1", "stabilize", *steps)
    cluster.members[1].node.concede(2, "a reason")
    assert cluster.members[1].node.log_status(0).fork is None


def test_member_confirms_its_concession_while_it_asks_for_terms() -> None:
    cluster = voter_on_stopped_image().play("restart 2")
    cluster.run_for(3)
    image, other = (each.node for each in cluster.members.values())
    assert other.log_status(0).has_rival
    image.concede(2, "a reason")
    image._replica.refill_term = UNKNOWN_TERM
    rollback.begin_survey(image._replica)
    cluster.run_for(3)
    assert not other.log_status(0).has_rival


def test_log_finds_a_difference_in_any_entry() -> None:
    entries = [Entry(Index(index), Term(1), b"same") for index in range(1, 6)]
    log = Log(MemoryLog(), commit=Index(0), applied=Index(0), cache_bytes_max=1 << 20)
    log.append(entries)
    assert log.first_difference(entries) is None
    for at in range(len(entries)):
        other = Entry(entries[at].index, Term(1), b"other")
        assert log.first_difference([*entries[:at], other, *entries[at + 1 :]]) is other
