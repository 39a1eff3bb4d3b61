"""The core is ticked only when a tick does something, and a paused member starts no election."""

from random import Random

import pytest

from raft.core import (
    ChangeKind,
    ConfChange,
    CoreOptions,
    HardState,
    MemberId,
    Membership,
    Node,
    Role,
    StartState,
)
from raft.core.messages import (
    AppendResponse,
    Heartbeat,
    HeartbeatResponse,
    Message,
    PreVoteRequest,
    PreVoteResponse,
    VoteRequest,
    VoteResponse,
)
from raft.interface import Index, Term
from raft.tick_scheduler import TICKS_MISSED_MAX, TickScheduler
from tests.raft.core.memory_log import MemoryLog
from tests.support.seeds import seeds

TICK = 0.05
ME, LEADER, OTHER = MemberId(1), MemberId(2), MemberId(3)
ELECTION_TICKS = 10


class Following:
    """A follower in a cluster of three, with a clock of the test."""

    def __init__(self, seed: int) -> None:
        options = CoreOptions(ME, election_ticks=ELECTION_TICKS, heartbeat_ticks=2)
        membership = Membership(frozenset({ME, LEADER, OTHER}))
        start = StartState(HardState(Term(1), MemberId(0), Index(0)), membership, Index(0))
        self.now = 100.0
        self.core = Node(options, MemoryLog(), start, Random(seed))
        self.ticks = TickScheduler(self.core, TICK, self.now)
        self.hear()

    def hear(self) -> None:
        """Process a heartbeat, as `RaftEngine` processes messages."""
        self.ticks.count_elapsed(self.now)
        self.core.step(Heartbeat(LEADER, ME, Term(1), Index(0), 0))
        self.ticks.reschedule()

    def advance(self, now: float) -> None:
        self.now = now
        self.ticks.advance(now)

    def sleep(self) -> None:
        """Move the clock to the next due tick, and a little further, as timers are late."""
        self.advance(self.ticks.due_at + TICK / 50)

    @property
    def follows(self) -> bool:
        return self.core.status().role is Role.FOLLOWER


@pytest.mark.parametrize("seed", seeds(20))
def test_election_starts_after_one_to_two_timeouts_with_few_wakeups(seed: int):
    member = Following(seed)
    heard, steps = member.now, 0
    while member.follows:
        member.sleep()
        steps += 1
    silence = (member.now - heard) / TICK
    assert ELECTION_TICKS <= silence <= 2 * ELECTION_TICKS
    assert steps == 2, "once before the election, to listen, and once for it"


@pytest.mark.parametrize("seed", seeds(20))
def test_follower_with_heartbeats_starts_no_election(seed: int):
    member = Following(seed)
    for _ in range(200):
        member.now += 2.1 * TICK
        member.hear()
        if member.now >= member.ticks.due_at:
            member.sleep()
        assert member.follows


@pytest.mark.parametrize("seed", seeds(20))
def test_message_is_processed_before_a_due_election(seed: int):
    member = Following(seed)
    member.sleep()
    assert member.core.ticks_until_due() == 1
    member.now += 1.5 * TICK
    member.hear()
    asked = [m for m in member.core.ready().messages if isinstance(m, PreVoteRequest)]
    assert not asked


@pytest.mark.parametrize("seed", seeds(20))
def test_paused_member_listens_before_an_election(seed: int):
    # given a member that was paused for long, at any time before an election
    member = Following(seed)
    member.advance(member.now + 60)
    # then it has counted only few of the missed ticks, and continues to listen
    assert member.follows
    assert member.core.ticks_until_due() >= ELECTION_TICKS - TICKS_MISSED_MAX
    member.now += TICK
    member.hear()
    assert member.follows


def test_leader_ticks_at_each_heartbeat_idle_or_busy():
    member = Following(1)
    while member.core.status().role is not Role.LEADER:
        member.sleep()
        _win(member)
    began, beats = member.now, 0
    for _ in range(100):
        member.sleep()
        beats += _heartbeats(member)
    assert beats == pytest.approx((member.now - began) / (2 * TICK), abs=1)

    # when messages arrive all the time, which count ticks but run none that is due
    began, beats = member.now, 0
    for _ in range(1_000):
        member.now += 0.3 * TICK
        member.ticks.count_elapsed(member.now)
        member.ticks.reschedule()
        if member.now >= member.ticks.due_at:
            member.advance(member.now)
        beats += _heartbeats(member)
    assert beats == pytest.approx((member.now - began) / (2 * TICK), rel=0.1)


def test_single_leader_has_no_due_tick_until_it_has_a_follower():
    # given a cluster of one, whose member leads
    log, now = MemoryLog(), 100.0
    start = StartState(
        HardState(Term(1), MemberId(0), Index(0)), Membership(frozenset({ME})), Index(0)
    )
    options = CoreOptions(ME, election_ticks=ELECTION_TICKS, heartbeat_ticks=2)
    core = Node(options, log, start, Random(1))
    ticks = TickScheduler(core, TICK, now)
    while core.status().role is not Role.LEADER or core.has_ready():
        now = ticks.due_at + TICK / 50
        ticks.advance(now)
        _work(core, log)
    # then no tick is due
    ticks.reschedule()
    assert ticks.due_at > now + 4 * ELECTION_TICKS * TICK
    # until it has a follower, however long that takes
    now += 3 * ELECTION_TICKS * TICK
    ticks.count_elapsed(now)
    core.propose_change(ConfChange(ChangeKind.ADD_LEARNER, OTHER))
    _work(core, log)
    ticks.reschedule()
    assert ticks.due_at <= now + 2 * TICK
    sent = 0
    for _ in range(100):
        now = max(now, ticks.due_at + TICK / 50)
        ticks.advance(now)
        sent += sum(isinstance(message, Heartbeat) for message in _work(core, log))
    assert sent >= 99


def _work(core: Node, log: MemoryLog) -> list[Message]:
    """Process all Readies, with an immediate disk and state machine; returns the messages."""
    sent: list[Message] = []
    while core.has_ready():
        ready = core.ready()
        if ready.entries:
            log.write(ready.entries)
        sent += ready.messages
        core.persisted(ready.number)
        if ready.committed:
            core.applied(ready.committed[-1].index)
    return sent


def _heartbeats(member: Following) -> int:
    """Return the number of heartbeat rounds sent. The others answer, so that it stays leader."""
    sent = 0
    while member.core.has_ready():
        ready = member.core.ready()
        sent += sum(isinstance(message, Heartbeat) for message in ready.messages)
        member.core.persisted(ready.number)
    for sender in (LEADER, OTHER) if sent else ():
        term = member.core.status().term
        member.core.step(HeartbeatResponse(sender, ME, term, 0))
        member.core.step(AppendResponse(sender, ME, term, member.core.status().last_index))
    return sent // 2


def _win(member: Following) -> None:
    """Grant all votes that the member asks for."""
    core = member.core
    while core.has_ready():
        ready = core.ready()
        core.persisted(ready.number)
        for message in (*ready.messages, *ready.after_persist):
            if isinstance(message, PreVoteRequest):
                core.step(PreVoteResponse(message.to, ME, message.term, granted=True))
            elif isinstance(message, VoteRequest):
                core.step(VoteResponse(message.to, ME, message.term, granted=True))
    member.ticks.reschedule()


def test_leader_counts_late_heartbeats():
    member = Following(1)
    member.ticks = TickScheduler(member.core, TICK, member.now, 2 * TICK)
    while member.core.status().role is not Role.LEADER:
        member.sleep()
        _win(member)
    for _ in range(10):
        member.sleep()
        _heartbeats(member)
    assert member.ticks.late_total == 0
    member.advance(member.ticks.due_at + 3 * TICK)
    assert member.ticks.late_total == 1
