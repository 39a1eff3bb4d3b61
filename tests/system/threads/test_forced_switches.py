"""The real threads of Raft, apply and checkpoints keep their rules and the data in any order."""

import asyncio
import threading
import time
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from random import Random

import pytest

from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.store.apply import machine
from kvshim.store.apply.outcome import BatchOutcome
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc.shared_snapshot import SharedSnapshot
from raft import engine
from raft.options import NodeOptions
from tests.store.apply import world as worlds
from tests.store.apply.support import set_hooks
from tests.store.apply.world import IDS, One, World
from tests.support.seeds import seeds
from tests.support.waiting import async_wait_until
from tests.system.threads.forced_switches import forced_switches

pytestmark = pytest.mark.long

NEVER = 3600.0
WAIT_SECONDS = 40.0
WRITES_MIN = 50
LONG = Command(id=1, delete_range=rpc_pb2.DeleteRangeRequest(key=b"x", range_end=b"y"))


@pytest.fixture
async def world(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int, thread_rules: None
) -> AsyncIterator[World]:
    """Three members that hold one election. Their WALs are so short that the gates close often."""
    monkeypatch.setattr(machine, "SHORT_SECONDS", NEVER)
    monkeypatch.setattr(engine, "SLEEP_SECONDS_MAX", NEVER)  # it would hide a lost wake-up
    short_wal = partial(BackendOptions, wal_bytes_max=128 << 10, is_durable=False)
    monkeypatch.setattr(worlds, "BackendOptions", short_wal)
    patient = NodeOptions(
        election_ticks=100_000, hold_seconds=NEVER, read_seconds_max=NEVER, stuck_seconds=NEVER
    )
    made = World(tmp_path, patient)
    with forced_switches(seed):
        for number in IDS:
            await made.start(number)
        await made.members[1].node._ask(lambda member: member.core.campaign())
        yield made
        for member in made.members.values():
            await member.stop()


class Client:
    """Counts up a key through one member, and reads each value from a random member."""

    def __init__(self, one: One, appliers: set[str], seed: int) -> None:
        self.one, self.appliers = one, appliers
        self.random = Random(f"{seed} {one.number}")
        self.key = b"key%d" % one.number
        self.written = 0
        self.revisions: list[int] = []
        self.answered: set[int] = set()
        set_hooks(one.machine, deliver=self._deliver)

    def _deliver(self, outcome: BatchOutcome) -> None:
        self.appliers.add(threading.current_thread().name)
        self.revisions += [event.revision for event in outcome.events]
        self.answered.update(command_id for command_id, _ in outcome.answers)

    async def run(self) -> None:
        """Continue until the apply thread, the raft thread and the event loop have all applied."""
        while self.written < WRITES_MIN or len(self.appliers) < 3:
            await asyncio.gather(self._write(), asyncio.to_thread(self._disturb))
            await self._read(self.one.world.members[self.random.choice(IDS)])

    async def _write(self) -> None:
        self.written += 1
        put = rpc_pb2.PutRequest(key=self.key, value=b"%d" % self.written)
        command = Command(id=self.one.number << 32 | self.written, put=put)
        if self.random.random() < 0.2:
            self.one.node.propose(LONG.SerializeToString())
        self.one.node.propose(command.SerializeToString())
        await async_wait_until(lambda: command.id in self.answered, WAIT_SECONDS, self._failures)

    async def _read(self, other: One) -> None:
        index = await other.node.read_index()
        await async_wait_until(
            lambda: other.store.applied_index >= index, WAIT_SECONDS, self._failures
        )
        found = SharedSnapshot(other.store).read(lambda view: view.get(self.key))
        assert (found.value, found.version) == (b"%d" % self.written, self.written)

    def _disturb(self) -> None:
        one = self.one
        time.sleep(self.random.uniform(0, 0.01))
        self.random.choice((one.machine.wake, one.fingerprint, self._hold))()

    def _hold(self) -> None:
        index = self.one.machine.hold()
        self.one.fingerprint()
        assert self.one.store.applied_index == index
        self.one.machine.release()

    def _failures(self) -> object:
        return [member.failures for member in self.one.world.members.values()]


@pytest.mark.parametrize("seed", seeds())
async def test_each_write_is_applied_once_in_order_and_read_back(world: World, seed: int):
    appliers: set[str] = set()
    clients = [Client(one, appliers, seed) for one in world.members.values()]
    await asyncio.gather(*(one.node.leader_known() for one in world.members.values()))

    async with asyncio.TaskGroup() as group:
        for client in clients:
            group.create_task(client.run())

    last = 1 + sum(client.written for client in clients)
    await async_wait_until(lambda: all(last in each.revisions for each in clients), WAIT_SECONDS)
    assert [client.revisions for client in clients] == [list(range(2, last + 1))] * len(clients)
    assert appliers == {"apply", "raft", threading.current_thread().name}
    assert not any(one.failures for one in world.members.values())
    assert await asyncio.to_thread(world.equal)
