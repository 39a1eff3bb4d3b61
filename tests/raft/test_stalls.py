"""How long the event loop speaks for a raft thread that waits for its disk."""

from random import Random

from raft.core import CoreOptions, MemberId, Membership, Node, StartState
from raft.core.messages import Heartbeat, HeartbeatResponse
from raft.interface import Index, Term
from raft.options import NodeOptions
from raft.stalls import Stalls
from tests.raft.core.memory_log import MemoryLog

ME, LEADER = MemberId(1), MemberId(2)
HEARTBEAT = [Heartbeat(LEADER, ME, Term(3), Index(9), round=7)]


def follower() -> Stalls:
    start = StartState(membership=Membership.of([1, 2, 3]))
    core = Node(CoreOptions(ME), MemoryLog(), start, Random(0))
    return Stalls(core, NodeOptions(election_stretch_max=20))


def test_stalled_follower_answers_without_confirming_a_read():
    stalls = follower()
    stalls.begin(10.0)
    assert stalls.answers(HEARTBEAT, 10.01) == []
    assert stalls.answers(HEARTBEAT, 10.5) == [HeartbeatResponse(ME, LEADER, Term(3), 0, True)]
    assert stalls.heartbeats(10.5) == []
    assert stalls.answers(HEARTBEAT, 11.1) == []


def test_several_slow_writes_in_a_row_are_not_a_hang():
    stalls = follower()
    stalls.begin(0.0)
    for count in range(1, 30):
        assert stalls.answers(HEARTBEAT, 0.7 * count - 0.1)
        stalls.wrote(0.7 * count, 0.7)
    assert not stalls.is_new_hang(21.0)
    assert stalls.answers(HEARTBEAT, 24.0) == []
    assert [stalls.is_new_hang(26.0), stalls.is_new_hang(27.0)] == [True, False]
