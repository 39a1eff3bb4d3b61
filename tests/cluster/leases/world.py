"""Members with lessors, joined without a network."""

import asyncio
import math
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, cast

from kvshim.base.errors import RequestTimedOut
from kvshim.base.types import LeaseID
from kvshim.cluster.leases.calls import LeaseCalls, LeasePrimacy
from kvshim.cluster.leases.clock import LeaseClock
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.membership.member_calls import LEASES_KEEPALIVE, MemberCall
from kvshim.cluster.reads.reader import Reader
from kvshim.store.apply.outcome import LeaseCheckpointed, LeaseRevoked
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store as RealStore
from tests.support.fake_log import ME, Log, Store, settle

A, B = LeaseID(1), LeaseID(2)
HOUR = 3600


class World:
    """A lessor with a clock of the test; its proposals are applied when `applying` is set."""

    def __init__(self, *leases: LeaseRecord) -> None:
        self.time = 100.0
        self.revoked: list[LeaseID] = []
        self.checkpoints: list[list[tuple[LeaseID, int]]] = []
        self.applying = asyncio.Event()
        self.applying.set()
        self.late = False
        self.lessor = Lessor(
            (),
            self,
            LeaseClock(lambda: self.time, lambda: 0.0, pause_seconds=math.inf),
            on_granted=lambda _: None,
            on_expired=lambda _: None,
        )
        self.lessor.restore(leases)

    async def revoke(self, lease: LeaseID) -> None:
        await self.applying.wait()
        self.revoked.append(lease)
        self.lessor.observe([LeaseRevoked(lease)])

    async def checkpoint(self, leases: Sequence[tuple[LeaseID, int]]) -> None:
        self.checkpoints.append(list(leases))
        if self.late:
            raise RequestTimedOut
        await self.applying.wait()
        self.lessor.observe([LeaseCheckpointed(lease, left) for lease, left in leases])

    async def pass_time(self, seconds: float) -> None:
        self.time += seconds
        self.lessor._changed.set()
        await settle()


class Member:
    """One member's `LeaseCalls` on a log without a fixed leader; `forwarded` lists its calls."""

    def __init__(self, *leases: LeaseRecord, timeout_seconds: float = 5.0) -> None:
        self.world = World(*leases)
        self.log, self.store = Log(), Store()
        self.reader = Reader(
            cast("RealStore", self.store),
            self.log,
            ThreadPoolExecutor(1),
            timeout_seconds,
            self.log.leadership,
        )
        self.primacy = LeasePrimacy(self.world.lessor, self.reader, self.log.leadership)
        self.leader: LeaseCalls | None = None
        self.forwarded: list[str] = []
        self.calls = LeaseCalls(
            self.world.lessor,
            self.reader,
            self.log.leadership,
            cast(Any, self),
            timeout_seconds,
        )

    async def ask_leader(
        self, call: MemberCall[Any, Any], request: Any, _seconds: float = 0
    ) -> Any:
        """`MemberCalls.ask_leader`."""
        self.forwarded.append(call.name)
        if self.leader is None:
            raise OSError("connection refused")
        if call is LEASES_KEEPALIVE:
            return await self.leader.handle_keepalives(request)
        return await self.leader.handle_ttl(request)


async def leader(*leases: LeaseRecord) -> Member:
    member = Member(*leases)
    member.log.lead(ME)
    await settle(20)
    return member
