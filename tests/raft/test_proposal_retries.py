"""What the log keeps of commands that no leader has accepted, or may still refuse."""

from types import SimpleNamespace
from typing import cast

from raft.interface import MemberId, Term, TooManyProposals
from raft.member import Member
from raft.proposal_retries import FORWARDS_BYTES_MAX, OFFERED_BYTES_MAX, ProposalRetries

MIB = b"x" * (1 << 20)


class Follower:
    """Counts the bytes that it is given; `refuses` is a leader that takes nothing."""

    def __init__(self) -> None:
        self.core = SimpleNamespace(following=(MemberId(1), Term(1)))
        self.lost = None
        self.refuses = False
        self.offered = self.sequence = 0

    def propose(self, commands: list[bytes]) -> int:
        self.offered += sum(map(len, commands))
        if self.refuses:
            raise TooManyProposals
        self.sequence += 1
        return self.sequence


def test_forwards_are_remembered_within_a_limit_of_bytes() -> None:
    member = Follower()
    retries = ProposalRetries(cast("Member", member))
    for _ in range(100):
        retries.propose([MIB], 5.0)
    kept = [retries.refused(sequence) or retries.waiting_bytes for sequence in range(1, 101)]
    assert kept[0] == 0
    assert kept[-1] == retries.waiting_bytes == FORWARDS_BYTES_MAX


def test_overloaded_leader_is_offered_little_at_a_time() -> None:
    member = Follower()
    member.refuses = True
    retries = ProposalRetries(cast("Member", member))
    for _ in range(50):
        retries.propose([MIB], 5.0)
    retries.offer(0.0)  # the first leader that is seen
    assert retries.waiting_bytes == 50 * len(MIB)
    member.offered = 0
    retries.tick(1.0)
    retries.offer(1.0)
    assert member.offered == OFFERED_BYTES_MAX
    member.refuses, member.offered = False, 0
    member.core.following = (MemberId(2), Term(2))
    retries.offer(1.0)
    assert (member.offered, retries.waiting_bytes) == (50 * len(MIB), 0)
