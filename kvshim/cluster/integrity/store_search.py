"""Where a member gets a copy of its store, and how long it waits for one.

    1. the leader
    2. any other member whose store this member's log continues
    3. the backups, unless a member has entries that this log lacks

A start (`repairs.store_peers`) and a running member (`cluster.integrity.copy_sources`)
differ only in how they reach the members, and in what they do with the copy. Event loop.

docs/design/repair.md has the reasons.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import Any, Final

from kvshim.base.component import cancel_and_wait
from kvshim.base.errors import KvshimError, StorageError
from kvshim.cluster.integrity.store_sharing import STORE_DAMAGED, OtherHistory, compare_logs
from kvshim.cluster.membership.integrity_messages import StoreRequest
from kvshim.cluster.membership.member_calls import SEND_STORE, SHARE_STORE, MemberCalls
from raft.interface import LogError, MemberId
from raft.transport import CallRefused, PeerTransport

POLL_SECONDS: Final = 0.5

ASK_AGAIN_SECONDS: Final = 5.0
"""A repeated request shows whether the sender is alive, and restarts a transfer that has failed."""

IDLE_SECONDS_MAX: Final = 60.0
SLOW_DISK_BYTES_PER_SECOND: Final = 1 << 20
"""While nothing arrives, a sender has that long, plus the time to copy the store at this rate."""

_FAILURES: Final = (KvshimError, LogError, CallRefused, OSError)


class NoCopy(KvshimError):
    """Why each source has failed."""


class SourceDamaged(NoCopy):
    """One of the reasons is that another member's store is damaged too."""


class StoreSearch[Copy](ABC):
    """One search for a copy of about `store_bytes`.

    A member is not asked again after a `StorageError` or `OtherHistory`.
    """

    def __init__(
        self, calls: MemberCalls, transport: PeerTransport, log_path: Path, store_bytes: int
    ) -> None:
        self._calls, self._transport, self._log_path = calls, transport, log_path
        self._idle_seconds_max = IDLE_SECONDS_MAX + store_bytes / SLOW_DISK_BYTES_PER_SECOND
        self._reasons: dict[int | str, str] = {}
        """By member or other source, why it has not provided a copy."""
        self._rejected: set[int] = set()
        self._damaged: set[int] = set()
        """The members whose last refusal said so. They are asked again: they may be repaired."""
        self._disputes_log = False
        """Has a member applied entries that this log lacks?"""

    @property
    def reasons(self) -> str:
        """The state of each source, for the operator."""
        reasons = [
            f"{source if isinstance(source, str) else self._name_of(source)}: {reason}"
            for source, reason in self._reasons.items()
        ]
        return "; ".join(reasons) or "no other member has answered"

    async def find(
        self,
        from_backups: Callable[[], Awaitable[Copy]] | None,
        *,
        connect_seconds: float,
        wait_seconds: float,
    ) -> Copy:
        """Try the sources in order. Raises `NoCopy`.

        Members have `connect_seconds` before the backups are used, and `wait_seconds` in all.
        """
        clock = asyncio.get_running_loop().time
        began = clock()
        while True:
            waited = clock() - began
            if (copy := await self._from_members()) is not None:
                return copy
            if waited >= connect_seconds:
                if from_backups is not None and not self._disputes_log:
                    self._reasons["backups"] = "they are being read"
                    try:
                        return await from_backups()
                    except _FAILURES as error:
                        self._reasons["backups"], from_backups = str(error), None
                if not self.has_candidates or waited >= wait_seconds:
                    failure = SourceDamaged if self._damaged else NoCopy
                    raise failure(self.reasons)
            await asyncio.sleep(POLL_SECONDS)

    async def _from_members(self) -> Copy | None:
        members = sorted(await self._members() - self._rejected)
        surveys = (self._try(member, self._survey(member)) for member in members)
        answers = await asyncio.gather(*surveys)
        applied = {
            member: index
            for member, index in zip(members, answers, strict=True)
            if index is not None
        }
        for member in filter(self._may_lead, applied):
            if copy := await self._try(member, self._copy_from(member, as_leader=True)):
                return copy
        others = {
            member: index
            for member, index in applied.items()
            if member not in self._rejected and self._may_share(member)
        }
        for member in self._within_log(others):
            if copy := await self._try(member, self._copy_from(member, as_leader=False)):
                return copy
        return None

    def _within_log(self, applied: dict[int, int]) -> list[int]:
        """The members whose last applied entry is in this log."""
        compacted, last = self._log_bounds()
        members = []
        for member, index in applied.items():
            if index > last:
                self._disputes_log = True
                self._reasons[member] = "it does not lead, and is ahead of this member's log"
            elif not index:
                self._reasons[member] = "it does not lead, and has no data"
            elif index < compacted:
                self._reasons[member] = "it lags behind the start of this member's log"
            else:
                members.append(member)
        return members

    async def _try[T](self, member: int, step: Awaitable[T]) -> T | None:
        """Run a step with a member. After a failure, note what that shows, and return None."""
        try:
            return await step
        except _FAILURES as error:
            self._reasons[member] = str(error) or "no answer"
            if isinstance(error, OtherHistory):
                self._disputes_log = True
            if isinstance(error, OtherHistory | StorageError):
                self._rejected.add(member)
            if isinstance(error, CallRefused) and error.code == STORE_DAMAGED:
                self._damaged.add(member)
            else:
                self._damaged.discard(member)
            return None

    # -- for subclasses

    async def _compare(self, member: int, committed: int, last: int) -> int:
        """A member's applied index, by `compare_logs`."""
        return await compare_logs(self._calls, member, self._log_path, committed, last)

    def _require_whole_log(self) -> None:
        """Raise `OtherHistory` if a member has entries that this log lacks.

        For a sole voter: nobody refills its log, so then no copy is lossless.
        """
        if self._disputes_log:
            raise OtherHistory("it lacks writes that another member has, and so does this log")

    async def _receive[T](
        self,
        member: int,
        request: StoreRequest,
        arrival: Coroutine[Any, Any, T],
        *,
        as_leader: bool,
    ) -> T:
        """Ask a member for its store until `arrival` returns. A transfer may take any time."""
        clock = asyncio.get_running_loop().time
        arriving = asyncio.create_task(arrival)
        idle_seconds, ask_at = 0.0, clock()
        self._transport.take_storage_failure(MemberId(member))  # that of an earlier attempt
        try:
            while idle_seconds < self._idle_seconds_max:
                if clock() >= ask_at:
                    try:
                        await self._calls.ask(
                            member, SEND_STORE if as_leader else SHARE_STORE, request
                        )
                    except _FAILURES:
                        if not arriving.done():
                            raise
                    self._reasons[member] = "it is sending its store"
                    ask_at = clock() + ASK_AGAIN_SECONDS
                await asyncio.wait([arriving], timeout=POLL_SECONDS)
                if arriving.done():
                    return arriving.result()
                if failure := self._transport.take_storage_failure(MemberId(member)):
                    raise StorageError(failure)
                if self._transport.is_receiving_snapshot():
                    ask_at = clock() + ASK_AGAIN_SECONDS
                else:
                    idle_seconds += POLL_SECONDS
        finally:
            await cancel_and_wait(arriving)
        raise StorageError("its store did not arrive: see its log, and check both disks for space")

    def _may_lead(self, _member: int, /) -> bool:
        """Is it worth asking a member for the leader's store?"""
        return True

    def _may_share(self, _member: int, /) -> bool:
        """May its store be taken although it does not lead?"""
        return True

    @property
    @abstractmethod
    def has_candidates(self) -> bool:
        """Is a member known that may yet provide a copy?"""

    @abstractmethod
    async def _members(self) -> AbstractSet[int]:
        """The members to ask now."""

    @abstractmethod
    def _name_of(self, member: int) -> str:
        """A member, for the operator."""

    @abstractmethod
    def _log_bounds(self) -> tuple[int, int]:
        """The last compacted entry of this member's log, and its last entry."""

    @abstractmethod
    async def _survey(self, member: int) -> int:
        """A member's applied index, by `_compare`."""

    @abstractmethod
    async def _copy_from(self, member: int, *, as_leader: bool) -> Copy:
        """Get a member's store by `_receive`, and check it."""
