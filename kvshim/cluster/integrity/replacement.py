"""Handles a damaged or inconsistent store of a Raft member.

`Resync` replaces the store, when `SelfRepair` or the operator (`Repair`) decides so. Event loop;
damage may be found on any thread.
"""

import asyncio
from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import replace
from typing import Final

from kvshim.admin import calls as admin
from kvshim.admin.calls import AdminHandler
from kvshim.admin.status import Cause
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.api_server import stop_api_server
from kvshim.advice.damage_steps import (
    GIVE_UP_VALUE,
    find_newest_data,
    give_up_history,
    make_room_for_copy,
)
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, after_plain_steps, under
from kvshim.base.component import Job
from kvshim.base.errors import CorruptCluster, CorruptStore
from kvshim.base.text import name_or_id
from kvshim.cluster.integrity.copy_sources import CopySources
from kvshim.cluster.integrity.corruption_handler import CorruptionHandler
from kvshim.cluster.integrity.divergence import Divergence
from kvshim.cluster.integrity.other_voters import OtherVoters
from kvshim.cluster.integrity.own_rows import is_overwritten, way_out
from kvshim.cluster.integrity.removed_alarms import clear_removed_alarms
from kvshim.cluster.integrity.repair import Repair
from kvshim.cluster.integrity.repair_states import UNREPAIRED, RepairState
from kvshim.cluster.integrity.resync import Resync
from kvshim.cluster.integrity.self_repair import SelfRepair
from kvshim.cluster.integrity.store_merge import StoreMerge
from kvshim.cluster.integrity.store_sharing import StoreSharing
from kvshim.cluster.integrity.store_survey import StoreSurvey
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.member_calls import REPAIR
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.membership.reconfiguration import keeps_majority
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.salvage.report import BelowGrade
from raft.raft_log import RaftLog

IDLE_POLL_SECONDS: Final = 0.5

_PART_OF_A_REBUILD: Final = (
    StatusCode.STORE_DAMAGED,
    StatusCode.REPAIRING,
    StatusCode.LEADER_SILENT,
)


class StoreReplacement(CorruptionHandler):
    """Handles damage by `Resync` and alarms."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: ApplyMachine,
        log: RaftLog,
        sources: CopySources,
    ) -> None:
        self._context, self._peers = context, peers
        self._machine, self._sources = machine, sources
        self._sharing = StoreSharing(context, peers, machine, log, self)
        self._resync = Resync(context, machine, sources)
        self._merge = StoreMerge(context, peers.calls, self._resync, sources, self)
        self.survey = StoreSurvey(context, peers, machine.rolling, self)
        self.divergence = Divergence(context, self.survey, self)
        self._repair = Repair(
            self._resync,
            self._merge,
            self.divergence,
            context.registry,
            context.leadership,
            calls=peers.calls,
        )
        self._others = OtherVoters(context, peers.calls, self.survey)
        self._self_repair = SelfRepair(
            context,
            self._resync,
            self._repair,
            self.divergence,
            self._others,
            first_check=self.survey.first_check,
        )
        self._holds_clients = False
        """Clients are turned away since the start. Once that ends, only a withdrawal does so."""
        peers.calls.answer(REPAIR, self._repair.handle)

    @property
    def is_damaged(self) -> bool:
        return bool(self._self_repair.finding)

    @property
    def has_failed(self) -> bool:
        return self._self_repair.has_failed

    @property
    def is_withdrawn(self) -> bool:
        return self._holds_clients or self._self_repair.is_withdrawn

    @property
    def is_replacing(self) -> bool:
        return self._resync.is_replacing

    @property
    def replaced_total(self) -> int:
        return self._resync.resyncs_total

    @property
    def _is_unrepaired(self) -> bool:
        return self._self_repair.state in UNREPAIRED

    def is_rebuilding(self) -> bool:
        return self.is_replacing and self._resync.may_salvage

    def is_stuck(self) -> bool:
        return self._machine.is_stuck and self.has_failed and not self._resync.has_source

    def is_upkeep_stuck(self) -> bool:
        return self._machine.is_upkeep_stuck and self.has_failed

    def needs_no_held_entry(self) -> bool:
        """A member that is alone acknowledges only what it has applied, in this run or before."""
        if not (self._machine.is_held or self._machine.is_stuck) or self._resync.has_source:
            return False
        if self._sources.has_applied_earlier_runs:
            return True
        if self.is_stuck():
            raise CorruptCluster
        return False

    def corrupt_members(self) -> AbstractSet[int]:
        return self._context.alarms.corrupt

    async def set_corrupt(self, member_id: int, wrong: bool) -> None:  # noqa: FBT001
        """Raise or clear the member's alarm CORRUPT."""
        await self._context.proposals.change_corrupt(member_id, wrong)

    def on_corrupt(self, error: CorruptStore) -> bool:
        self._self_repair.report(str(error))
        may_repair = self._context.config.self_repair or len(self._context.registry.holders) > 1
        return may_repair and self._resync.has_source

    async def on_scrub_damage(self, _reason: str) -> None:
        self._self_repair.report_scrub()
        while self.is_damaged and not self._is_unrepaired:  # noqa: ASYNC110 - it is rare
            await asyncio.sleep(IDLE_POLL_SECONDS)

    async def before_serving(self) -> None:
        await self.survey.first_check.briefly()
        self._holds_clients = await self._must_hold_clients()

    async def _must_hold_clients(self) -> bool:
        """Is the first repair of this run under way, or the check of recorded damage?"""
        needs_check = self.survey.first_check.has_unchecked_damage
        can_wait = needs_check and not self.is_damaged and await self._others.suffice()
        return not self.has_failed if self.is_damaged else can_wait

    async def _release_clients(self) -> None:
        while self._holds_clients:
            await asyncio.sleep(IDLE_POLL_SECONDS)
            self._holds_clients = await self._must_hold_clients()
        await asyncio.Event().wait()

    def causes(self) -> Iterable[Cause]:
        finding, problem = self._self_repair.finding, self._self_repair.problem
        registry, name = self._context.registry, own_name(self._context)
        if not finding:
            text = f"{name} serves no clients until it has checked its store, which was damaged"
            checking = StatusCode.REPAIRING.cause(text, "wait for that check", registry.own_id)
            return (checking,) if self._holds_clients else ()
        text = f"the store of {name} is damaged ({self._key_to_give_up() or finding})"
        advice = [Step("wait while kvshim replaces it")]
        if self._is_unrepaired:
            advice = self._advice(name)
            if self.is_withdrawn:
                text += f", so {name} serves no clients"
                advice = after_plain_steps(
                    advice, stop_api_server(self._context.config.setup_for, name)
                )
            text += f", and has not been replaced: {problem}"
        return (StatusCode.STORE_DAMAGED.cause(text, advice, registry.own_id),)

    def will_end(self, problem: Cause, /) -> bool:
        is_rebuilding = self._self_repair.is_in_progress and self._resync.may_salvage
        return is_rebuilding and problem.code in _PART_OF_A_REBUILD

    def _key_to_give_up(self) -> str:
        """The damaged key, if no good copy was found. Otherwise it stays out of notifications."""
        context = self._context
        if self._self_repair.state is RepairState.SHARED:
            return self._merge.key_to_give_up()
        if self._is_unrepaired and context.registry.is_sole_voter and not self._is_old_version():
            return context.damaged_key.description(context.store.backend.path)
        return ""

    def _is_old_version(self) -> bool:
        """Has the key of the damaged version a later one, which is intact?"""
        store = self._context.store
        row = self._context.damaged_key.row(store.backend.path)
        return row is not None and is_overwritten(store, row.key, row.revision)

    def _give_up(self, machine: Machine) -> list[Step]:
        """The steps that remove a damaged version in place. A broken page has none."""
        if self._is_old_version():
            steps = give_up_history(machine, self._context.store.revision)
            return under(GIVE_UP_VALUE.condition, steps)
        return [GIVE_UP_VALUE] if self._key_to_give_up() else []

    def _advice_without_source(self, machine: Machine) -> list[Step]:
        if not self._resync.may_salvage:
            return find_newest_data(machine)
        if (failed := self._resync.failed_rebuild) is None or not failed.would_repeat():
            text = "rebuild the store, which is refused if it would lose a key"
            return [Step(text, machine.kvshim("repair"), machine, needs=Needs.RUNNING_NODE)]
        steps = way_out(failed.error, machine)
        if isinstance(failed.error, BelowGrade) or self._machine.is_stuck:
            return steps
        in_place = self._give_up(machine)
        return [*steps, *(replace(step, condition="if that is not possible") for step in in_place)]

    def _advice(self, name: str) -> list[Step]:
        machine = own_machine(self._context.data_dir, name=name)
        if not self._resync.has_source:
            return self._advice_without_source(machine)
        if self._self_repair.state is RepairState.BLOCKED:
            command = machine.kvshim("repair")
            return [Step("replace it anyway", command, machine, needs=Needs.RUNNING_NODE)]
        if self._self_repair.state is RepairState.SHARED:
            return self._merge.advice()
        fix, otherwise = Step("fix that, and kvshim tries again"), find_newest_data(machine)
        if self.is_withdrawn and (store_bytes := self._unfitting_bytes()):
            fix, *otherwise = make_room_for_copy(machine, store_bytes)
        if self.is_withdrawn and (absent := self._voters_needed_first()):
            keep = (
                f"keep {name} running until {absent} is back or replaced, since the quorum needs"
                " its vote"
            )
            return [fix, Step(keep)]
        retry = [fix, *under("if that is not possible", otherwise)]
        return [*retry, *self._give_up(machine)] if self._context.registry.is_sole_voter else retry

    def _unfitting_bytes(self) -> int:
        """The size of the store, if the disk has no room for a second one; otherwise 0."""
        size = self._context.store.backend.bytes_in_use
        with suppress(OSError):
            return size if self._context.disk_usage().free < size else 0
        return 0

    def _voters_needed_first(self) -> str:
        """The unreachable voters, if the cluster has a quorum only with this member."""
        registry, reached = self._context.registry, self._peers.reached()
        voters = [member for member in registry.members if not member.learner]
        ids = [member.id for member in voters]
        if keeps_majority(ids, reached) and not keeps_majority(ids, reached - {registry.own_id}):
            return " or ".join(name_or_id(m.name, m.id) for m in voters if m.id not in reached)
        return ""

    def jobs(self) -> Sequence[Job]:
        return self._self_repair.run(), self._release_clients(), clear_removed_alarms(self._context)

    def starting_jobs(self) -> Sequence[Job]:
        return (self._self_repair.run_while_starting(),)

    async def stop(self) -> None:
        await self._sharing.stop()
        await self._resync.stop()

    def admin_handlers(self) -> Sequence[AdminHandler]:
        return (admin.REPAIR.answered_by(self._repair.admin),)
