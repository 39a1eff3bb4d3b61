"""Counters of what this member exchanged with each other one since its process started.

Plain numbers, written on the event loop and readable on any thread.
"""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum

from raft.types import MemberId


class Timed(Enum):
    """What the transport measures; see `TransportHooks.timed`."""

    ROUND_TRIP = "a ping and its answer"
    SNAPSHOT_SENT = "a snapshot, from its first byte until the other side had taken it"
    SNAPSHOT_RECEIVED = "a snapshot that came in, until it was taken"
    SNAPSHOT_SYNCED = "making the file of a snapshot that came in durable"


class Transfers:
    """Snapshots in one direction."""

    __slots__ = ("done", "failed", "under_way")

    def __init__(self) -> None:
        self.under_way = 0
        self.done = 0
        self.failed = 0

    @contextmanager
    def track(self, on_done: Callable[[float], None]) -> Iterator[None]:
        """Count one snapshot; `on_done` gets the duration in seconds if it arrived."""
        clock = asyncio.get_running_loop().time
        began = clock()
        self.under_way += 1
        try:
            yield
        except BaseException:
            self.failed += 1
            raise
        else:
            self.done += 1
            on_done(clock() - began)
        finally:
            self.under_way -= 1


class Traffic:
    """Between this member and one other. Bytes are those of frames, on all connections."""

    __slots__ = (
        "received_bytes",
        "received_failures",
        "sent_bytes",
        "sent_failures",
        "snapshots_in",
        "snapshots_out",
    )

    def __init__(self) -> None:
        self.sent_bytes = 0
        self.received_bytes = 0
        self.sent_failures = 0
        """Messages that were dropped, because there was no connection or the queue was full."""
        self.received_failures = 0
        """Connections of the member that ended by an error in what came on them."""
        self.snapshots_in = Transfers()
        self.snapshots_out = Transfers()


class TrafficByMember:
    """The traffic with every member; that of a removed one stays until `forget`."""

    def __init__(self) -> None:
        self._members: dict[MemberId, Traffic] = {}

    def of(self, member: MemberId) -> Traffic:
        """The traffic with one member."""
        found = self._members.get(member)
        if found is None:
            found = self._members[member] = Traffic()
        return found

    def forget(self, member: MemberId) -> None:
        """Drop the counters of a member that has left."""
        self._members.pop(member, None)

    def all(self) -> dict[MemberId, Traffic]:
        """The traffic by member; any thread."""
        return self._members.copy()
