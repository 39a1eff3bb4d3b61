"""Decides when a running member replaces its store by itself, and reports the damage until then.

    the store is known to be damaged     replace it; without any other copy, from its own rows
    a repair is unfinished               have the leader compare the store, and clear the alarm
    this member's alarm is active        replace the store if a majority of all voters outvotes it

If damage cannot be repaired, the member withdraws where the other voters suffice, and otherwise
raises CORRUPT. `repair_states` has the states, and docs/design/repair.md the reasons. Event loop;
damage may be reported on any thread.
"""

import asyncio
from collections.abc import Set as AbstractSet
from contextlib import suppress
from typing import Final

from kvshim.advice.repair_limit import repair_obstacle
from kvshim.base.errors import DataLost, KvshimError, RequestError
from kvshim.base.periodic import run_periodically
from kvshim.cluster.integrity.copy_sources import begin_replacing
from kvshim.cluster.integrity.divergence import Divergence
from kvshim.cluster.integrity.first_check import FirstCheck
from kvshim.cluster.integrity.majority import OUTVOTED, Outvote
from kvshim.cluster.integrity.other_voters import OtherVoters
from kvshim.cluster.integrity.repair import Repair
from kvshim.cluster.integrity.repair_states import (
    Containment,
    KnownDamage,
    RepairScope,
    RepairState,
)
from kvshim.cluster.integrity.resync import RepairError, Resync, SharedDamage, refuse_if_forked
from kvshim.cluster.integrity.store_check import ROWS_DAMAGED, check_store
from kvshim.cluster.membership.context import MemberContext
from kvshim.logs import LogEvent
from kvshim.store.backend.repairs import (
    NOT_KEPT,
    REBUILT,
    Part,
    end_repair,
    has_kept,
    has_unfinished_repair,
)

CHECK_SECONDS: Final = 5.0
STARTING_SECONDS: Final = 0.5

PAUSE_SECONDS_MAX: Final = 60.0
PAUSE_FACTOR: Final = 10
"""Attempts that read a whole store or backup without success take a tenth of the time at most."""

SHARED_PAUSE_SECONDS: Final = 30.0
"""Between attempts while other members are damaged too: each one makes a leader resign."""


class _Blocked(RepairError):
    """Automatic repairs are turned off, or have reached their limit."""


def _state_after(error: KvshimError) -> RepairState:
    if isinstance(error, _Blocked):
        return RepairState.BLOCKED
    return RepairState.SHARED if isinstance(error, SharedDamage) else RepairState.NO_COPY


class SelfRepair:
    """The automatic repairs of this member's store."""

    def __init__(
        self,
        context: MemberContext,
        resync: Resync,
        repair: Repair,
        divergence: Divergence,
        others: OtherVoters,
        *,
        first_check: FirstCheck,
    ) -> None:
        self._context, self._others, self._first_check = context, others, first_check
        self._is_recorded = False
        """This run has recorded a finding for the next one."""
        self._resync, self._repair, self._divergence = resync, repair, divergence
        self._loop = asyncio.get_running_loop()
        self._found = asyncio.Event()
        self._last_damage: KnownDamage | None = None
        self._is_unfinished = has_unfinished_repair(context.data_dir, Part.STORE)
        """A repair's record has begun, possibly before this start, and `_finish` must end it."""
        self._is_checked = False
        """This run has checked or replaced the store, or has seen no reason to."""
        self._is_old_lost = False
        """The replaced store could not be kept, which the record will say."""
        self._due = 0.0
        """The loop's time for the next attempt."""
        self._check_due = 0.0
        """The loop's time for the next check of damage that the operator has accepted."""
        self._pause_seconds = 0.0
        self.problem = ""
        """Why the last attempt has failed."""
        resync.listeners.append(self._on_replaced)

    @property
    def _damage(self) -> KnownDamage | None:
        damage = self._last_damage
        return damage if damage and damage.backend is self._context.store.backend else None

    @property
    def _scope(self) -> RepairScope:
        return RepairScope.of(self._context)

    @property
    def state(self) -> RepairState:
        """Any thread."""
        return damage.state if (damage := self._damage) else RepairState.INTACT

    @property
    def finding(self) -> str:
        """The known damage of the store in use; empty if there is none. Any thread."""
        return damage.finding if (damage := self._damage) else ""

    @property
    def has_failed(self) -> bool:
        """True once an attempt to repair that damage has failed. Any thread."""
        return self.state not in (RepairState.INTACT, RepairState.FOUND)

    @property
    def is_withdrawn(self) -> bool:
        """True while this member leaves its work to the other voters. Any thread."""
        damage = self._damage
        return damage is not None and damage.containment is Containment.WITHDRAWN

    @property
    def is_in_progress(self) -> bool:
        """True from a finding to the end of its record, unless an attempt has failed."""
        return not self.problem and (self.state is RepairState.FOUND or self._is_unfinished)

    def _on_replaced(self) -> None:
        """A rebuild begins its own record, also when the operator has asked for it."""
        self._is_unfinished |= has_unfinished_repair(self._context.data_dir, Part.STORE)
        self._is_checked = True
        self._found.set()

    def report(self, finding: str) -> None:
        """The store is damaged. Any thread."""
        if self.state is RepairState.INTACT:
            may_act = self._scope is not RepairScope.NOTHING
            containment = Containment.DUE if may_act else Containment.SERVING
            self._last_damage = KnownDamage(self._context.store.backend, finding, containment)
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._found.set)

    def report_scrub(self) -> None:
        """The scrub has found damage."""
        self.report(ROWS_DAMAGED)
        if (damage := self._damage) and not self.is_withdrawn:
            damage.containment = Containment.DUE

    async def run(self) -> None:
        """Repair until cancelled."""
        await run_periodically(self.step, CHECK_SECONDS, wake=self._found.wait)

    async def run_while_starting(self) -> None:
        """Repair damage that is found while the log is replayed.

        Returns if an entry waits although there is no source, or only damaged ones: the running
        node can use its own rows. Raises `DataLost` if its sources have failed, and the replay
        cannot continue.
        """
        while True:
            await asyncio.sleep(STARTING_SECONDS)
            if not self.finding or not self._resync.is_held:
                continue
            if not self._resync.has_source:
                return
            try:
                await self._replace(self.finding)
            except RepairError as error:
                if isinstance(error, SharedDamage) and self.has_failed:
                    return
                self._failed_while_starting(error)

    def _failed_while_starting(self, error: RepairError) -> None:
        is_alone = self._context.registry.is_sole_voter or isinstance(error, _Blocked)
        if is_alone and self.has_failed:
            raise DataLost(f"{self.finding}; {error}") from error
        self._context.logger.error(LogEvent.RESYNC_FAILED, reason=str(error))
        self._continue_unrepaired(RepairState.POSTPONED)

    async def step(self) -> None:
        """Take the next step, if one is due."""
        if self._is_recorded != bool(self.finding):
            self._is_recorded = bool(self.finding)
            await self._first_check.record(is_damaged=self._is_recorded)
        is_needed = self.finding or self._is_unfinished or self._context.alarms.own_corrupt
        if self._found.is_set() or not is_needed:
            self._found.clear()
            self._due = self._pause_seconds = 0.0
            if not self.has_failed:
                self.problem = ""
        if not is_needed:
            self._is_checked = True
        began = self._loop.time()
        if not is_needed or began < self._due:
            return
        try:
            await self._attempt()
        except RequestError:  # no leader, or no majority
            return
        except KvshimError as error:
            if self.problem != error.finding:
                self._context.logger.error(LogEvent.RESYNC_FAILED, reason=str(error))
            self.problem = error.finding
            self._continue_unrepaired(_state_after(error))
            with suppress(RequestError):
                await self._contain()
        is_urgent = not self._context.registry.is_sole_voter and not self.is_withdrawn
        if (damage := self._damage) and is_urgent:
            if damage.state is RepairState.SHARED and damage.is_contained:
                self._due = began + SHARED_PAUSE_SECONDS
            return  # otherwise asking the leader again is cheap
        now = self._loop.time()
        longest = max(PAUSE_SECONDS_MAX, PAUSE_FACTOR * (now - began))
        self._pause_seconds = min(2 * self._pause_seconds + 1, longest)
        self._due = now + self._pause_seconds

    def _continue_unrepaired(self, state: RepairState) -> None:
        """Apply what needs no damaged value: the sources may never return."""
        if damage := self._damage:
            damage.become(state)
        self._resync.resume()

    async def _attempt(self) -> None:
        if not self._is_checked and not self.finding:
            self._is_checked = await self._first_check.has_passed()
        if self._needs_check():
            backend, began = self._context.store.backend, self._loop.time()
            if not (finding := await check_store(self._context)):
                self._last_damage = self._resync.failed_rebuild = None
            elif backend is self._context.store.backend:
                self.report(finding)
                self._found.clear()
            self._is_checked = True
            self._check_due = began + PAUSE_FACTOR * (self._loop.time() - began)
        if self.finding:
            await self._replace(self.finding)
        elif vote := await self._outvoted_at():
            finding = f"{OUTVOTED} at {vote.point}"
            await self._replace(finding, vote.majority)
        if self._is_unfinished:
            await self._finish()

    def _needs_check(self) -> bool:
        """Is a check of the whole store due?

        A restart forgets a finding. A compaction may remove damage, and a disk may work again.
        """
        if (damage := self._damage) is None:
            may_check = self._is_unfinished or self._scope is RepairScope.EVERYTHING
            return may_check and not self._is_checked
        is_accepted = damage.is_contained and not self._context.alarms.own_corrupt
        return is_accepted and self._loop.time() >= self._check_due and not self._resync.is_held

    async def _outvoted_at(self) -> Outvote | None:
        context = self._context
        if context.registry.is_sole_voter:
            return None
        if self._scope is not RepairScope.EVERYTHING or not context.alarms.own_corrupt:
            return None
        await context.proposals.list_alarms()  # fails unless this member follows the leader
        return await self._divergence.outvoted_at()

    async def _replace(self, finding: str, majority: AbstractSet[int] = frozenset()) -> None:
        context = self._context
        self._resync.require_source()
        refuse_if_forked(context)
        failed = self._resync.failed_rebuild if self._resync.may_salvage else None
        if failed is not None and failed.would_repeat():
            raise RepairError(failed.reason)
        enabled = self._scope is not RepairScope.NOTHING
        if obstacle := repair_obstacle(context.data_dir, Part.STORE, enabled=enabled):
            raise _Blocked(obstacle)
        if not self._resync.may_salvage:
            self._is_unfinished = True
            self._is_old_lost = not await asyncio.to_thread(begin_replacing, context, finding)
        # A store that only differs gives way only to the majority, which includes the leader.
        any_source = self._scope is RepairScope.EVERYTHING and bool(self.finding)
        await self._resync.run(finding, any_source=any_source, majority=majority)
        self._is_checked, self.problem = True, ""

    async def _finish(self) -> None:
        """Have the leader compare the store, and end the repair if that gives a verdict.

        The record ends last, so that a power cut leaves no alarm that nobody clears.
        """
        context = self._context
        await context.proposals.list_alarms()  # the alarm may be among the waiting entries
        compared = await self._repair.compare(automatic=True)
        differs = f"{context.registry.own_id:x}" in compared.differing
        is_blamed_elsewhere = bool(compared.differing) and not context.alarms.own_corrupt
        if compared.equal or differs or is_blamed_elsewhere:
            action = self._action(is_equal=compared.equal)
            await asyncio.to_thread(end_repair, context.data_dir, Part.STORE, action)
            self._is_unfinished, self.problem = False, ""

    def _action(self, *, is_equal: bool) -> str:
        if self._resync.may_salvage and not self._resync.action:  # possibly before this start
            return REBUILT + ("" if has_kept(self._context.data_dir, Part.STORE) else NOT_KEPT)
        action = self._resync.action or "checked the store, and found no more damage"
        if not is_equal:
            action += ", but the members still differ"
        return action + (NOT_KEPT if self._is_old_lost else "")

    async def _contain(self) -> None:
        """Limit the harm of damage that could not be repaired."""
        context = self._context
        if (damage := self._damage) is None:
            return
        if context.registry.is_sole_voter:
            await self._raise_alarm(damage)
        elif damage.state is RepairState.BLOCKED:
            await context.log.resign()  # an alarm would stop the healthy voters too
        elif await self._others.suffice():
            await self._withdraw(damage)
        elif damage.state is RepairState.SHARED or not self.is_withdrawn:
            # A voter that only restarts does not end a withdrawal.
            await self._raise_alarm(damage)

    async def _withdraw(self, damage: KnownDamage) -> None:
        """Also clears the member's alarm, which dates from a time when the others were too few."""
        context, is_new = self._context, not self.is_withdrawn
        if damage is not self._damage:
            return
        if is_new:
            damage.containment = Containment.WITHDRAWN
            context.logger.error(LogEvent.WITHDRAWN, reason=damage.finding)
            context.withdrawn.set()
        if is_new or context.alarms.own_corrupt:  # a damaged store may not have applied its alarm
            await context.proposals.change_corrupt(context.registry.own_id, raised=False)

    async def _raise_alarm(self, damage: KnownDamage) -> None:
        context = self._context
        if damage is not self._damage or damage.containment is Containment.SERVING:
            return
        damage.containment = Containment.DUE
        if not context.alarms.own_corrupt:
            if not context.registry.is_sole_voter:
                # If the whole disk is gone, this write ends the node before it leaves an alarm.
                with suppress(RequestError):
                    await context.proposals.list_alarms()
                if damage is not self._damage:  # `kvshim repair` has replaced the store meanwhile
                    return
            await context.proposals.raise_corrupt()
        damage.containment = Containment.SERVING
