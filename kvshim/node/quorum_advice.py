"""A running member's part in finding the newest data. Event loop.

It records the member's setup, and tells others where its log ends. While the cluster has no leader,
it keeps a comparison ready, so that `kvshim status` never waits for a backup destination.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import Final

from kvshim.admin.status import Cause
from kvshim.advice.detection import own_machine
from kvshim.advice.member_steps import (
    only_on,
)
from kvshim.advice.node_setup import NodeSetup
from kvshim.advice.runners import Runner
from kvshim.base.advice import Step
from kvshim.base.component import first_of
from kvshim.base.errors import KvshimError
from kvshim.cluster.membership.context import MemberContext, own_name
from kvshim.cluster.membership.joined import Peer
from kvshim.cluster.membership.member_calls import LOG_END, LogEndReply, LogEndRequest
from kvshim.cluster.membership.peers import Peers
from kvshim.cluster.operator.forked_members import ForkedMembers
from kvshim.cluster.operator.leader_causes import last_resort
from kvshim.cluster.operator.member_causes import refuses_leader
from kvshim.cluster.operator.newest_data import End, RecoveryProcedure
from kvshim.logs import LogEvent
from kvshim.store.apply.members import founding_of
from kvshim.store.backend.datadir import RAFT_NAME
from raft.history import MARKS_MAX, EntryMark, Evidence, compare_histories
from raft.interface import LogError, LogStatus
from raft.storage.log_reader import marks_in
from raft.storage.summary import term_in
from raft.transport import CallRefused

LEADERLESS_SECONDS: Final = 3.0
"""An ordinary election ends sooner, and causes no comparison."""

REFRESH_SECONDS: Final = 60.0


class QuorumAdvice:
    """Answers `LOG_END`, and advises on a lost quorum or a fork.

    Does nothing on a front end, whose data is in PostgreSQL.
    """

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        awaits_refill: Callable[[], bool],
        is_damaged: Callable[[], bool],
    ) -> None:
        self._context = context
        self._peers = peers
        self._awaits_refill = awaits_refill
        self._is_damaged = is_damaged
        self._setup = NodeSetup.of(context.config)
        self._machine = own_machine(context.data_dir, self._setup)
        self._forked = ForkedMembers(context, peers)
        self._changed = asyncio.Event()
        self._advice: list[Step] = []
        self._compared: object = None
        if not context.config.datastore_endpoint:
            peers.calls.answer(LOG_END, self._log_end)
            context.leadership.on_change(self._changed.set)

    def causes(self) -> Iterator[Cause]:
        """The advice, unless the members or the log have changed since the comparison."""
        context, own_id = self._context, self._context.registry.own_id
        advice = self._advice if self._advice and self._compared == self._state() else []
        yield from self._forked.causes()
        if refusal := context.log.status().refusal:
            here = replace(self._machine, name=own_name(context))
            yield refuses_leader(here, own_id, refusal, advice or self._restart())
        elif advice:
            yield last_resort(advice, own_id)

    def _restart(self) -> list[Step]:
        """The advice for a member that would continue alone, now that its rival is gone."""
        log, name = self._context.log.status(), own_name(self._context)
        may_be_alone = self._context.registry.is_sole_voter or bool(log.membership.ballots)
        if log.fork is None or log.fork.conceded or not may_be_alone:
            return []
        if log.fork.leader in self._peers.reached():
            return []
        rival = f"member {log.fork.leader:x}"
        return [
            Step(f"start {rival}, so that kvshim status can compare the two histories"),
            Step(
                f"keep it stopped instead, and restart {name}",
                condition=f"if you know that {rival} ran on an old disk",
                loses=only_on(rival),
            ),
        ]

    async def run(self) -> None:
        """Run until cancelled."""
        context = self._context
        if context.config.datastore_endpoint:
            await asyncio.Event().wait()
        with suppress(KvshimError, OSError):  # a full disk is reported elsewhere
            await asyncio.to_thread(self._setup.record, context.data_dir)
        await first_of(self._keep_comparing(), self._forked.run())

    async def _keep_comparing(self) -> None:
        context = self._context
        now, due = asyncio.get_running_loop().time, 0.0
        while True:
            while context.leadership.has_leader:
                self._changed.clear()
                await self._changed.wait()
            await asyncio.sleep(LEADERLESS_SECONDS)
            state = self._state()
            is_outdated = state != self._compared or now() >= due
            if is_outdated and not self._peers.leader_id():
                advice = await self._compare()
                if context.log.status().fork is not None:
                    await self._forked.report_own(advice)
                self._advice, self._compared = advice, state
                due = now() + REFRESH_SECONDS

    def _state(self) -> object:
        """What a comparison depends on. When that changes, its advice is outdated."""
        peers, log = self._peers, self._context.log.status()
        return peers.leader_id(), set(peers.reached()), log.last_index, log.fork, self._is_damaged()

    async def _log_end(self, request: LogEndRequest) -> LogEndReply:
        """Where this member's log ends, and whether it contradicts the caller's entries."""
        context = self._context
        status, registry, end = context.log.status(), context.registry, End(0, 0)
        path = context.data_dir / RAFT_NAME
        logged: list[EntryMark] = []
        holds_data = any(member.id == registry.own_id for member in registry.holders)
        if holds_data and not context.alarms.own_corrupt and not self._is_damaged():
            try:
                end = await asyncio.to_thread(_durable_end, path, status)
                if 0 < request.index <= end.entry:
                    logged = await asyncio.to_thread(marks_in, path, request.index)
            except LogError, OSError:
                raise CallRefused("refused", "the log cannot be read") from None
        # Only a deposed leader's uncommitted entries may differ from a committed one.
        final = status.commit_index if end.term < request.term else None
        committed = [EntryMark(request.index, request.term, request.crc)]
        committed += [EntryMark(*mark) for mark in request.earlier[:MARKS_MAX] if len(mark) == 3]
        histories = compare_histories(Evidence(logged, final), Evidence(committed))
        return LogEndReply(
            term=end.term,
            index=end.entry,
            committed=min(status.commit_index, end.entry),
            awaits_refill=self._awaits_refill(),
            data_dir=self._machine.data_dir,
            is_service=self._machine.runner is Runner.SERVICE,
            runner=self._machine.runner,
            pod=self._machine.pod.address if self._machine.pod else "",
            contradicts=histories.is_forked,
            leads_pair=context.leadership.leads and bool(status.membership.ballots),
            has_fork=status.fork is not None,
        )

    async def _compare(self) -> list[Step]:
        """The advice; empty if it cannot be found now, so that the general advice remains."""
        context = self._context
        try:
            log = await self._log_end(LogEndRequest())
            committed = context.log.status().commit_index if self._is_damaged() else log.committed
            if committed <= 1:  # the cluster has not formed, or this member has no data
                return []
            await asyncio.to_thread(import_module, "kvshim.recovery.comparison.data_survey")
            from kvshim.backup.restore.candidates import OwnHistory
            from kvshim.recovery.comparison.data_survey import compare
            from kvshim.recovery.directory.local_data import LocalData

            with context.store.read_meta() as view:
                founding = founding_of(view)
            path, has_fork = context.data_dir, log.has_fork
            local = LocalData(
                path=path,
                member_id=context.registry.own_id,
                history=OwnHistory(
                    cluster_id=context.cluster_id,
                    founding=founding,
                    committed=committed,
                    log_path=path / RAFT_NAME,
                    has_fork=has_fork,
                ),
                members=[Peer.of(member) for member in context.registry.members],
                reached=committed,
                end=End(log.term, log.index) if log.index else None,
                is_recoverable=bool(log.index),
                is_pair=bool(context.log.status().membership.ballots),
            )
            compared = await compare(local, self._setup, self._peers.transport, own_name(context))
        except KvshimError, CallRefused, OSError, ImportError:
            return []
        except Exception as error:  # a bug in advice must not stop a member that has no quorum
            context.logger.error(LogEvent.FAULT, where="the advice", exc_info=error)
            return []
        pods = [member.name for member in context.registry.members] if self._machine.pod else []
        procedure = RecoveryProcedure(replace(compared, running=pods or ["all other members"]))
        if has_fork:
            return procedure.choice_of_history()
        return [] if compared.rejoin else procedure.last_resort()


def _durable_end(path: Path, status: LogStatus) -> End:
    """Where the log ends on the disk.

    The last entries may still be on their way to the disk. Raises `LogError`.
    """
    for index in (status.last_index, status.commit_index):
        if (term := term_in(path, index)) is not None:
            return End(term, index)
    return End(status.term, status.commit_index)
