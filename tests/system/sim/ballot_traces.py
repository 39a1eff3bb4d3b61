"""A scripted cluster with ballots, whose safety is checked after each Ready.

Messages flow after each command. Besides those of `tests.raft.core.cluster` there are:

claim N [BALLOT]   claim the ballots that N knows, and report the wins
isolate N          lose all messages from and to N
blind N            lose the messages that would tell N of a later commit
starve N           lose the entries for N, but not the heartbeats
connect            lose nothing
damage N           restart N without its last entry, as after a salvage
wait TICKS
"""

from collections.abc import Callable
from typing import Self

from kvshim.cluster.tie_breaker import ballots
from raft.core import NOBODY, HardState, Ready
from raft.core.messages import Message
from raft.core.replica import Replica
from raft.interface import Index
from tests.raft.core.cluster import Cluster, Member
from tests.system.sim.destination import FILES, Folder, complete
from tests.system.sim.safety import Safety, Unsafe


class BallotCluster(Cluster):
    """Member 1 leads at first. Ballots 7 and 8 have tickets."""

    def __init__(self, members: str) -> None:
        super().__init__()
        self.served: list[int] = []
        self._safety = Safety(Index(2))
        self._is_lost: Callable[[Message], object] = lambda _: False
        self._reads: dict[int, Index] = {}
        self._folders: dict[int, Folder] = {7: {}, 8: {}}
        self.then(f"options repairs_rollback=yes cache_bytes_max=0; add {members}; campaign 1")
        for folder in self._folders.values():
            complete(ballots.issue(FILES, self.members), folder)

    def then(self, script: str) -> Self:
        for line in script.split(";"):
            self.play(line).do_stabilize()
        return self

    def replica(self, number: int | str) -> Replica:
        return self._node(str(number))._replica

    @property
    def last_committed(self) -> bytes:
        return self._safety.committed[-1].data

    def do_claim(self, number: str, *chosen: str) -> None:
        r = self.replica(number)
        other = min(r.membership.voters - {r.id})
        for ballot in map(int, chosen or r.membership.ballots):
            state = complete(ballots.claim(FILES, r.id, other), self._folders[ballot])
            if state is ballots.BallotState.CLAIMED:
                self._node(number).report_won(r.won | {ballot})

    def do_isolate(self, number: str) -> None:
        self._is_lost = lambda m: int(number) in (m.sender, m.to)

    def do_blind(self, number: str) -> None:
        known = self.replica(number).log.commit
        self._is_lost = lambda m: m.to == int(number) and getattr(m, "commit", 0) > known

    def do_starve(self, number: str) -> None:
        self._is_lost = lambda m: m.to == int(number) and getattr(m, "entries", ())

    def do_connect(self) -> None:
        self._is_lost = lambda _: False

    def do_damage(self, number: str) -> None:
        member = self.members[int(number)]
        member.crash()
        member.log.kept.pop()
        member.applied, member.refill_term = member.log.last_index, member.hard_state.term + 1
        member.hard_state = HardState(member.refill_term, NOBODY, member.applied)
        member.start()

    def do_wait(self, ticks: str) -> None:
        self.run_for(int(ticks))

    def do_read(self, number: str, context: str) -> None:
        self._reads[int(context)] = self._safety.committed[-1].index
        super().do_read(number, context)

    def _arrive(self, message: Message) -> None:
        if not self._is_lost(message):
            super()._arrive(message)

    def _write(self, member: Member, ready: Ready) -> None:
        super()._write(member, ready)
        self._safety.stepped(member.id, member.lives, self.replica(member.id))
        for read in ready.reads:
            if read.index < self._reads[read.context]:
                raise Unsafe(f"{member.id} serves a stale read")
            self.served.append(read.context)
