"""A log that commits at once."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvshim.cluster.joining.admission_calls import LoggedCluster
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply.commands import decode_command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.members import apply_change, store_members
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.interface import ConfChangeRefused, Index


class InstantLog:
    """A log of one member that applies at once, and refuses a given number of changes."""

    def __init__(self, store):
        self.store = store
        self.refusals = 0
        self.changes = 0
        self.index = 1
        self.applier = Applier(())

    def propose(self, data):
        command = decode_command(data)
        self._apply(
            lambda batch: (command.id, self.applier.apply(batch, command, 1)),
        )

    async def propose_change(self, change):
        if self.refusals:
            self.refusals -= 1
            raise ConfChangeRefused("another change is under way")
        self.changes += 1
        self._apply(lambda batch: apply_change(batch, change, 1))

    def _apply(self, execute):
        self.index += 1
        with self.store.write() as batch:
            command_id, applied = execute(batch)
            batch.set_applied(self.index, 1)
        self.registry.observe(applied.effects)
        answers = [(command_id, applied.response)]
        asyncio.get_running_loop().call_soon(self.proposer.resolve, answers)
        asyncio.get_running_loop().call_soon(self.reader.advance, self.index)

    async def read_index(self):
        return Index(self.index)


@pytest.fixture
async def log(tmp_path):
    store = Store(Backend.open(tmp_path / "kv-1.db"))
    first = Member(id=1, name="first", peer_urls=["https://10.0.0.1:2380"])
    with store.write() as batch:
        store_members(batch, [first])
        batch.set_applied(1, 1)
    log = InstantLog(store)
    log.proposer = Proposer(log, 1, 1 << 20, 5.0)
    log.registry = MemberRegistry(1, [first], log.proposer)
    with ThreadPoolExecutor(1) as readers:
        log.reader = reader = Reader(store, log, readers, 5.0)
        log.cluster = LoggedCluster(
            7,
            log.registry,
            log.proposer,
            reader,
            calls=None,
            pki=None,
            numbers=lambda: None,
            intact=all_intact,
        )
        yield log
    store.backend.close()


async def all_intact(members):
    return frozenset(members)


def newcomer():
    return Member(
        id=2,
        name="second",
        peer_urls=["https://10.0.0.2:2380"],
        client_urls=["https://10.0.0.2:2379"],
        learner=True,
        managed=True,
        failure_domain="rack 2",
    )
