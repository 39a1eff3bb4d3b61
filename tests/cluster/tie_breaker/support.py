"""Two production `TieBreaker`s on production Raft cores, with a virtual clock.

The rest of a node, the network and the destination are stand-ins.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from types import SimpleNamespace
from typing import Any, NamedTuple
from unittest.mock import Mock

from kvshim.base.errors import KvshimError, MemberRefused
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.tie_breaker.ballots import CLAIM
from kvshim.cluster.tie_breaker.component import TieBreaker, TieBreakerHooks
from kvshim.pb.kvshim.member_pb2 import Member, TieBreakerState
from kvshim.store.apply.versions import TIE_BREAKER_VERSION
from raft.core import ChangeKind, ConfChange, Proposal
from raft.core.messages import Message
from raft.interface import LogStatus, ProposalDropped
from tests.raft.core.cluster import Cluster
from tests.support.waiting import within
from tests.system.backup_months.virtual_time import VirtualLoop
from tests.system.sim.destination import Folder, Request

TICK_SECONDS = 0.1
"""So the election timeout is one second."""
REQUEST_SECONDS = 0.002


def now() -> float:
    return asyncio.get_running_loop().time()


class Sent(NamedTuple):
    seconds: float
    ballot: int
    request: Request


class MemoryBox:
    """One member's `BallotBox`."""

    def __init__(self, folders: dict[int, Folder]) -> None:
        self.folders = folders
        self.sent: list[Sent] = []
        self.fails: Callable[[Request], object] = lambda _: False

    @property
    def claims(self) -> list[Sent]:
        return [each for each in self.sent if each.request[:2] == ("create", CLAIM)]

    async def lookup_seconds(self) -> float:
        return 0.0

    async def is_local(self) -> bool:
        return False

    async def add(self, ballot: int) -> None:
        await self._send(ballot, Request("add", ""))
        self.folders[ballot] = {}

    async def ballots(self) -> list[int]:
        await self._send(0, Request("list", ""))
        return list(self.folders)

    async def delete(self, ballot: int) -> None:
        await self._send(ballot, Request("delete", ""))
        self.folders.pop(ballot, None)

    @asynccontextmanager
    async def open(self, ballot: int) -> AsyncIterator[SimpleNamespace]:
        async def send(request: Request) -> object:
            await self._send(ballot, request)
            if request.verb != "read" and ballot not in self.folders:
                raise KvshimError("the folder is missing")
            return request.land(self.folders.get(ballot, {}))

        yield SimpleNamespace(
            read=lambda name: send(Request("read", name)),
            create=lambda name, data: send(Request("create", name, data)),
            overwrite=lambda name, data: send(Request("overwrite", name, data)),
            sync=lambda name: send(Request("read", name)),
            rehearse=lambda name, data, _: send(Request("overwrite", name, data)),
        )

    async def _send(self, ballot: int, request: Request) -> None:
        self.sent.append(Sent(now(), ballot, request))
        await asyncio.sleep(REQUEST_SECONDS)
        if self.fails(request):
            raise KvshimError("no answer")


class Voter:
    """One node. It is its tie-breaker's registry, log, store, reader and peers."""

    def __init__(self, pair: VirtualPair, number: int) -> None:
        self._pair, self.own_id, self._other = pair, number, 3 - number
        self.raft = pair.cluster.members[number]
        self.box = MemoryBox(pair.folders)
        self.damage = ""
        self.has_ca_key = False
        self.link = SimpleNamespace(recovered_into=0, connected=True)
        self.calls = self
        self.transport = SimpleNamespace(status=lambda: {self._other: self.link})

    def start(self) -> None:
        self.raft.start()
        self.listeners: list[Callable[[object], None]] = []
        self.handlers: dict[int, Any] = {}
        self.leadership = Leadership(self.own_id, 10 * TICK_SECONDS)
        self._published: object = None
        context = SimpleNamespace(
            **dict.fromkeys(("registry", "log", "store", "reader"), self),
            leadership=self.leadership,
            version=SimpleNamespace(current=TIE_BREAKER_VERSION),
            config=Mock(),
            logger=Mock(),
        )
        hooks = TieBreakerHooks(
            lambda: asyncio.sleep(0, self.box),
            self.raft.node.report_won,
            self._damage,
            self.raft.node.concede,
            lambda: self.has_ca_key,
        )
        self.tie_breaker = TieBreaker(context, self, hooks)
        self.task = asyncio.create_task(self.tie_breaker.run())
        self._pair.tasks.append(self.task)

    async def end_tasks(self) -> None:
        self.task.cancel()
        await asyncio.wait([self.task])

    async def kill(self) -> None:
        await self.end_tasks()
        self.raft.crash()

    @property
    def ballots(self) -> tuple[int, ...]:
        return self.raft.membership.ballots

    async def writes(self, seconds: float) -> bool:
        """Does it apply a write of its own within this time?"""
        data = b"%d at %f" % (self.own_id, now())

        def attempt() -> bool:
            indexes = [entry.index for entry in self.raft.log.kept if entry.data == data]
            if not indexes:
                with suppress(ProposalDropped):
                    self.raft.node.propose([Proposal(data)])
            return bool(indexes) and indexes[0] <= self.raft.applied

        return await within(seconds, attempt)

    def publish(self) -> None:
        self.leadership.observe(*self.raft.node.following)
        if (state := (self.raft.membership, self._pair.enabled)) != self._published:
            self._published = state
            for listener in self.listeners:
                listener(self.members)

    def _damage(self) -> str:
        return "its log has lost entries" if self.status().awaits_refill else self.damage

    # -- the registry

    @property
    def members(self) -> list[Member]:
        return [self.find(number) for number in self.raft.membership.members]

    holders = members

    @property
    def own(self) -> Member:
        return self.find(self.own_id)

    @property
    def is_sole_voter(self) -> bool:
        return self.raft.membership.voters == {self.own_id}

    def find(self, number: int) -> Member:
        is_learner = number in self.raft.membership.learners
        return Member(id=number, name=f"n{number}", learner=is_learner, managed=number == 2)

    async def promote(self, number: int) -> None:
        await self.change_ballot(ChangeKind.PROMOTE, number, lambda _: None)

    async def change_ballot(self, kind: ChangeKind, number: int, check: Callable) -> None:
        check(number)
        before = self.raft.membership
        try:
            self.raft.node.propose_change(ConfChange(kind, number))
        except ProposalDropped as error:
            raise MemberRefused(str(error)) from error
        if not await within(5, lambda: self.raft.membership != before):
            raise MemberRefused("timed out")

    # -- the log, the store and the reader

    def status(self) -> LogStatus:
        return self.raft.node.log_status(self.leadership.leader_id)

    async def resign(self) -> None:
        if self.raft.node.leads and self.reached():
            self.raft.node.transfer_leadership(self._other)
            await within(1, lambda: self.leadership.leader_id == self._other)

    def read_meta(self) -> nullcontext[Voter]:
        return nullcontext(self)

    def meta(self, _name: str) -> bytes:
        state = TieBreakerState(enabled=self._pair.enabled, ballots=self.ballots, changed_index=0)
        for entry in self.raft.log.kept:
            is_change = entry.kind and entry.index <= self.raft.applied
            if is_change and ConfChange.decode(entry.data).kind >= ChangeKind.OPEN_BALLOT:
                state.changed_index = entry.index
        return state.SerializeToString()

    async def confirmed(self) -> None:
        if not await self.writes(5):
            raise MemberRefused("timed out")

    # -- the peers

    def reached(self) -> set[int]:
        is_up = self._pair.voters[self._other].raft.node is not None
        return {self._other} if is_up and self._pair.is_linked else set()

    def caught_up(self) -> set[int]:
        status = self.status()
        return {number for number, match in status.matches if match >= status.commit_index}

    def answer(self, call: object, handler: Callable) -> None:
        self.handlers[id(call)] = handler

    def answer_caller(self, call: object, handler: Callable) -> None:
        self.answer(call, lambda request: handler(request, SimpleNamespace(member_id=self._other)))

    async def ask(self, number: int, call: object, request: object, seconds: float = 5) -> Any:
        await asyncio.sleep(REQUEST_SECONDS)
        if number not in self.reached():
            raise ConnectionError
        async with asyncio.timeout(seconds):
            return await self._pair.voters[number].handlers[id(call)](request)


class VirtualPair:
    """Member 1 leads, and member 2 begins as its standby. `restore 1` goes back to then."""

    def __init__(self) -> None:
        self.cluster = Cluster().play("options repairs_rollback=yes", "add 1 2 learners=2")
        self.cluster.play("copy 1")
        self.folders: dict[int, Folder] = {}
        self.enabled = self.is_linked = True
        self.loses: Callable[[Message], object] = lambda _: False
        self.voters = {number: Voter(self, number) for number in (1, 2)}
        self.tasks = [asyncio.create_task(self._tick())]
        for voter in self.voters.values():
            voter.start()

    def is_ready(self) -> bool:
        """Do both have one ballot, which is unspent and the only one at the destination?"""
        folders = self.folders
        is_unspent = [CLAIM not in each and "ticket-2" in each for each in folders.values()]
        return is_unspent == [True] and all(v.ballots == (*folders,) for v in self.voters.values())

    def skip(self, seconds: float) -> None:
        """Move the clock without the cost of Raft's ticks."""
        asyncio.get_running_loop()._timers.seconds += seconds

    async def _tick(self) -> None:
        while True:
            self.cluster.run_for(1, lambda message: not self.is_linked or self.loses(message))
            self.cluster.out.clear()
            for voter in self.voters.values():
                if voter.raft.node is not None:
                    voter.publish()
            await asyncio.sleep(TICK_SECONDS)


def on_a_pair(test: Callable[[VirtualPair, Voter, Voter], Awaitable[None]]) -> Callable[[], None]:
    """Run a test with a ready pair, its leader and its follower."""

    async def main() -> None:
        pair = VirtualPair()
        try:
            if not await within(10, pair.is_ready):
                raise TimeoutError("the pair does not become ready")
            await asyncio.sleep(2)
            for voter in pair.voters.values():
                voter.box.sent.clear()
            await test(pair, *pair.voters.values())
        finally:
            for task in pair.tasks:
                if task.done() and not task.cancelled():
                    task.result()

    def run() -> None:
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.run(main())

    return run
