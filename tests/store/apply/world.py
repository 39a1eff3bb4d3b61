"""Members with real logs and stores in one process."""

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import Member as MemberRecord
from kvshim.store.apply.generations import Generations
from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.members import store_members
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.datadir import DataDir, remove_other_generations
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.store import Store
from raft.core.messages import InstallSnapshot
from raft.interface import Index, MemberId, SnapshotMeta, Term
from raft.options import NodeOptions
from raft.raft_log import RaftLog
from raft.snapshots import SnapshotSender
from raft.storage.log_storage import LogStorage
from tests.raft.members import QUICK, Net
from tests.support.waiting import async_wait_until

IDS = (1, 2, 3)


class One:
    """A member: its directory, log, store, and received files."""

    def __init__(self, number: int, directory: Path, world: World) -> None:
        self.number, self.world = number, world
        self.data_dir = DataDir.open(directory)
        self.log_file = LogStorage.open(self.data_dir.raft_path)
        if self.log_file.member_id == 0:
            self.log_file.bootstrap(
                1, number, compacted_index=Index(1), compacted_term=Term(1), term=Term(1)
            )
        generation = self.log_file.generation
        remove_other_generations(self.data_dir, generation)
        # The log is truncated only after a checkpoint, so that limit is small too.
        options = BackendOptions(checkpoint_seconds=0.1, checkpoint_bytes=64 << 10)
        self.store = Store(Backend.open(self.data_dir.generation_path(generation), options))
        if self.store.applied_index == 0:
            with self.store.write() as batch:
                store_members(batch, [MemberRecord(id=each) for each in IDS])
                batch.set_applied(1, 1)
        self.failures: list[BaseException] = []
        self.node = RaftLog(self.log_file, cluster_id=1, member_id=number, options=world.options)
        hooks = replace(offline_hooks(self.failures.append), on_applied=self.node.applied)
        generations = Generations(self.data_dir, generation, options, lambda _: None)
        self.machine = ApplyMachine(self.store, hooks, generations)
        self.snapshots = SnapshotSender(self.machine, self, self.node, self.data_dir.path)
        self.node.connect(world.net, self.snapshots)

    async def start(self) -> None:
        self.world.net.nodes[self.number] = self.node
        self.machine.start()
        await self.node.start(self.machine)

    async def stop(self) -> None:
        self.world.net.nodes.pop(self.number)
        await self.snapshots.stop()
        await self.node.stop()
        await asyncio.to_thread(self.machine.stop)
        self.store.close()
        self.data_dir.close()

    async def send_snapshot(
        self, to: MemberId, term: Term, snapshot: SnapshotMeta, path: Path
    ) -> None:
        """Send a snapshot as the transport does."""
        self.world.sent += 1
        await self.world.on_sending()
        other = self.world.members[to]
        received = other.data_dir.path / f"received-{self.world.sent}.tmp"
        shutil.copyfile(path, received)
        message = InstallSnapshot(MemberId(self.number), to, term, snapshot)
        await other.snapshots.accept(message, received)

    def fingerprint(self) -> int:
        with self.store.read() as view:
            return hash_all(view)


async def at_once() -> None: ...


class World:
    """Three members and the network between them."""

    def __init__(self, directory: Path, options: NodeOptions = QUICK) -> None:
        self.directory = directory
        self.options = options
        self.on_sending: Callable[[], Awaitable[None]] = at_once
        self.net = Net()
        self.sent = 0
        self.next = 0
        self.members: dict[int, One] = {}

    async def start(self, number: int) -> One:
        one = self.members[number] = One(number, self.directory / str(number), self)
        await one.start()
        return one

    async def leader(self) -> One:
        return await async_wait_until(
            lambda: next((m for m in self.members.values() if m.node.status().leads), None)
        )

    async def follower(self) -> One:
        leader = await self.leader()
        one = next(member for member in self.members.values() if member is not leader)
        await one.node.leader_known()
        return one

    async def put(self, numbers: Sequence[int]) -> None:
        leader = await self.leader()
        for number in numbers:
            put = rpc_pb2.PutRequest(key=b"key%d" % (number % 50), value=b"%d" % number * 20)
            leader.node.propose(Command(id=number + 1, put=put).SerializeToString())

    async def wait_applied(self, revision: int) -> None:
        def there() -> bool:
            assert not any(member.failures for member in self.members.values())
            return all(member.store.revision == revision for member in self.members.values())

        await async_wait_until(there, 20)

    def equal(self) -> bool:
        return len({member.fingerprint() for member in self.members.values()}) == 1
