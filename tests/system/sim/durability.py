"""Checks that what a message says of term, vote and entries is on its sender's disk (thesis 3.8).

A member that forgets such a promise breaks Raft's safety only if it crashes at the right moment,
which few runs achieve. So the network shows `check_message` every message as it leaves.
"""

from dataclasses import dataclass
from typing import Protocol, assert_never

from raft.core import HardState, MemberId
from raft.core import messages as msg
from raft.core.log import LogView
from raft.core.replica import Replica
from raft.core.types import NO_INDEX
from raft.interface import Index, Term
from raft.types import NOBODY
from tests.system.sim.safety import Unsafe


@dataclass(frozen=True, slots=True)
class Durable:
    """What a member would start with if its power failed now, and no unsynced write survived."""

    hard_state: HardState
    log: LogView

    def has_entry(self, index: Index, term: Term | None) -> bool:
        """Has the log this entry, or compacted it? None stands for any term."""
        if index > self.log.last_index:
            return False
        return term is None or index < self.log.first_index - 1 or self.log.term_at(index) == term


class Sender(Protocol):
    """A running member."""

    @property
    def replica(self) -> Replica: ...

    def durable(self) -> Durable: ...


@dataclass(frozen=True, slots=True)
class Promise:
    """What a message promises besides its term."""

    vote: MemberId | None = None
    index: Index = NO_INDEX
    entry_term: Term | None = None
    """The term of the entry at `index`, if it is known."""


def check_message(m: msg.Message, sender: Sender) -> None:
    """Raise `Unsafe` if a crash could make the sender forget what the message promises."""
    promise = _promise_of(m, sender.replica)
    if promise is None:
        return
    durable = sender.durable()
    term, vote, _ = durable.hard_state
    if term > m.term:
        # One transaction has written the promise and a later term, which may replace the vote and
        # the entries. The member will never act in the message's term again.
        return
    if term < m.term:
        raise Unsafe(f"term is not durable: {m.sender} sends {m} with term {term} on disk")
    if promise.vote not in (None, vote):
        raise Unsafe(f"vote is not durable: {m.sender} sends {m} with a vote for {vote} on disk")
    if not durable.has_entry(promise.index, promise.entry_term):
        raise Unsafe(f"entry is not durable: {m.sender} sends {m} without {promise.index} on disk")


def _promise_of(m: msg.Message, r: Replica) -> Promise | None:
    """Return what the receiver relies on; None if the message may leave before any write."""
    match m:
        case msg.AppendRequest() | msg.Heartbeat() | msg.InstallSnapshot():
            # A leader sends entries in parallel with its own write, since it counts itself only
            # after that (thesis 10.2.1). A commit index speaks of a majority, not of the sender.
            return Promise(vote=m.sender)
        case msg.ReadIndexResponse() | msg.TimeoutNow():
            return Promise(vote=m.sender)
        case msg.AppendResponse():
            is_known = r.term == m.term and m.index >= r.log.first_index - 1
            return Promise(index=m.index, entry_term=r.log.term_at(m.index) if is_known else None)
        case msg.VoteRequest() if r.term == m.term and r.leader not in (NOBODY, m.sender):
            # The term's leader reached the candidate before its disk had answered, and may have
            # replaced its entries in the same transaction. It counts no votes in this term.
            return Promise(vote=m.sender)
        case msg.VoteRequest():
            return Promise(m.sender, m.last_index, m.last_term)  # docs/design/log.md
        case msg.VoteResponse():
            return Promise(vote=m.to if m.granted else None)
        case msg.AppendRejected():
            # Its hint only chooses the next probe, which the follower checks again.
            return Promise()
        case msg.PreVoteRequest() | msg.PreVoteResponse():
            # A pre-vote changes no term and binds no vote (thesis 9.6). Nor do the questions for
            # terms and marks, which use the same messages.
            return None
        case msg.HeartbeatResponse() | msg.ReadIndexRequest():
            # They confirm reads by saying that the sender has been in no later term. That stays
            # true if it forgets this one.
            return None
        case msg.NewerTerm():
            # It makes a leader step down, which is always safe.
            return None
        case msg.Forward() | msg.ForwardRefused():
            # Their term only names the leadership in which the proposals may be accepted.
            return None
        case _:
            assert_never(m)
