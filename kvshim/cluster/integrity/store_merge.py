"""`kvshim repair` where no store is whole: a member completes its own from the others' versions.

The new store is installed only if it lacks nothing, so that the others can copy it. Otherwise the
attempt shows what no member holds, and advice gives up only that. Event loop.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from kvshim.advice.damage_steps import GIVE_UP_VALUE, give_up_history, salvage_with_members
from kvshim.advice.detection import own_machine
from kvshim.advice.machine import Machine
from kvshim.base.advice import Needs, Step, under
from kvshim.base.damaged_key import describe_key
from kvshim.base.errors import DamagedRow, KvshimError, MemberRefused, StorageError
from kvshim.cluster.integrity.copy_sources import CopySources, other_holders
from kvshim.cluster.integrity.donations import find_donors, read_part
from kvshim.cluster.integrity.majority import OUTVOTED
from kvshim.cluster.integrity.resync import RepairError, Resync, SharedDamage
from kvshim.cluster.integrity.store_check import OwnStore
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.integrity_messages import VersionsPart, VersionsRequest
from kvshim.cluster.membership.member_calls import INTACT_VERSIONS, MemberCalls
from kvshim.store.backend.datadir import RAFT_NAME
from kvshim.store.backend.repairs import Part, recorded_repairs
from kvshim.store.mvcc.view import ReadView
from kvshim.store.salvage.report import BelowGrade, Grade, LossKind, Report, Unsalvageable
from raft.interface import LogError

MERGED: Final = "rebuilt the store from the intact versions of all members"


@dataclass(frozen=True, slots=True)
class _Shortfall:
    """A failed merge. It holds until the store is replaced or compacted."""

    store: tuple[Path, int]
    report: Report | None
    answered: Sequence[str]
    silent: Sequence[str]


class StoreMerge:
    """Merges on the operator's command, and gives this member's versions to others that do."""

    def __init__(
        self,
        context: MemberContext,
        calls: MemberCalls,
        resync: Resync,
        sources: CopySources,
        store: OwnStore,
    ) -> None:
        self._context, self._calls = context, calls
        self._resync, self._sources, self._store = resync, sources, store
        self._last_shortfall: _Shortfall | None = None
        calls.answer(INTACT_VERSIONS, self._donate)

    async def repairs_damage(self) -> bool:
        """Is the store damaged, or not yet compared after that? Not if a majority outvoted it."""
        for record in await asyncio.to_thread(recorded_repairs, self._context.data_dir):
            if record.part is Part.STORE and not record.action:
                return not record.finding.startswith(OUTVOTED)
        return self._store.is_damaged

    async def _donate(self, request: VersionsRequest) -> VersionsPart:
        context = self._context
        if context.log.status().refusal:
            raise MemberRefused("its history differs from its leader's")
        if context.alarms.own_corrupt and not await self.repairs_damage():
            raise MemberRefused("its CORRUPT alarm is active")
        return await context.reader.on_thread(partial(read_part, context.store, request))

    async def run(self) -> int:
        """Replace the store, clear the alarm, and return the revision.

        Raises `RepairError`, `RequestError`.
        """
        try:
            await self._resync.run_next("no member has a whole store", self._merge)
        except SharedDamage as error:
            finding = error.finding
            if keys := ", ".join(map(describe_key, self._keys_to_give_up() or ())):
                finding += f". No member that answered has {keys}"
            raise RepairError(finding).with_advice(self.advice()) from error
        # No damaged member takes part in a comparison, and none copies a store under its alarm.
        await self._context.proposals.change_corrupt(self._context.registry.own_id, raised=False)
        return self._context.store.revision

    async def _merge(self) -> str:
        context, self._last_shortfall = self._context, None
        log_path, committed = context.data_dir / RAFT_NAME, context.log.status().commit_index
        donors = await find_donors(self._calls, other_holders(context), log_path, committed)
        try:
            await self._sources.from_own_rows(Grade.WHOLE, donors)
        except (KvshimError, LogError) as error:
            if isinstance(error, BelowGrade | Unsalvageable):
                self._last_shortfall = _Shortfall(
                    self._store_state,
                    error.report if isinstance(error, BelowGrade) else None,
                    answered=[donor.name for donor in donors if not donor.is_silent],
                    silent=[donor.name for donor in donors if donor.is_silent],
                )
            raise SharedDamage(f"nothing was changed, because {error}") from error
        return MERGED

    # -- advice

    @property
    def _store_state(self) -> tuple[Path, int]:
        return self._context.store.backend.path, self._context.store.compact_revision

    @property
    def _shortfall(self) -> _Shortfall | None:
        last = self._last_shortfall
        return last if last and last.store == self._store_state else None

    def key_to_give_up(self) -> str:
        """The first key that no member could give, as a phrase; empty if none is known."""
        return describe_key(keys[0]) if (keys := self._keys_to_give_up()) else ""

    def advice(self) -> list[Step]:
        """For a damaged member that finds no copy, since others are damaged too."""
        machine = own_machine(self._context.data_dir, name=own_name(self._context))
        if (shortfall := self._shortfall) is None:
            return [_repair(machine, "rebuild the store from the intact versions of all members")]
        steps, conditions = [], []
        if silent := " and ".join(shortfall.silent):
            text = f"start, reconnect or upgrade {silent}, which may have what is missing"
            steps += [Step(text), _repair(machine, "try again")]
            conditions.append(f"if you give up the data of {silent}")
        if answered := " and ".join(shortfall.answered):
            text = (
                f"try the same repair on {answered}, unless you already have; if all of them fail,"
                " follow the steps of the member that loses least"
            )
            steps.append(Step(text))
            conditions.append("if it fails on every member")
        return [*steps, *under(", and ".join(conditions), self._last_resort(machine))]

    def _last_resort(self, machine: Machine) -> list[Step]:
        if (keys := self._keys_to_give_up()) is None:
            return salvage_with_members(machine)
        if keys:
            steps = [Step(GIVE_UP_VALUE.text, loses="the named keys, and all earlier revisions")]
        else:
            steps = give_up_history(machine, self._context.store.revision)
        return [*steps, _repair(machine, "repair the remaining damage")]

    def _keys_to_give_up(self) -> list[bytes] | None:
        """The keys to overwrite before a compaction; None if that is impossible or not enough."""
        report = self._shortfall.report if self._shortfall else None
        if report is None or report.grade is Grade.INFERRED or self._resync.is_stuck:
            return None
        if any(count for kind, count in report.counts.items() if kind is not LossKind.KEY):
            return None
        keys = [loss.keys.start for loss in report.losses if loss.keys is not None]
        try:
            with self._context.store.read_short() as view:
                return [key for key in keys if _is_still_damaged(view, key)]
        except StorageError:  # a write to a key on a broken page would hang
            return None


def _is_still_damaged(view: ReadView, key: bytes) -> bool:
    try:
        view.get(key)
    except DamagedRow:
        return True
    return False


def _repair(machine: Machine, text: str) -> Step:
    return Step(text, machine.kvshim("repair"), machine, needs=Needs.RUNNING_NODE)
