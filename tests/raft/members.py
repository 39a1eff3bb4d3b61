"""A state machine and a network for members in one process."""

import asyncio
import threading
from collections.abc import Callable, Sequence
from pathlib import Path

from raft.core.messages import Message
from raft.interface import Entry, Index, Membership, SnapshotMeta
from raft.options import NodeOptions
from raft.raft_log import RaftLog

QUICK = NodeOptions(tick_seconds=0.02)


class Net:
    """Delivers messages between members on one loop, except to and from the members in `cut`.

    For a pair (sender, receiver) in `no_way` it returns the messages as not sent.
    """

    def __init__(self) -> None:
        self.nodes: dict[int, RaftLog] = {}
        self.cut: set[int] = set()
        self.no_way: set[tuple[int, int]] = set()

    def send(self, messages: Sequence[Message]) -> Sequence[Message]:
        dropped: list[Message] = []
        for message in messages:
            target = self.nodes.get(message.to)
            if (message.sender, message.to) in self.no_way:
                dropped.append(message)
            elif target is not None and not self.cut & {message.to, message.sender}:
                target.received([message])
        return dropped


class Machine:
    """Remembers its entries; `durable` is its durable index."""

    def __init__(self, applied: int = 0, voters: Sequence[int] = (2,)) -> None:
        self.applied = Index(applied)
        self.voters = voters
        self.tell: Callable[[Index], None] = lambda _: None
        self.durable = Index(0)
        self.batches: list[list[Entry]] = []
        self.gate = threading.Event()
        self.gate.set()
        self.changed = threading.Condition()

    @property
    def commands(self) -> list[bytes]:
        return [entry.data for batch in self.batches for entry in batch if entry.data]

    def apply(self, entries: Sequence[Entry]) -> None:
        self.gate.wait()
        with self.changed:
            for entry in entries:
                assert entry.index == self.applied + 1
                self.applied = entry.index
            self.batches.append(list(entries))
            self.changed.notify_all()
        self.tell(self.applied)

    def is_quick(self) -> bool:
        return self.gate.is_set()

    def applied_index(self) -> Index:
        return self.applied

    def durable_index(self) -> Index:
        return self.durable

    def membership(self) -> Membership:
        return Membership.of(self.voters)

    def pending_bytes(self) -> int:
        return 0

    def copy(self, path: Path) -> SnapshotMeta:
        raise NotImplementedError

    def accept(self, path: Path, snapshot: SnapshotMeta) -> int:
        raise NotImplementedError

    def install(self, generation: int, snapshot: SnapshotMeta) -> None:
        raise NotImplementedError

    async def wait_for(self, index: int) -> None:
        def wait() -> bool:
            with self.changed:
                return self.changed.wait_for(lambda: self.applied >= index, timeout=10)

        assert await asyncio.to_thread(wait), f"stuck at {self.applied}"
