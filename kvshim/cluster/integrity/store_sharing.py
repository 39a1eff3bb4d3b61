"""Sends this member's store to one that repairs its own, whether or not this one leads.

Every store holds only committed entries, so any member's will do if it is of the same history. The
receiver checks that with `compare_logs`, and then calls `SEND_STORE` or `SHARE_STORE`. Event loop.
"""

import asyncio
from pathlib import Path
from typing import Final

from kvshim.admin.calls import Empty
from kvshim.base.errors import KvshimError, MemberIsNotLeader, MemberRefused
from kvshim.cluster.integrity.store_check import OwnStore, why_unfit
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import AppliedEntries, StoreRequest
from kvshim.cluster.membership.member_calls import (
    APPLIED_ENTRIES,
    SEND_STORE,
    SHARE_STORE,
    MemberCalls,
)
from kvshim.cluster.membership.peers import Peers
from kvshim.logs import LogEvent
from kvshim.store.apply.generations import REJECTED
from kvshim.store.backend.datadir import RAFT_NAME
from raft.core.messages import InstallSnapshot
from raft.core.ready import SnapshotOrder
from raft.history import EntryMark, Evidence, compare_histories
from raft.interface import Index, LogError, MemberId, NotLeader, StateMachine
from raft.raft_log import RaftLog
from raft.snapshots import SnapshotSender
from raft.storage.log_reader import marks_in
from raft.transport.options import CallPeer, CallRefused

COMPARED_ENTRIES: Final = 8
"""At least this many are compared, since the last ones may be uncommitted."""

STORE_DAMAGED: Final = "store-damaged"
"""The code of a `CallRefused` from a member that will not send its store for that reason."""


class OtherHistory(KvshimError):
    """A member's data does not continue this member's log."""


async def compare_logs(
    calls: MemberCalls, member: int, log_path: Path, committed: int, last: int
) -> int:
    """Compare the last entries up to `last` that a member has applied with this member's log.

    Returns its applied index. Raises `OtherHistory`, and as `MemberCalls.ask` does.
    """
    theirs = await calls.ask(member, APPLIED_ENTRIES, last)
    ours = await asyncio.to_thread(marks_in, log_path, min(last, theirs.applied), COMPARED_ENTRIES)
    applied = Evidence([EntryMark(*mark) for mark in theirs.entries])
    if (histories := compare_histories(Evidence(ours, committed), applied)).is_forked:
        raise OtherHistory(f"its history differs from this member's at entry {histories.index}")
    return theirs.applied


class StoreSharing:
    """Sends this member's store on request. It is the `SnapshotUser` of a sender of its own."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: StateMachine,
        log: RaftLog,
        store: OwnStore,
    ) -> None:
        self._context = context
        self._log = log
        self._store = store
        self._sender = SnapshotSender(machine, peers.transport, self, context.data_dir)
        self._receivers: set[MemberId] = set()
        self._is_stopped = False
        peers.calls.answer(APPLIED_ENTRIES, self._applied_entries)
        peers.calls.answer(SEND_STORE, self._send_as_leader)
        peers.calls.answer_caller(SHARE_STORE, self._share)

    async def stop(self) -> None:
        """Abort the transfers."""
        self._is_stopped = True
        await self._sender.stop()

    async def _applied_entries(self, last: int) -> AppliedEntries:
        applied, log_path = self._context.store.applied_index, self._context.data_dir / RAFT_NAME
        try:
            marks = await asyncio.to_thread(
                marks_in, log_path, min(last, applied), COMPARED_ENTRIES
            )
        except LogError as error:
            raise MemberRefused(str(error)) from error
        return AppliedEntries(applied, [(mark.index, mark.term, mark.crc) for mark in marks])

    def _require_fit(self) -> None:
        if reason := why_unfit(self._context, self._store):
            raise CallRefused(STORE_DAMAGED if self._store.is_damaged else "refused", reason)
        if self._context.alarms.own_corrupt:
            raise MemberRefused("its CORRUPT alarm is active")

    async def _send_as_leader(self, request: StoreRequest) -> Empty:
        self._require_fit()
        try:
            self._log.offer_store(MemberId(request.member), Index(request.applied))
        except NotLeader:
            raise MemberIsNotLeader from None
        return Empty()

    async def _share(self, request: StoreRequest, caller: CallPeer) -> Empty:
        if request.member != caller.member_id:
            raise MemberRefused("a member may request a store only for itself")
        if self._is_stopped:
            raise MemberRefused("it is stopping")
        self._require_fit()
        to, term = MemberId(request.member), self._context.log.status().term
        if to not in self._receivers:
            self._receivers.add(to)
            self._sender.send(SnapshotOrder(to, term, Index(request.applied)))
        return Empty()

    def snapshot_is_due(self, order: SnapshotOrder) -> bool:
        """True: the store is valid in any term."""
        return True

    def snapshot_may_resume(self, order: SnapshotOrder) -> bool:
        """False: a receiver that restarts makes a new request."""
        return False

    def is_voter(self, member: MemberId) -> bool:
        """True, so that only one copy exists at a time."""
        return True

    def snapshot_sent(self, order: SnapshotOrder, index: Index, reason: str) -> None:
        """A transfer has ended. `reason` says why it failed, in the receiver's words."""
        self._receivers.discard(order.to)
        if REJECTED in reason:
            self._context.store_doubted.set()
        if reason:
            self._context.logger.warn(
                LogEvent.STORE_NOT_SHARED, member_id=f"{order.to:x}", reason=reason
            )

    def snapshot_ready(self, message: InstallSnapshot, generation: int) -> None:
        """Not called: this sender receives nothing."""

    def snapshot_refused(self, reason: str) -> None:
        """Not called either."""
