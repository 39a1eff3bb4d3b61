"""The storage quota: refuses writes that do not fit, and raises and clears the NOSPACE alarm.

File sizes differ between members, so each member checks its own before it proposes a command. What
apply refuses depends on the replicated alarm alone. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, Protocol

from kvshim.base.errors import NoSpace, RequestError
from kvshim.base.types import EventKind
from kvshim.store.apply.commands import Command
from kvshim.store.apply.quota import cost_of
from kvshim.store.mvcc.events import Event

CLEAR_BELOW: Final = 0.9
"""The alarm is cleared when the bytes in use fall below this share of the quota."""

COST_PER_BYTE_MAX: Final = 64
"""Upper bound of `cost_of` for each byte of a command: the smallest put has 7 bytes and costs 257.
No estimate is needed while more of the quota is left than any command can cost."""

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
    ) -> None:
        self.limit_bytes = limit_bytes
        self._in_use = in_use
        self._alarm = alarm
        self._cost_max = COST_PER_BYTE_MAX * request_bytes_max
        self._disk_is_critical = disk_is_critical
        self._is_raised = False
        self._needs_attention = asyncio.Event()
        """Set while the alarm is active, and when it has to be raised: `run` looks at it then."""

    def fits(self, command: Command) -> bool:
        """True if the command fits, or needs no space."""
        if self._disk_is_critical():
            return cost_of(command) == 0
        if self.limit_bytes < 0 or self._in_use() < self.limit_bytes - self._cost_max:
            return True
        cost = cost_of(command)
        return cost == 0 or self._in_use() + cost < self.limit_bytes

    async def check(self, command: Command) -> None:
        """Raise `NoSpace`, and the alarm, if the command does not fit."""
        if self.fits(command):
            return
        if not self._is_raised:
            await self._alarm.change_nospace(True)  # noqa: FBT003
        raise NoSpace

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
        if self._is_raised or not self._is_full:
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
                await self._try_change(raised=True)
                continue
            await asyncio.sleep(CHECK_SECONDS)
            has_space = self.limit_bytes < 0 or self._in_use() < CLEAR_BELOW * self.limit_bytes
            if self._is_raised and has_space and not self._disk_is_critical():
                await self._try_change(raised=False)

    @property
    def _is_full(self) -> bool:
        return self._disk_is_critical() or 0 <= self.limit_bytes <= self._in_use()

    async def _try_change(self, *, raised: bool) -> None:
        with suppress(RequestError):
            await self._alarm.change_nospace(raised)
