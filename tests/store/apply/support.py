"""State machines on directories, fed with one history of commands."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member as MemberRecord
from kvshim.store.apply.generations import Generations
from kvshim.store.apply.hooks import BatchTiming, offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.members import store_members
from kvshim.store.apply.outcome import Outcome
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.datadir import DataDir, remove_other_generations
from kvshim.store.mvcc.store import Store
from raft.interface import Entry, Index, SnapshotMeta, Term
from tests.support.waiting import wait_until

TERM = Term(3)
MEMBERS = [MemberRecord(id=7), MemberRecord(id=8, learner=True)]
KEYS = 40


def put(index: int, value: bytes = b"") -> Command:
    """The history's standard entry: the one at index i makes revision i."""
    value = value or b"value of %d" % index
    return Command(id=index, put=rpc_pb2.PutRequest(key=b"key%02d" % (index % KEYS), value=value))


def set_hooks(machine: ApplyMachine, **hooks: Callable[..., object]) -> None:
    """Replace some hooks of a machine, which may be running."""
    machine._hooks = replace(machine._hooks, **hooks)


class Member:
    """One member's store and state machine. Entry 1 is its first membership."""

    def __init__(
        self,
        directory: Path,
        deliver: Callable[[Outcome], None] | None = None,
        generation: int = 1,
    ) -> None:
        self.data_dir = DataDir.open(directory)
        remove_other_generations(self.data_dir, generation)
        options = BackendOptions(checkpoint_seconds=0.1)
        self.store = Store(Backend.open(self.data_dir.generation_path(generation), options))
        if self.store.applied_index == 0:
            with self.store.write() as batch:
                store_members(batch, MEMBERS)
                batch.set_applied(1, TERM)
        self.outcomes: list[Outcome] = []
        self.failures: list[BaseException] = []
        self.timings: list[BatchTiming] = []
        self.indices: list[int] = []
        self._deliver = deliver or self.outcomes.append
        self._recorded = self.store.applied_index
        hooks = replace(
            offline_hooks(self.failures.append),
            deliver=self._record,
            on_batch=self.timings.append,
            on_applied=self.indices.append,
        )
        generations = Generations(self.data_dir, generation, options, lambda _: None)
        self.machine = ApplyMachine(self.store, hooks, generations)
        self.machine.start()
        self.handed = self.store.applied_index

    def _record(self, outcome: Outcome) -> None:
        self._deliver(outcome)
        self._recorded = outcome.applied_index

    def apply(self, *commands: Command) -> None:
        """Hand over entries without waiting."""
        entries = []
        for command in commands:
            self.handed += 1
            entries.append(Entry(Index(self.handed), TERM, command.SerializeToString()))
        self.machine.apply(entries)

    def put_through(self, index: int) -> None:
        """Hand over the history's standard entries up to an index."""
        if index > self.handed:  # the log hands over no empty batch
            self.apply(*(put(number) for number in range(self.handed + 1, index + 1)))

    def wait_applied(self) -> None:
        """Wait until everything handed over is applied, and its outcome is delivered."""
        wait_until(
            lambda: min(self.store.applied_index, self._recorded) >= self.handed or self.failures
        )
        assert self.failures == []

    def copy_to(self, other: Member, name: str = "received.tmp") -> tuple[Path, SnapshotMeta]:
        """Copy a snapshot to the other member's disk."""
        self.wait_applied()
        path = other.data_dir.path / name
        return path, self.machine.copy(path)

    def install(self, path: Path, snapshot: SnapshotMeta) -> int:
        """Install a received snapshot, with every step of a member."""
        generation = self.machine.accept(path, snapshot)
        self.machine.install(generation, snapshot)
        self.handed = snapshot.index
        return generation

    def files(self) -> set[str]:
        """Names of the databases in the directory."""
        return {path.name for path in self.data_dir.path.glob("*.db*") if path.suffix == ".db"}

    def close(self) -> None:
        self.machine.stop()
        self.store.close()
        self.data_dir.close()
