"""No client request can stop a node, or break the replay of its log.

Random requests of every kind go through a complete node, from bytes to an answer. Then its log is
applied again to the first store, in other batches, and must give the same store.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random

import pytest
from google.protobuf.message import Message

from kvshim.base.errors import RequestError
from kvshim.base.rpc import Unary, reader_of
from kvshim.config.loading import LoadedConfig, load
from kvshim.config.model import LogConfig, LogFormat, LogLevel
from kvshim.logs import open_logger
from kvshim.node.client_api import ClientApi
from kvshim.node.components import Components, build
from kvshim.node.startup.raft_log import found_or_join, open_or_repair
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.pb.kvshim.command_pb2 import Command, LoginRequest
from kvshim.serving.transport.codec import decode
from kvshim.store.apply.commands import decode_command
from kvshim.store.apply.hooks import offline_hooks
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.backend.backend import Backend, BackendOptions
from kvshim.store.backend.datadir import DataDir
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.store import Store
from raft.interface import Entry
from raft.storage.log_storage import LogStorage
from tests.support.requests import random_command, random_request
from tests.support.seeds import seeds

pytestmark = pytest.mark.long

REQUESTS = 1_500
TOGETHER = 10
BYTES_MAX = 4_000
WAIT_SECONDS = 60.0
FLAGS = (f"--max-request-bytes={BYTES_MAX}", "--max-txn-ops=60", "--bcrypt-cost=4")


class Call:
    """The call of a client with a certificate."""

    peer = "test"
    metadata: Mapping[str, str] = {}

    def __init__(self, user: str | None) -> None:
        self.common_name = user

    def deadline_seconds(self) -> float | None:
        return None


class Node:
    """A complete node without sockets. `failures` are its fatal errors."""

    def __init__(self, parts: Components, failures: list[BaseException]) -> None:
        self.parts = parts
        self.failures = failures
        self._methods = {method.path: method for method in ClientApi(parts).methods()}

    async def ask(self, method: str, data: bytes, user: str | None) -> None:
        """Handle a request as a transport does."""
        unary = self._methods[f"/etcdserverpb.{method}"]
        assert isinstance(unary, Unary)
        call = Call(user)
        with suppress(RequestError):
            request = decode(reader_of(unary), data, 2 * BYTES_MAX)
            await unary.ask(request, call)

    async def propose(self, command: Command) -> None:
        """Propose a command that only members propose."""
        with suppress(RequestError):
            await self.parts.context.proposer.propose(
                decode_command(command.SerializeToString()), Message
            )

    async def ask_together(self, random: Random) -> None:
        """Make some requests at once, then clear the alarms, which refuse most requests."""
        work = self.parts.delivery
        learners = [member.id for member in work.members.members if member.learner]
        asked = [random_request(random, BYTES_MAX, learners) for _ in range(TOGETHER)]
        users = random.choices(("root", "ann", None), (8, 1, 1), k=TOGETHER)
        own = random_command(random)
        async with asyncio.timeout(WAIT_SECONDS):
            calls = (self.ask(*one, user) for one, user in zip(asked, users, strict=True))
            await asyncio.gather(*calls, self.propose(own))
            for member, alarm in work.alarms.active:
                request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=member)
                request.alarm = alarm
                await self.ask("Maintenance/Alarm", request.SerializeToString(), "root")
        assert not self.failures, f"{self.failures} after one of {asked}, {own}"


@asynccontextmanager
async def running(directory: Path) -> AsyncIterator[Node]:
    """Run a new cluster of one member, at the newest version."""
    loaded = load(["--data-dir", str(directory), *FLAGS], {})
    assert isinstance(loaded, LoadedConfig)
    logger = open_logger(LogConfig(LogLevel.ERROR, LogFormat.JSON, ("/dev/null",)))
    data_dir = DataDir.open(directory)
    failures: list[BaseException] = []
    storage = await open_or_repair(loaded.config, data_dir, logger)
    opened = await found_or_join(storage, loaded.config, logger)
    parts = build(loaded.config, opened, logger, failures.append)
    parts.auth._by_certificate = True  # without the certificates
    parts.machine.start()
    await parts.context.log.start(parts.machine)
    parts.context.leadership.start()
    await parts.context.leadership.wait_for_leader()
    await parts.membership.publish_attributes()
    raising = asyncio.create_task(parts.membership.version_raiser.run())
    await parts.context.version.admit(
        decode_command(Command(login=LoginRequest()).SerializeToString())
    )
    raising.cancel()
    try:
        yield Node(parts, failures)
    finally:
        parts.context.proposer.stop()
        await parts.context.log.stop()
        await parts.peers.stop()
        parts.context.leadership.stop()
        await asyncio.to_thread(parts.machine.stop)
        parts.auth.stop()
        parts.readers.shutdown()
        parts.storage.store.close()
        data_dir.close()


def apply_again(random: Random, path: Path, entries: list[Entry]) -> int:
    """Apply the missing entries in random batches; returns the store's hash."""
    failures: list[BaseException] = []
    store = Store(Backend.open(path, BackendOptions()))
    machine = ApplyMachine(store, offline_hooks(failures.append))
    machine.apply([entry for entry in entries if entry.index > store.applied_index])
    while machine.run_once(random.randrange(1, 60)):
        assert failures == []
    with store.read() as view:
        found = hash_all(view)
    store.close()
    return found


@pytest.mark.parametrize("seed", seeds(3))
async def test_node_survives_any_request(tmp_path: Path, seed: int) -> None:
    random = Random(seed)
    before = tmp_path / "before.db"
    async with running(tmp_path / "data") as node:
        store = node.parts.storage.store
        store.copy(before, lambda _: None)
        for _ in range(REQUESTS // TOGETHER):
            await node.ask_together(random)
        with store.read() as view:
            found = hash_all(view)
    log = LogStorage.open(tmp_path / "data" / "raft.db")
    entries = log.entries(log.first_index, log.last_index, 1 << 40)
    log.close()
    assert apply_again(random, before, entries) == found
