"""Chooses the voter to which a leader resigns. On the thread that holds the core.

A voter that has stopped is level with the others until the next write, and one that has lost its
power or cable even keeps its connections. Only a fresh answer shows that a voter is there.
"""

from raft.core.progress import Flow
from raft.interface import MemberId, NoLeader
from raft.member import Member


class SuccessorChoice:
    """One resignation. Its methods raise `ProposalDropped` if the member no longer leads."""

    def __init__(self, fast: set[MemberId]) -> None:
        self._fast = fast
        self._round = 0
        self.chosen: MemberId | None = None
        """The target of the transfer, once that has begun."""

    def call_roll(self, leader: Member) -> None:
        """Ask all followers for an answer."""
        self._round = leader.core.call_roll()

    def try_best(self, leader: Member) -> None:
        """Transfer to the best of all voters, if it has answered."""
        if (best := self._best(leader, set())) in leader.core.answered(self._round):
            self._transfer(leader, best)

    def try_answering(self, leader: Member) -> None:
        """Transfer to a voter that has answered, unless a silent one has a longer log."""
        answered = leader.core.answered(self._round)
        if (best := self._best(leader, answered)) in answered:
            self._transfer(leader, best)

    def take_best(self, leader: Member) -> None:
        """Transfer even without an answer, which may only be slow."""
        self._transfer(leader, self._best(leader, leader.core.answered(self._round)))

    def _best(self, leader: Member, answered: set[MemberId]) -> MemberId:
        status = leader.core.status()
        ranks = [
            (seen.match, voter in answered, seen.flow is Flow.REPLICATE, voter in self._fast, voter)
            for voter, seen in status.followers.items()
            if voter in status.membership.voters and voter != status.member_id
        ]
        if not ranks:
            raise NoLeader("this member leads no other voter")
        return max(ranks)[4]

    def _transfer(self, leader: Member, to: MemberId) -> None:
        leader.core.transfer_leadership(to)
        self.chosen = to
