"""One member's storage, driven step by step on a simulated disk that may lose power at any write.

The production code of `raft.member`, `raft.storage`, the backend and the store runs on one thread,
in an order chosen by a seed: append and apply, checkpoints of both files, commits in the middle of
a checkpoint, compaction, log cuts, clean restarts. `Machine` replaces the node's apply thread.
"""

import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from kvshim.base.errors import StorageError
from kvshim.base.types import NO_LEASE, KeyRange, Revision
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.opening import read_existing
from kvshim.store.backend.wal_mark import marks_behind
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.store import Store
from raft.core import CoreOptions, ReadState, SnapshotOrder
from raft.core.messages import Message
from raft.core.ready import Ready
from raft.interface import Entry, Index, MemberId, Membership, SnapshotMeta
from raft.member import Member as LogMember
from raft.member import RetentionOptions
from raft.storage.log_storage import LogStorage
from raft.storage.summary import summarize
from tests.support.changes import changes_since
from tests.support.kv_responses import message_of
from tests.support.plain_requests import ranged
from tests.system.powercut.model import Change, Compact, Model, decode, encode, some_command
from tests.system.powercut.vfs import Disk, PowerCut

RETENTION = RetentionOptions(entries_kept=3, bytes_kept=20_000, slice_entries_max=4)
MEMBER_ID = MemberId(6)
NEVER = 1_000_000


class Lost(AssertionError):
    """The data after a power cut is not what was acknowledged."""


class MarksBehind(AssertionError):
    """The store's file lacks a checkpoint that counted as synced."""


def require_equal(what: str, found: object, promised: object) -> None:
    if found != promised:
        raise Lost(f"{what}: {found}, not {promised}")


@dataclass(slots=True)
class Promise:
    """What must survive a power cut: the commands by index, and the last acknowledged one."""

    commands: list[bytes] = field(default_factory=list)
    acknowledged: int = 0

    def model(self) -> Model:
        """The state after all commands."""
        model = Model()
        for data in self.commands:
            model.apply(decode(data))
        return model


class Machine:
    """Applies entries to the store as the apply thread does: one transaction for each batch."""

    def __init__(self, backend: Backend, store: Store) -> None:
        self.backend = backend
        self.store = store
        self.given: Callable[[Sequence[Entry]], None] = lambda _: None

    def apply(self, entries: Sequence[Entry]) -> None:
        self.given(entries)
        with self.store.write(stays_open=True) as batch:
            for entry in entries:
                match decode(entry.data):
                    case Change(ops):
                        txn = batch.begin()
                        for key, value in ops:
                            if value is None:
                                txn.delete_range(KeyRange.of(key, b""))
                            else:
                                txn.put(key, value, NO_LEASE)
                        txn.finish()
                    case Compact(revision):
                        batch.compact(revision)
                    case None:
                        pass
            batch.set_applied(entries[-1].index, entries[-1].term)

    def applied_index(self) -> Index:
        return Index(self.store.applied_index)

    def durable_index(self) -> Index:
        return Index(self.backend.durable_index())

    def pending_bytes(self) -> int:
        return 0

    def membership(self) -> Membership:
        return Membership.of([MEMBER_ID])

    def copy(self, path: Path) -> SnapshotMeta:
        raise NotImplementedError

    def accept(self, path: Path, snapshot: SnapshotMeta) -> int:
        raise NotImplementedError

    def install(self, generation: int, snapshot: SnapshotMeta) -> None:
        raise NotImplementedError


class NoPeers:
    """The environment of a sole member."""

    def send(self, messages: Sequence[Message]) -> None:
        raise AssertionError("there is nobody to send to")

    def send_snapshot(self, order: SnapshotOrder) -> None:
        raise AssertionError("there is nobody to send to")

    def reads_ready(self, reads: Sequence[ReadState]) -> None: ...
    def reads_lost(self, contexts: Sequence[int]) -> None: ...
    def forwards_refused(self, sequences: Sequence[int]) -> None: ...
    def status_changed(self, ready: Ready) -> None: ...


class CarelessMachine(Machine):
    """Reports applied entries as durable, so that the log is cut too early."""

    def durable_index(self) -> Index:
        return self.applied_index()


class Member:
    """The storage of one node on one disk."""

    def __init__(
        self,
        directory: Path,
        disk: Disk,
        promise: Promise,
        machine_type: type[Machine] = Machine,
    ) -> None:
        self.directory = directory
        self.disk = disk
        self.rng = disk.rng
        self.promise = promise
        self.machine_type = machine_type
        self.phase = "start"
        self.log: LogStorage | None = None
        self.backend: Backend | None = None

    def run(self) -> None:
        """Run until the power fails. Raises `LogError` or `StorageError` if recovery fails."""
        try:
            self.start()
            self.verify()
            while True:
                self.step()
        except Exception:
            if not self.disk.is_off:
                raise
        finally:
            self.abandon()

    def start(self) -> None:
        """Inspect, open and replay the data, as a node does."""
        options = self.disk.log_options()
        path, store_path = self.directory / "raft.db", self.directory / "kv-1.db"
        store_options = BackendOptions(
            page_size=4096,
            wal_bytes_max=300_000,
            commit_seconds=self.rng.choice([1, 300]),
            checkpoint_bytes=NEVER << 20,
            checkpoint_seconds=NEVER,
            vfs=self.disk.name,
        )
        if path.exists():
            summarize(path, options)
        behind = read_existing(store_path, store_options, lambda s: marks_behind(store_path, s.db))
        if (behind or 0) > 1:
            raise MarksBehind(f"the file is {behind} marks behind: 0.2.0 would refuse it")
        self.log = LogStorage.open(path, options)
        self.backend = Backend.open(store_path, store_options)
        self.store = Store(self.backend)
        self.backend.checkpointer.stop()  # ends its thread: the test calls `run_once` itself
        self.machine = self.machine_type(self.backend, self.store)
        self.machine.given = self.acknowledge
        self.member = LogMember(
            self.log, self.machine, NoPeers(), CoreOptions(MEMBER_ID), RETENTION
        )
        if self.log.member_id == 0:
            self.log.set_identity(5, MEMBER_ID)
        last = self.log.last_index
        if last < self.promise.acknowledged:
            raise Lost(f"acknowledged {self.promise.acknowledged}, the log ends at {last}")
        del self.promise.commands[last:]
        self.promise.commands.append(b"")
        self.member.begin()
        self.tell_applied()
        self.model = self.promise.model()

    def step(self) -> None:
        """One random step of a node."""
        steps: list[tuple[int, str, Callable[[], object]]] = [
            (60, "write", self.write),
            (8, "checkpoint raft.db", self.checkpoint_log),
            (6, "checkpoint kv.db", self.checkpoint_store),
            (12, "checkpoint kv.db", self.checkpoint_store_under_load),
            (4, "checkpoint kv.db", self.backend.checkpointer._sync_wal),
            (20, "compaction", self.store.run_upkeep),
            (2, "vacuum", self.defragment),
            (3, "upgrade raft.db", self.upgrade_log),
            (2, "verify", self.verify),
            (1, "restart", self.restart),
        ]
        _, self.phase, step = self.rng.choices(steps, [weight for weight, _, _ in steps])[0]
        step()

    def defragment(self) -> None:
        done = self.store.vacuum.request(0)
        while not done.done():
            assert self.store.run_upkeep()

    def write(self) -> None:
        """Append and apply a batch, which acknowledges it."""
        batch: list[bytes] = []
        for _ in range(self.rng.choice([1, 1, 2, 5])):
            serial = len(self.promise.commands) + 1
            command = some_command(self.rng, self.model, serial)
            self.model.apply(command)
            self.promise.commands.append(encode(command))
            batch.append(encode(command))
        assert self.log is not None
        first = self.log.first_index
        if self.member._compact_through() is not None:
            self.phase = "log cut"
        self.member.propose(batch)
        self.member.work()
        assert self.log.first_index >= first
        assert self.machine.applied_index() == len(self.promise.commands)
        self.tell_applied()

    def acknowledge(self, entries: Sequence[Entry]) -> None:
        """Entries that reach the state machine are committed, and must survive."""
        self.promise.acknowledged = entries[-1].index
        if self.phase != "start":
            self.phase = "apply"

    def tell_applied(self) -> None:
        self.member.core.applied(self.machine.applied_index())
        self.member.work()

    def checkpoint_log(self) -> None:
        assert self.log is not None
        assert self.log.checkpoint()

    def upgrade_log(self) -> None:
        assert self.log is not None
        self.log.upgrade(self.rng.choice([3, 4, 4]))

    def checkpoint_store(self) -> None:
        assert self.backend is not None
        self.backend.checkpointer.run_once()

    def checkpoint_store_under_load(self) -> None:
        """A batch commits while the checkpoint copies pages, so SQLite does not sync the file."""

        def commit(name: str) -> None:
            if name == "kv-1.db":
                self.disk.before_write = lambda _: None
                self.write()
                self.phase = "checkpoint kv.db"

        self.disk.before_write = commit
        try:
            self.checkpoint_store()
        finally:
            self.disk.before_write = lambda _: None

    def restart(self) -> None:
        """Stop cleanly and start again."""
        assert self.log is not None
        assert self.backend is not None
        self.log.close()
        self.backend.close()
        self.log = self.backend = None
        self.start()
        self.verify()

    def verify(self) -> None:
        """Compare the log with what was appended, and the store with the model at all revisions."""
        model, store, log = self.model, self.store, self.log
        assert log is not None
        kept = log.entries(log.first_index, log.last_index, 1 << 30)
        promised = self.promise.commands
        require_equal("the log", [entry.data for entry in kept], promised[log.first_index - 1 :])
        require_equal("the applied index", store.applied_index, len(promised))
        with store.read() as view:
            require_equal("the revision", view.revision, model.revision)
            require_equal("the compact revision", view.compact_revision, model.compacted)
            revisions = [model.revision]
            if model.revision > max(model.compacted, 1):
                revisions.append(self.rng.randint(max(model.compacted, 1), model.revision))
            for revision in revisions:
                request = ranged(key=b"\x00", range_end=b"\x00", revision=revision)
                found = message_of(execute_range(view, request)).kvs
                live = {kv.key: (kv.value, kv.mod_revision, kv.version) for kv in found}
                require_equal(f"the keys at revision {revision}", live, model.live(revision))
            history = changes_since(view, Revision(model.compacted + 1))
            require_equal("the history", history, model.history())

    def abandon(self) -> None:
        """Close everything without writing, as if the process were gone."""
        self.disk.is_off = True
        if self.log is not None:
            self.log.abandon()
        if self.backend is not None:
            self.backend.failure = StorageError("the power is gone")
            with suppress(PowerCut):
                self.backend.close()


@dataclass(slots=True)
class Life:
    """Power cuts on the same data, one after the other, until `cuts` were survived."""

    seed: int
    root: Path
    machine_type: type[Machine] = Machine
    hit: list[tuple[str, str]] = field(default_factory=list)

    def live(self, cuts: int) -> None:
        """Raises `Lost`, `MarksBehind`, or the error of a start that finds damage."""
        rng = random.Random(self.seed)
        promise = Promise()
        directory = self.root / f"{self.seed}-0"
        directory.mkdir(parents=True)
        for number in range(1, cuts + 1):
            cut_at = rng.randint(1, 400)
            kill_at = rng.randint(1, cut_at - 1) if cut_at > 1 and rng.random() < 0.5 else None
            disk = Disk(rng, cut_at, kill_at)
            try:
                member = Member(directory, disk, promise, self.machine_type)
                member.run()
                if disk.revive():
                    member = Member(directory, disk, promise, self.machine_type)
                    member.run()
            finally:
                disk.unregister()
            self.hit.append((member.phase, disk.cut_in))
            directory = self.root / f"{self.seed}-{number}"
            disk.surviving(directory)
        last = Member(directory, Disk(rng), promise, self.machine_type)
        try:
            last.start()
            last.verify()
        finally:
            last.abandon()
            last.disk.unregister()
