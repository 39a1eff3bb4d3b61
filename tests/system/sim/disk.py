"""One member's simulated disk: the log, written in transactions that take time, and the store.

A crash keeps all completed transactions and a random number of those under way, in order and each
one whole. A power cut also returns the store to its last checkpoint; a killed process does not.
`MemoryDisk` is a model of this; `tests.system.sim.file_disk` uses the production log.
"""

from abc import ABC, abstractmethod
from collections import deque

from raft.core import HardState, Ready
from raft.core.log import LogView
from raft.history import Fork
from raft.interface import Index, Term
from tests.raft.core.memory_log import MemoryLog
from tests.system.sim.durability import Durable
from tests.system.sim.machine import Registers


class DiskFull(Exception):
    """A transaction had no disk space; the text is the operator's sentence."""


class Disk(ABC):
    """`store` has all applied entries; `checkpoint`, `log` and `hard_state` are durable."""

    def __init__(self, store: Registers) -> None:
        self.store = store
        self.full_stops = 0
        self.refill_term = Term(0)
        self.fork: Fork | None = None
        self.writing: deque[tuple[Ready, Registers | None]] = deque()

    @property
    @abstractmethod
    def log(self) -> LogView:
        """The log that the core reads."""

    @property
    @abstractmethod
    def hard_state(self) -> HardState:
        """The hard state as of the last start."""

    @property
    @abstractmethod
    def checkpoint(self) -> Registers:
        """The store after a power cut."""

    @abstractmethod
    def durable(self) -> Durable:
        """The log and the hard state after a power cut."""

    @abstractmethod
    def start(self) -> None:
        """Open the disk in a new process."""

    def submit(self, ready: Ready, snapshot: Registers | None) -> None:
        """Begin a transaction behind those under way."""
        self.writing.append((ready, snapshot))

    @abstractmethod
    def finish(self, count: int) -> list[Ready]:
        """Make the oldest transactions durable. Raises `DiskFull`."""

    @abstractmethod
    def crash(self, finished: int, *, power: bool) -> None:
        """Kill the process, or cut the power, during the transactions under way."""

    @abstractmethod
    def make_checkpoint(self) -> None:
        """Make the store durable."""

    @abstractmethod
    def cut_log(self, keep: int) -> None:
        """Cut the log, at most up to the store's durable index."""

    @abstractmethod
    def fill(self) -> None:
        """Leave hardly any disk space."""

    @abstractmethod
    def make_room(self) -> None:
        """Free the disk space again."""

    @abstractmethod
    def close(self) -> None:
        """End the run."""


class MemoryDisk(Disk):
    """A disk whose transactions are atomic and ordered."""

    def __init__(self, log: MemoryLog, hard_state: HardState, store: Registers) -> None:
        super().__init__(store)
        self._log, self._hard_state = log, hard_state
        self._checkpoint = store.copy()

    @property
    def log(self) -> LogView:
        return self._log

    @property
    def hard_state(self) -> HardState:
        return self._hard_state

    @property
    def checkpoint(self) -> Registers:
        return self._checkpoint

    def durable(self) -> Durable:
        return Durable(self._hard_state, self._log)

    def start(self) -> None: ...

    def finish(self, count: int) -> list[Ready]:
        return [self._finish_one() for _ in range(count)]

    def _finish_one(self) -> Ready:
        ready, snapshot = self.writing.popleft()
        if ready.snapshot is not None:
            assert snapshot is not None
            self._log.reset(ready.snapshot.index, ready.snapshot.term)
            self.store = snapshot.copy()
            self._checkpoint = snapshot.copy()
        if ready.entries:
            self._log.write(ready.entries)
        if ready.hard_state is not None:
            self._hard_state, self.fork = ready.hard_state, ready.fork
        return ready

    def crash(self, finished: int, *, power: bool) -> None:
        self.finish(min(finished, len(self.writing)))
        self.writing.clear()
        if power:
            self.store = self._checkpoint.copy()

    def make_checkpoint(self) -> None:
        self._checkpoint = self.store.copy()

    def cut_log(self, keep: int) -> None:
        index = min(self._checkpoint.index, self.store.index) - keep
        if index > self._log.cut[0]:
            self._log.compact(Index(index))

    def fill(self) -> None: ...
    def make_room(self) -> None: ...
    def close(self) -> None: ...
