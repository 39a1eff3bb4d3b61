"""The production code above apply, in one life of a simulated process.

It has the watch service and hub, the lessor and its primacy, the proposer and the reader, connected
as in `kvshim.node.components`, on a loop in simulated time. Calls to the leader use the simulated
network.
"""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, NoReturn, cast

from kvshim.cluster.leases.calls import LeaseCalls, LeasePrimacy
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.leases.proposals import LeaseProposals
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.member_calls import LEASES_KEEPALIVE, MemberCalls
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.alarms import Alarms
from kvshim.cluster.upkeep.idle_commit import IdleCommit
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.cluster.upkeep.quota import Quota
from kvshim.node.delivery import OutcomeDispatcher
from kvshim.serving.api.header import Headers
from kvshim.serving.api.watch import WatchService
from kvshim.store.apply.members import members_of
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.watch.hub import Hub
from raft import interface as raft
from raft.core import Node, ReadState, TooManyReads
from raft.core.ready import Ready
from tests.system.sim.full_stack_disk import CLUSTER
from tests.system.sim.full_stack_member import FullStackMember
from tests.system.sim.member import TICK_US
from tests.system.sim.process_loop import PACE, ProcessLoop

ELECTION_SECONDS = PACE * 5 * TICK_US / 1e6
TIMEOUT_SECONDS = PACE * 1.0
PROGRESS_SECONDS = PACE * 0.5
REQUEST_BYTES_MAX = 1 << 20
RESPONSE_BYTES_MAX = 400
"""The size at which responses are split into fragments for watchers that ask for fragments."""

FIRST_READ = 1 << 40
"""The numbers of this module's reads begin here, above those of the registers' clients."""


class Log:
    """A `ReplicatedLog` that uses a simulated member's queue."""

    def __init__(self, member: FullStackMember, loop: ProcessLoop) -> None:
        self._member, self._loop = member, loop
        zero = raft.Index(0)
        self._status = raft.LogStatus(
            member.options.member_id, 0, raft.Term(0), zero, zero, zero, raft.Membership()
        )
        self._reads: dict[int, asyncio.Future[raft.Index]] = {}
        self._number = FIRST_READ

    def status(self) -> raft.LogStatus:
        return self._status

    def look(self, ready: Ready) -> bool:
        """Note a Ready of the member; True if leader or term has changed."""
        before = self._status
        self._status = self._member.log_status(ready.leader)
        after = self._status
        return (before.leader_id, before.term) != (after.leader_id, after.term)

    def propose(self, command: bytes) -> None:
        if self._status.leader_id == 0:
            raise raft.NoLeader("no leader is known")
        self._member.propose(command)

    def read_index_now(self) -> None:
        """A simulated member always asks its core."""

    async def read_index(self) -> raft.Index:
        self._number += 1
        number = self._number
        future = self._reads[number] = self._loop.create_future()

        def read(node: Node) -> None:
            try:
                node.read_index(number)
            except raft.ProposalDropped, TooManyReads:
                self.lost([number])

        self._member.run(read)
        try:
            return await future
        finally:
            del self._reads[number]

    def found(self, reads: Sequence[ReadState]) -> None:
        """These reads have got their index."""
        for read in reads:
            future = self._reads.get(read.context)
            if future is not None and not future.done():
                future.set_result(read.index)

    def lost(self, contexts: Sequence[int]) -> None:
        """These reads were not confirmed."""
        for context in contexts:
            future = self._reads.get(context)
            if future is not None and not future.done():
                future.set_exception(raft.NoLeader("the leader was lost"))


class Server:
    """One life of the process. `ask` calls another member and returns its answer, if any."""

    def __init__(
        self,
        member: FullStackMember,
        ask: Callable[[Server, int, bytes], asyncio.Future[bytes]],
    ) -> None:
        self.member = member
        self.id = member.id
        loop = self.loop = ProcessLoop(member)
        store = member.store
        log = self.log = Log(member, loop)
        kept = cast(Any, log)
        leadership = self.leadership = Leadership(self.id, ELECTION_SECONDS, loop.time)
        with loop.running():
            with store.read() as view:
                leases, members = list(view.leases()), members_of(view)
                version = ClusterVersion(view.format_version)
            proposer = self.proposer = Proposer(
                kept,
                self.id,
                REQUEST_BYTES_MAX,
                TIMEOUT_SECONDS,
                leadership=leadership,
                gate=version,
            )
            reader = Reader(store, kept, cast(Any, None), TIMEOUT_SECONDS, leadership)
            proposals = LeaseProposals(proposer, leadership)
            lessor = self.lessor = Lessor(
                (),
                proposals,
                LeaseClock(loop.time, lambda: 0.0),
                on_granted=lambda _: None,
                on_expired=lambda _: None,
            )
            self.delivery = OutcomeDispatcher(
                loop=loop,
                hub=Hub(store, cast(Any, None), PROGRESS_SECONDS, cast(Any, _LOGGER)),
                lessor=lessor,
                members=MemberRegistry(self.id, members, proposer),
                version=version,
                alarms=Alarms((), self.id),
                disk=cast(Any, None),
                quota=Quota(
                    -1, lambda: 0, SimpleNamespace(change_nospace=_loud), REQUEST_BYTES_MAX
                ),
                proposer=proposer,
                reader=reader,
                physical=PhysicalCompaction(
                    store.physically_compacted, lambda: store.compact_revision
                ),
                idle_commit=IdleCommit(loop, store, lambda: None),
                reports=cast(Any, SimpleNamespace(alarm_changed=_loud)),
                on_fatal=_fatal,
            )
            store.set_hooks(
                replace(NO_HOOKS, on_failure=lambda error: loop.call_soon(_fatal, error))
            )
            LeasePrimacy(lessor, reader, leadership)
            lessor.restore(leases)

            self._ask = ask
            calls = MemberCalls(cast(Any, self), self.id, lambda: leadership.leader_id)
            self.lease_calls = LeaseCalls(lessor, reader, leadership, calls, TIMEOUT_SECONDS)
            headers = Headers(CLUSTER, self.id, store, kept)
            self.watches = WatchService(
                self.delivery.hub, headers.encode, RESPONSE_BYTES_MAX, lambda: leadership.has_leader
            )
            leadership.on_leaderless(self.watches.leader_lost)
            leadership.start()
            self._counting = self.spawn(lessor.run())

    async def call(self, to: int, method: str, payload: bytes, _seconds: float) -> bytes:
        """`PeerTransport.call`."""
        assert method == LEASES_KEEPALIVE.name
        return await self._ask(self, to, payload)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a task that must not fail."""
        task = self.loop.create_task(work)
        task.add_done_callback(_must_not_fail)
        return task

    def rest(self) -> None:
        """Stop revoking leases."""
        self._counting.cancel()

    def commands_lost(self, commands: Sequence[bytes]) -> None:
        """`NodeHooks.on_lost`."""
        self.loop.call_soon(self.proposer.propose_again, commands)

    def status_changed(self, ready: Ready) -> None:
        """Publish the member's status on the raft thread, as `raft.raft_log` does."""
        if self.log.look(ready):
            status = self.log.status()
            self.loop.call_soon(self.leadership.observe, status.leader_id, status.term)


def _must_not_fail(task: asyncio.Task[None]) -> None:
    if not task.cancelled():
        task.result()


def _quiet(*_: object, **__: object) -> None: ...


def _loud(*words: object, **more: object) -> NoReturn:
    raise AssertionError(f"{words} {more}")


def _fatal(error: BaseException) -> NoReturn:
    raise error


_LOGGER = SimpleNamespace(warn=_quiet, error=_loud)
