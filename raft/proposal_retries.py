"""Commands that no leader has accepted yet, and forwards that a leader may still refuse.

A command is proposed again only when it is certain that no leader accepted it: there was no leader,
or the leader refused it, or it was never sent. Otherwise it could be applied twice. A forward is
forgotten after a while, and is never proposed again then. Commands that a change of leader has lost
go back to the log's user (`raft.lost_commands`). For the user of the core.

The log's user may queue commands too while `ReplicatedLog.propose` raises `NoLeader`, as kvshim's
`Proposer` does: it can withdraw a request whose client has gone. This queue is for refusals that
become known only after `propose` has returned.
"""

from collections import OrderedDict, deque
from collections.abc import Sequence
from typing import Final

from raft.interface import MemberId, ProposalDropped, Term
from raft.member import Member

FORWARDS_REMEMBERED_MAX: Final = 256
"""Forwards that a leader may still refuse, kept to be proposed again."""

FORWARDS_BYTES_MAX: Final = 16 << 20

OFFERED_BYTES_MAX: Final = 4 << 20
"""What the same leader is offered again in one tick: it is overloaded, or hands over."""


class _Retry:
    """Commands proposed together; dropped at `deadline`, by the monotonic clock."""

    def __init__(self, deadline: float, commands: Sequence[bytes]) -> None:
        self.deadline = deadline
        self.commands = commands
        self.size = sum(len(command) for command in commands)


class ProposalRetries:
    """Keeps proposals for retrying. `RaftLog.propose` refuses more while `waiting_bytes` are too
    many.
    """

    def __init__(self, member: Member) -> None:
        self._member = member
        self._lost = member.lost
        self._waiting: deque[_Retry] = deque()
        self.waiting_bytes = 0
        """Bytes of the commands that wait for a leader."""
        self._is_due = False
        self._last_leadership = (MemberId(0), Term(0))
        # By sequence; the value holds the leader and term that the commands were offered to.
        self._forwards: OrderedDict[int, tuple[_Retry, tuple[MemberId, Term]]] = OrderedDict()
        self._forwards_bytes = 0

    @property
    def waits(self) -> bool:
        """Do commands wait for a leader that accepts them?"""
        return bool(self._waiting)

    def propose(self, commands: Sequence[bytes], deadline: float) -> None:
        """Propose commands together, or keep them until a leader accepts them."""
        self._propose(_Retry(deadline, commands))

    def refused(self, sequence: int) -> bool:
        """Queue a forward that was refused or never sent; True if it can be offered at once.

        A new leader is offered it at once, the same leader with the next tick: that one is handing
        over and accepts nothing, and repeated forwards would only delay it.
        """
        forward = self._forwards.pop(sequence, None)
        if forward is None:
            return False
        retry, offered_to = forward
        self._forwards_bytes -= retry.size
        _, term = offered_to
        if self._lost is not None and not self._lost.withdraw(retry.commands, term):
            return False
        self._wait(retry)
        if offered_to == self._member.core.following:
            return False
        self._is_due = True
        return True

    def tick(self, now: float) -> None:
        """Allow the next `offer`, and forget old forwards."""
        self._is_due = True
        while self._forwards and next(iter(self._forwards.values()))[0].deadline < now:
            self._forget_oldest()
        if self._lost is not None:
            self._lost.expire(now)

    def offer(self, now: float) -> None:
        """Propose the waiting commands, if there was a tick or a new leader since the last time."""
        following = self._member.core.following
        is_new = following != self._last_leadership
        if is_new:
            self._last_leadership, self._is_due = following, True
        if not self._waiting or not self._is_due:
            return
        self._is_due = False
        offered = 0
        for _ in range(len(self._waiting)):
            if offered >= OFFERED_BYTES_MAX and not is_new:
                break
            retry = self._waiting.popleft()
            self.waiting_bytes -= retry.size
            if retry.deadline > now:
                offered += retry.size
                self._propose(retry)

    def _propose(self, retry: _Retry) -> None:
        try:
            sequence = self._member.propose(retry.commands)
        except ProposalDropped:
            self._wait(retry)
            return
        if self._lost is not None:
            _, term = self._member.core.following
            self._lost.watch(retry.commands, term, retry.deadline)
        if sequence:
            self._forwards[sequence] = retry, self._member.core.following
            self._forwards_bytes += retry.size
            while (
                len(self._forwards) > FORWARDS_REMEMBERED_MAX
                or self._forwards_bytes > FORWARDS_BYTES_MAX
            ):
                self._forget_oldest()

    def _wait(self, retry: _Retry) -> None:
        self._waiting.append(retry)
        self.waiting_bytes += retry.size

    def _forget_oldest(self) -> None:
        _, (retry, _) = self._forwards.popitem(last=False)
        self._forwards_bytes -= retry.size
