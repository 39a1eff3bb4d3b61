"""A log that can lose its leader, for tests of one member's components."""

import asyncio

from kvshim.cluster.proposals.leadership import Leadership
from raft import interface as raft

ME, OTHER = 1, 2
ELECTION_SECONDS = 0.5


class Log:
    """Accepts proposals and answers reads while there is a leader, and counts both."""

    def __init__(self, voters: tuple[int, ...] = (1, 2, 3)) -> None:
        self.voters = voters
        self.leader_id = 0
        self.term = 0
        self.commit_index = 5
        self.taken: list[bytes] = []
        self.refusal: raft.ProposalDropped | None = None
        self.questions = 0
        self.answers_held: asyncio.Event | None = None
        self.leadership = Leadership(ME, ELECTION_SECONDS)

    def lead(self, leader_id: int) -> None:
        """Change the leader; 0 is none. The member observes it at once."""
        self.leader_id = leader_id
        self.term += leader_id != 0
        self.leadership.observe(leader_id, self.term)

    def propose(self, command: bytes) -> None:
        if self.leader_id == 0:
            raise raft.NoLeader
        if self.refusal is not None:
            raise self.refusal
        self.taken.append(command)

    async def propose_change(self, change: raft.ConfChange) -> None:
        self.propose(change.context)

    async def read_index(self) -> raft.Index:
        self.questions += 1
        asked_of, index = (self.leader_id, self.term), self.commit_index
        if self.leader_id == 0:
            raise raft.NoLeader
        if self.answers_held is not None:
            await self.answers_held.wait()
        if asked_of != (self.leader_id, self.term):
            raise raft.NoLeader
        return raft.Index(index)

    def read_index_now(self) -> None:
        """None: this log always has to be asked."""

    def status(self) -> raft.LogStatus:
        zero = raft.Index(0)
        return raft.LogStatus(
            ME,
            self.leader_id,
            raft.Term(self.term),
            zero,
            zero,
            raft.Index(self.commit_index),
            raft.Membership.of(self.voters),
        )


class Store:
    """A store that knows only its applied index."""

    applied_index = 5


async def settle(turns: int = 10) -> None:
    """Run the event loop until nothing is ready."""
    for _ in range(turns):
        await asyncio.sleep(0)
