"""Replaces a damaged or differing store while the node runs.

The member stops applying at some entry and gets a store as of that entry or a later one
(`kvshim.cluster.integrity.copy_sources`). The copy is checked, and becomes the next generation of
the member's store. The member keeps its log, term and vote, and applies the entries after the new
store's entry. Event loop.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from functools import partial

from kvshim.advice.detection import own_machine
from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, RequestError
from kvshim.cluster.integrity.copy_sources import CopySources
from kvshim.cluster.integrity.own_rows import FailedRebuild, way_out
from kvshim.cluster.integrity.store_search import SourceDamaged
from kvshim.cluster.membership.context import MemberContext
from kvshim.logs import LogEvent
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.backend.repairs import REBUILT, update_repair_time
from kvshim.store.salvage.report import Grade
from raft.aio.futures import shielded


class RepairError(KvshimError):
    """The store could not be replaced or compared. The message is one sentence."""


class SharedDamage(RepairError):
    """The store could not be replaced, and another member's is damaged too."""


def refuse_if_forked(context: MemberContext) -> None:
    """Raise `RepairError` if this member's history differs from its leader's."""
    if refusal := context.log.status().refusal:
        raise RepairError(f"its store may be the only copy of some writes: {refusal}")


class Resync:
    """Replaces this member's store."""

    def __init__(self, context: MemberContext, machine: ApplyMachine, sources: CopySources) -> None:
        self._context = context
        self._machine = machine
        self._sources = sources
        self._logger = context.logger
        self._running: asyncio.Task[None] | None = None
        self.resyncs_total = 0
        self.action = ""
        """How the store was last replaced by a copy."""
        self.failed_rebuild: FailedRebuild | None = None
        """The last attempt to rebuild the store in use from its own rows."""
        self.listeners: list[Callable[[], None]] = []
        """Called when the store has been replaced."""

    @property
    def is_replacing(self) -> bool:
        """True while the store is being replaced."""
        return self._running is not None

    @property
    def is_held(self) -> bool:
        """True while no entry is applied, because the store has to be replaced first."""
        return self._machine.is_held

    @property
    def is_stuck(self) -> bool:
        """True while the next entry needs what is damaged."""
        return self._machine.is_stuck

    @property
    def has_source(self) -> bool:
        """False for a sole voter with neither a standby nor backups. Any thread."""
        return not self._context.registry.is_sole_voter or self._sources.exist

    @property
    def may_salvage(self) -> bool:
        """True if the store's own rows take the place of a source."""
        return self._sources.has_only_own_rows

    def require_source(self) -> None:
        """Raise `RepairError` unless `has_source` or `may_salvage`."""
        if not self.has_source and not self.may_salvage:
            raise RepairError(
                "this is the only member, so there is no other store to copy: restore from a backup"
            )

    async def run(
        self, reason: str, *, any_source: bool = False, majority: AbstractSet[int] = frozenset()
    ) -> None:
        """Replace the store. Concurrent calls wait for the same resync. Raises `RepairError`.

        For the options, see `CopySources.replace_store`.
        """
        replace = partial(self._copy, any_source=any_source, majority=majority)
        if self.may_salvage:
            replace = partial(self._rebuild, reason)
        await shielded(self._running or self._start(reason, replace))

    async def run_next(self, reason: str, replace: Callable[[], Awaitable[str]]) -> None:
        """Replace the store in another way, after any resync. `replace` returns the `action`."""
        while self._running is not None:
            await asyncio.wait([self._running])
        await shielded(self._start(reason, replace))

    def resume(self) -> None:
        """Let apply try the entry again at which damage has held it."""
        if not self.is_replacing:
            self._machine.release()

    async def stop(self) -> None:
        """Cancel a resync in progress; the store is then either the old one or the new one."""
        if (task := self._running) is not None:
            await cancel_and_wait(task)

    def _start(self, reason: str, replace: Callable[[], Awaitable[str]]) -> asyncio.Task[None]:
        self._running = asyncio.create_task(self._run(reason, replace))
        self._running.add_done_callback(self._ended)
        return self._running

    def _ended(self, _task: asyncio.Task[None]) -> None:
        self._running = None

    async def _run(self, reason: str, replace: Callable[[], Awaitable[str]]) -> None:
        self.require_source()
        refuse_if_forked(self._context)
        began = time.monotonic()
        self._logger.warn(LogEvent.RESYNC_STARTED, reason=reason)
        self.action = await replace()
        await asyncio.to_thread(update_repair_time, self._context.data_dir)
        await asyncio.to_thread(self._machine.wait_installed)
        self.resyncs_total += 1
        self.failed_rebuild = None
        for listener in self.listeners:
            listener()
        seconds = round(time.monotonic() - began, 3)
        self._logger.info(LogEvent.RESYNC_DONE, action=self.action or REBUILT, took_seconds=seconds)

    async def _copy(self, *, any_source: bool, majority: AbstractSet[int]) -> str:
        try:
            return await self._sources.replace_store(any_source=any_source, majority=majority)
        except KvshimError as error:
            failure = SharedDamage if isinstance(error, SourceDamaged) else RepairError
            raise failure(f"no copy of the store is available ({error})") from error

    async def _rebuild(self, reason: str) -> str:
        try:
            await self._sources.from_own_rows(Grade.PROVEN, finding=reason)
        except RequestError:  # this member does not lead yet
            raise
        except Exception as error:  # whatever the damage causes, the node must keep serving
            self.failed_rebuild = FailedRebuild(error, self._context.store)
            if not self.failed_rebuild.is_expected:
                self._logger.error(LogEvent.FAULT, where="rebuilding the store", exc_info=error)
            steps = way_out(error, own_machine(self._context.data_dir))
            raise RepairError(self.failed_rebuild.reason).with_advice(steps) from error
        return ""
