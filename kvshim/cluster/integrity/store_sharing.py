"""Gets a store from a member that does not lead, such as the standby of a sole voter (ADR 0043).

Every store holds only committed entries, so any member's will do if it is of the same history. The
receiver checks that with `compare_logs`, and then calls `SHARE_STORE`. Event loop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Final

from kvshim.admin.calls import Empty
from kvshim.base.errors import KvshimError, MemberRefused
from kvshim.cluster.membership.context import MemberContext
from kvshim.cluster.membership.integrity_messages import AppliedEntries, StoreRequest
from kvshim.cluster.membership.member_calls import APPLIED_ENTRIES, SHARE_STORE, MemberCalls
from kvshim.cluster.membership.peers import Peers
from kvshim.logs import LogEvent
from kvshim.store.backend.datadir import RAFT_NAME
from raft.core.messages import InstallSnapshot
from raft.core.ready import SnapshotOrder
from raft.core.types import Compacted
from raft.interface import Index, LogError, MemberId, StateMachine
from raft.snapshots import SnapshotSender
from raft.storage.log_reader import read_after
from raft.transport.options import CallPeer

COMPARED_ENTRIES: Final = 8
"""One is too few: a leader's first entry is empty, and so has the same checksum in any history."""


class OtherHistory(KvshimError):
    """A member's data does not continue this member's log."""


async def compare_logs(
    calls: MemberCalls, member: int, log_path: Path, committed: int, last: int
) -> int:
    """Compare the last entries up to `last` that a member has applied with this member's log.

    Returns its applied index. Raises `OtherHistory`, and as `MemberCalls.ask` does.
    """
    theirs = await calls.ask(member, APPLIED_ENTRIES, last)
    ours = await asyncio.to_thread(_last_entries, log_path, min(last, theirs.applied))
    for (index, term, crc), (_, own_term, own_crc) in zip(theirs.entries, ours, strict=False):
        is_other_entry = term == own_term and 0 != crc != own_crc != 0
        # After the commit index, a later leader may have replaced this member's entries.
        if is_other_entry or (term != own_term and index <= committed):
            raise OtherHistory(f"its history differs from this member's at entry {index}")
    return theirs.applied


def _last_entries(log_path: Path, last: int) -> list[tuple[int, int, int]]:
    """See `AppliedEntries.entries`. Blocks; raises `LogError`."""
    found = []
    for index in range(last, max(0, last - COMPARED_ENTRIES), -1):
        try:
            part = read_after(log_path, Index(index), Index(index), 0)
        except Compacted:
            break
        if part is None:
            raise LogError(f"{log_path} has no entry {index}")
        found.append((index, int(part.previous_term), part.previous_crc))
    return found


class StoreSharing:
    """Sends this member's store on request. It is the `SnapshotUser` of a sender of its own."""

    def __init__(
        self,
        context: MemberContext,
        peers: Peers,
        machine: StateMachine,
        is_damaged: Callable[[], bool],
    ) -> None:
        self._context = context
        self._is_damaged = is_damaged
        self._sender = SnapshotSender(machine, peers.transport, self, context.data_dir)
        self._receivers: set[MemberId] = set()
        self._is_stopped = False
        peers.calls.answer(APPLIED_ENTRIES, self._applied_entries)
        peers.calls.answer_caller(SHARE_STORE, self._share)

    async def stop(self) -> None:
        """Abort the transfers."""
        self._is_stopped = True
        await self._sender.stop()

    async def _applied_entries(self, last: int) -> AppliedEntries:
        applied, log_path = self._context.store.applied_index, self._context.data_dir / RAFT_NAME
        try:
            entries = await asyncio.to_thread(_last_entries, log_path, min(last, applied))
        except LogError as error:
            raise MemberRefused(str(error)) from error
        return AppliedEntries(applied, entries)

    async def _share(self, request: StoreRequest, caller: CallPeer) -> Empty:
        if request.member != caller.member_id:
            raise MemberRefused("a member may request a store only for itself")
        if self._is_stopped:
            raise MemberRefused("it is stopping")
        if self._context.alarms.own_corrupt or self._is_damaged():
            raise MemberRefused("its store is damaged too")
        to, term = MemberId(request.member), self._context.log.status().term
        if to not in self._receivers:
            self._receivers.add(to)
            self._sender.send(SnapshotOrder(to, term, Index(request.applied)))
        return Empty()

    def snapshot_is_due(self, order: SnapshotOrder) -> bool:
        """True: the store is valid in any term."""
        return True

    def is_voter(self, member: MemberId) -> bool:
        """True, so that only one copy exists at a time."""
        return True

    def snapshot_sent(self, order: SnapshotOrder, index: Index, reason: str) -> None:
        """See `SnapshotUser.snapshot_sent`."""
        self._receivers.discard(order.to)
        if reason:
            self._context.logger.warn(
                LogEvent.STORE_NOT_SHARED, member_id=f"{order.to:x}", reason=reason
            )

    def snapshot_ready(self, message: InstallSnapshot, generation: int) -> None:
        """Not called: this sender receives nothing."""

    def snapshot_refused(self, reason: str) -> None:
        """Not called either."""
