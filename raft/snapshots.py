"""Copies and sends snapshots that the leader's core orders, and accepts those that arrive.

Event loop; copying and checking run on threads. One snapshot is copied and sent to a voter at a
time, and one to another member: many new members need no more disk space than one, and a voter does
not wait for them.
"""

import asyncio
from collections.abc import Awaitable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Protocol

from raft.core.messages import InstallSnapshot
from raft.core.ready import SnapshotOrder
from raft.interface import Index, LogError, MemberId, SnapshotMeta, StateMachine, Term
from raft.snapshot_names import OUTGOING
from raft.transport.interrupted import TransferInterrupted
from raft.types import SnapshotCancelled

APPLY_SECONDS_MAX: Final = 10.0
"""How long a copy may wait until the store has applied the entries that it must hold."""

APPLY_POLL_SECONDS: Final = 0.02

REFUSED_SECONDS: Final = 10.0
"""The pause after a member has refused a snapshot: each copies the whole store."""

_FAILURES: Final = (OSError, LogError, RuntimeError)
"""`TimeoutError` is an `OSError`. `asyncio.to_thread` raises `RuntimeError` without a thread."""


class SnapshotCarrier(Protocol):
    """The part of a transport that sends files."""

    async def send_snapshot(
        self, to: MemberId, term: Term, snapshot: SnapshotMeta, path: Path
    ) -> None:
        """Return when the receiver has accepted the whole file. Raises `OSError`, `LogError`."""


class SnapshotUser(Protocol):
    """The member that orders and installs snapshots."""

    def snapshot_is_due(self, order: SnapshotOrder) -> bool:
        """Is the order's term still current? Its receiver ignores the snapshot otherwise."""

    def snapshot_may_resume(self, order: SnapshotOrder) -> bool:
        """Would its receiver still need this very snapshot after a restart?"""

    def is_voter(self, member: MemberId) -> bool:
        """Is the member a voter?"""

    def snapshot_sent(self, order: SnapshotOrder, index: Index, reason: str) -> None:
        """An order has ended; `reason` is empty when the snapshot arrived."""

    def snapshot_ready(self, message: InstallSnapshot, generation: int) -> None:
        """A received snapshot is ready for use, as `generation` of the store."""

    def snapshot_refused(self, reason: str) -> None:
        """A received snapshot cannot be used."""


class SnapshotSender:
    """Sends and accepts snapshots."""

    def __init__(
        self, machine: StateMachine, carrier: SnapshotCarrier, user: SnapshotUser, directory: Path
    ) -> None:
        self._machine = machine
        self._carrier = carrier
        self._user = user
        self._directory = directory
        self._send_locks = {True: asyncio.Lock(), False: asyncio.Lock()}
        """One for voters, and one for others."""
        self._copy_lock = asyncio.Lock()
        """A copy checks the free space before it begins, and must see all of the previous one."""
        self._refused: dict[MemberId, float] = {}
        """When members have refused a snapshot, by the loop's clock."""
        self._tasks: set[asyncio.Task[None]] = set()

    def clean(self) -> None:
        """Remove copies that an earlier process left behind; blocks."""
        for path in self._directory.glob("snapshot-*"):
            if OUTGOING.fullmatch(path.name):
                path.unlink(missing_ok=True)

    def send(self, order: SnapshotOrder) -> None:
        """Copy the store and send it; always ends with `SnapshotUser.snapshot_sent`."""
        self._spawn(self._send(order))

    async def accept(self, message: InstallSnapshot, path: Path) -> None:
        """Make a received, verified file a generation of the store.

        `SnapshotUser.snapshot_ready` follows. Raises `LogError` when the file cannot be used.
        After `SnapshotCancelled` the file stays with the caller.
        """
        try:
            generation = await asyncio.to_thread(self._machine.accept, path, message.snapshot)
        except SnapshotCancelled:
            raise
        except _FAILURES as error:
            await _remove(path)
            self._user.snapshot_refused(str(error))
            raise LogError(str(error)) from error
        self._user.snapshot_ready(message, generation)

    async def stop(self) -> None:
        """Cancel the transfers under way."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _send(self, order: SnapshotOrder) -> None:
        path = self._directory / f"snapshot-to-{order.to:016x}.tmp"
        index, reason = Index(0), "this member is stopping"
        try:
            await self._pause_after_refusal(order.to)
            async with self._send_locks[self._user.is_voter(order.to)]:
                if not self._user.snapshot_is_due(order):
                    raise OSError("the term changed before the snapshot was sent")
                await self._applied(order.index)
                try:
                    await asyncio.to_thread(path.unlink, missing_ok=True)
                    async with self._copy_lock:
                        snapshot = await asyncio.to_thread(self._machine.copy, path)
                    index = snapshot.index
                    await self._deliver(order, snapshot, path)
                finally:  # under the lock: the member's next order uses the same path
                    await _remove(path)
            reason = ""
        except _FAILURES as error:
            reason = str(error) or type(error).__name__
            if isinstance(error, LogError):  # retrying at once would fail too
                self._refused[order.to] = asyncio.get_running_loop().time()
        finally:
            self._user.snapshot_sent(order, index, reason)

    async def _deliver(self, order: SnapshotOrder, snapshot: SnapshotMeta, path: Path) -> None:
        """Keep the copy for a receiver that restarts, unless another order may be waiting."""
        sending: Awaitable[None] = self._carrier.send_snapshot(order.to, order.term, snapshot, path)
        while True:
            try:
                return await sending
            except TransferInterrupted as interrupted:
                if len(self._tasks) > 1 or not self._user.snapshot_may_resume(order):
                    raise
                sending = interrupted.resume()

    async def _pause_after_refusal(self, member: MemberId) -> None:
        if (refused_at := self._refused.pop(member, None)) is not None:
            until = refused_at + REFUSED_SECONDS
            await asyncio.sleep(until - asyncio.get_running_loop().time())

    async def _applied(self, index: Index) -> None:
        async with asyncio.timeout(APPLY_SECONDS_MAX):
            # The store does not notify this loop. Snapshots are rare, so polling is cheap enough.
            while self._machine.applied_index() < index:  # noqa: ASYNC110
                await asyncio.sleep(APPLY_POLL_SECONDS)

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


async def _remove(path: Path) -> None:
    with suppress(*_FAILURES):
        await asyncio.to_thread(path.unlink, missing_ok=True)
