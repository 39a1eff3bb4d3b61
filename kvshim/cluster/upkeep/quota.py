"""The storage quota: refuses writes that do not fit, and raises and clears the NOSPACE alarm.

File sizes differ between members, so each member checks its own before it proposes a command. What
apply refuses depends on the replicated alarm alone. A store with a reserve (`upkeep.reserve`) has
its alarm at the end of that, and any other at the quota, as in etcd. Event loop.
"""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, Protocol

from kvshim.base.errors import NoSpace, RequestError
from kvshim.base.types import EventKind
from kvshim.cluster.upkeep.counting import ReserveMode
from kvshim.cluster.upkeep.reserve import Reserve
from kvshim.cluster.upkeep.reserve_rules import reserve_bytes
from kvshim.store.apply.commands import Command
from kvshim.store.apply.quota import cost_of
from kvshim.store.mvcc.events import Event

CLEAR_BELOW: Final = 0.9
"""The alarm is cleared when the bytes in use fall below this share of the quota."""

COST_PER_BYTE_MAX: Final = 64
"""Upper bound of `cost_of` for each byte of a command: the smallest put has 7 bytes and costs 257.
No estimate is needed while more of the quota is left than any command can cost."""

BURST_COMMANDS: Final = 1024
"""A command waits for its turn if this many like it would take a quarter of the reserve."""

CHECK_SECONDS: Final = 1.0
"""Time between checks of the size while the alarm is active; there are none while it is not."""


class NospaceAlarm(Protocol):
    """This member's NOSPACE alarm; `kvshim.cluster.proposals.own_proposals.OwnProposals`."""

    async def change_nospace(self, raised: bool) -> None:  # noqa: FBT001
        """Propose to raise or clear it. Raises `RequestError`."""


class Quota:
    """Guards a store of at most `limit_bytes`, and a disk that is low on space.

    A negative `limit_bytes` means no quota. `disk_is_critical` returns True while writes have to be
    refused because the disk is nearly full. Commands have at most `request_bytes_max` bytes.
    """

    def __init__(
        self,
        limit_bytes: int,
        in_use: Callable[[], int],
        alarm: NospaceAlarm,
        request_bytes_max: int,
        *,
        disk_is_critical: Callable[[], bool] = lambda: False,
        reserve: Reserve | None = None,
    ) -> None:
        self.limit_bytes = limit_bytes
        self.reserve = reserve
        self._burst_limit = limit_bytes + reserve_bytes(limit_bytes) // 4
        self._in_use = in_use
        self._alarm = alarm
        self._cost_max = COST_PER_BYTE_MAX * request_bytes_max
        self._disk_is_critical = disk_is_critical
        self._is_raised = False
        self._needs_attention = asyncio.Event()
        """Set while the alarm is active, and when it has to be raised: `run` looks at it then."""

    def fits(self, command: Command) -> bool:
        """True if the command can be proposed without `check`."""
        if self._disk_is_critical():
            return cost_of(command) == 0
        if self.limit_bytes < 0 or self._in_use() < self.limit_bytes - self._cost_max:
            return True
        cost = cost_of(command)
        if cost == 0:
            return True
        in_use = self._in_use()
        is_light = in_use + BURST_COMMANDS * cost < self._burst_limit
        return in_use + cost < self.limit_bytes and (
            is_light or self.reserve is None or self.reserve.mode is ReserveMode.ETCD
        )

    async def check(self, command: Command) -> int:
        """Raise `NoSpace` if the command does not fit, and the alarm if nothing does.

        Pass the result to `release` when the command has ended.
        """
        if self.fits(command):
            return 0
        cost, reserve = cost_of(command), self.reserve
        if await self._finds_full(cost):
            if not self._is_raised and self._concerns_all():
                await self._alarm.change_nospace(True)  # noqa: FBT003
            raise NoSpace
        if reserve is None or reserve.mode is ReserveMode.ETCD:
            return 0
        await reserve.admit(command, cost)
        return cost

    def release(self, admitted: int) -> None:
        """End what `check` began."""
        if admitted and self.reserve is not None:
            self.reserve.release(admitted)

    def observe(self, is_raised: bool) -> None:  # noqa: FBT001
        """Called with the state of this member's NOSPACE alarm, whenever it may have changed."""
        self._is_raised = is_raised
        if is_raised:
            self._needs_attention.set()
        else:
            self._needs_attention.clear()

    def applied(self, events: Iterable[Event]) -> None:
        """Called with the events of applied commands: raise the alarm if the store or disk is full.

        Other members may have accepted these commands, under larger quotas or with more space. As
        in etcd, only puts raise the alarm: an operator who disarms it on a full store can still
        delete keys.
        """
        if self._is_raised or not self._may_be_full():
            return
        if any(event.kind is EventKind.PUT for event in events):
            self._needs_attention.set()

    async def run(self) -> None:
        """Raise the alarm when the store has passed the quota, and clear it when there is space
        again, until cancelled."""
        while True:
            await self._needs_attention.wait()
            if not self._is_raised:
                # `observe` sets it with the alarm, or `applied` again.
                self._needs_attention.clear()
                if await self._finds_full(0) and self._concerns_all():
                    await self._try_change(raised=True)
                continue
            await asyncio.sleep(CHECK_SECONDS)
            if self._is_raised and self._has_room():
                await self._try_change(raised=False)

    def _exceeds_limits(self, cost: int) -> bool:
        return self._disk_is_critical() or 0 <= self.limit_bytes <= self._in_use() + cost

    def _may_be_full(self) -> bool:
        if not self._exceeds_limits(0):
            return False
        reserve = self.reserve
        return reserve is None or reserve.mode is not ReserveMode.RESERVE or reserve.is_full()

    async def _finds_full(self, cost: int) -> bool:
        """True if nothing fits. In doubt the store has a reserve: the alarm stops everyone."""
        reserve = self.reserve
        if reserve is not None and self._exceeds_limits(cost):
            mode = await reserve.decide()
            if mode is not ReserveMode.ETCD:
                return reserve.is_full()
        return self._exceeds_limits(cost)

    def _concerns_all(self) -> bool:
        return self.reserve is None or not self.reserve.refuses_alone

    def _has_room(self) -> bool:
        if self.reserve is not None and self.reserve.mode is ReserveMode.RESERVE:
            return self.reserve.has_room()
        has_space = self.limit_bytes < 0 or self._in_use() < CLEAR_BELOW * self.limit_bytes
        return has_space and not self._disk_is_critical()

    async def _try_change(self, *, raised: bool) -> None:
        with suppress(RequestError):
            await self._alarm.change_nospace(raised)
