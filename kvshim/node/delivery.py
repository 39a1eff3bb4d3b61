"""Passes each applied batch to the event loop, and to all who wait for it.

The order matters: watchers get a batch's events before its writers get their answers. Waiting reads
go last, since they may observe all of it.
"""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from threading import get_ident

from kvshim.admin.space import SpaceReport
from kvshim.admin.status_codes import StatusCode
from kvshim.advice.machine import Machine
from kvshim.base.text import name_or_id
from kvshim.base.types import Revision
from kvshim.cluster.leases.lessor import Lessor
from kvshim.cluster.membership.cluster_version import ClusterVersion
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.operator.alarm_causes import alarm_cause
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.cluster.upkeep.alarms import Alarms
from kvshim.cluster.upkeep.disk_space import DiskSpace
from kvshim.cluster.upkeep.idle_commit import IdleCommit
from kvshim.cluster.upkeep.physical_compaction import PhysicalCompaction
from kvshim.cluster.upkeep.quota import Quota
from kvshim.cluster.upkeep.reserve import ReserveState
from kvshim.node.reports import Reports
from kvshim.store.apply.outcome import (
    AlarmChanged,
    BatchOutcome,
    Outcome,
    PermissionsChanged,
    StoreReplaced,
)
from kvshim.store.watch.hub import Hub


@dataclass(slots=True)
class OutcomeDispatcher:
    """Distributes outcomes on the event loop; the thread that applies calls `post`."""

    loop: asyncio.AbstractEventLoop
    hub: Hub
    lessor: Lessor
    members: MemberRegistry
    version: ClusterVersion
    alarms: Alarms
    quota: Quota
    disk: DiskSpace
    proposer: Proposer
    reader: Reader
    physical: PhysicalCompaction
    idle_commit: IdleCommit
    reports: Reports
    on_fatal: Callable[[BaseException], None]
    loop_ident: int = field(default_factory=get_ident)

    def post(self, outcome: Outcome) -> None:
        """Hand over a batch, or a replaced store; any thread."""
        if get_ident() == self.loop_ident:  # the loop need not be woken
            self.loop.call_soon(self._dispatch, outcome)
        else:
            self.loop.call_soon_threadsafe(self._dispatch, outcome)

    def post_compacted(self, revision: Revision) -> None:
        """A compaction has removed its last row; apply thread."""
        self.reports.compacted(revision)
        self.loop.call_soon_threadsafe(self.physical.observe, revision)

    def _dispatch(self, outcome: Outcome) -> None:
        """Distribute an outcome, on the event loop. An error stops the node."""
        try:
            if isinstance(outcome, StoreReplaced):
                self._replaced(outcome)
            else:
                self._applied(outcome)
        except Exception as error:
            self.on_fatal(error)

    def _applied(self, outcome: BatchOutcome) -> None:
        self.hub.publish(outcome.revision, outcome.events, outcome.in_history)
        if outcome.effects:
            self.lessor.observe(outcome.effects)
            self.members.observe(outcome.effects)
            self.version.observe(outcome.effects)
            self._report(self.alarms.observe(outcome.effects), outcome.revision)
            self.quota.observe(self.alarms.own_nospace)
            if any(isinstance(effect, PermissionsChanged) for effect in outcome.effects):
                self.hub.end_forbidden_watches()
        self.quota.applied(outcome.events)
        self.proposer.resolve(outcome.answers)
        self.reader.advance(outcome.applied_index)
        self.idle_commit.observe(outcome.events, outcome.in_history)

    def _replaced(self, restored: StoreReplaced) -> None:
        """Reset all components to the state of a snapshot."""
        was_wrong = restored.was_wrong or self.alarms.own_corrupt
        self.hub.restored(restored.revision, was_wrong=was_wrong)
        self.lessor.restore(restored.leases)
        self.members.replace(restored.members)
        self.version.replace(restored.version)
        before, after = set(self.alarms.active), set(restored.alarms)
        changes = [AlarmChanged(*alarm, raised=alarm in after) for alarm in before ^ after]
        self._report(self.alarms.observe(changes), restored.revision)
        self.quota.observe(self.alarms.own_nospace)
        self.physical.observe(restored.compacted)
        self.proposer.store_replaced()
        self.reader.advance(restored.applied_index)

    def _report(self, changes: Sequence[AlarmChanged], revision: Revision) -> None:
        """Log changed alarms, each raised one with its remedy."""
        members, reserve = self.members.members, self.quota.reserve
        state = reserve.state() if reserve else ReserveState()
        guards_disk = self.members.is_indispensable or state.disk_is_low
        for change in changes:
            is_own = change.member == self.members.own_id
            name = next((m.name for m in members if m.id == change.member), "")
            cause = alarm_cause(
                change.alarm,
                name_or_id(name, change.member),
                change.member,
                revision,
                alone=len(members) == 1,
                space=SpaceReport(reserve_bytes=state.reserve_bytes),
                here=Machine(),
                disk=self.disk.usage if is_own and guards_disk else None,
            )
            advice = cause.advice
            if (
                cause.code == StatusCode.CORRUPT and len(members) > 1
            ):  # it depends on the others' stores
                advice = "run `kvshim status` on a member, and follow its advice"
            self.reports.alarm_changed(change, advice)
