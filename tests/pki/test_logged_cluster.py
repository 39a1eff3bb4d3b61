"""Admission on the node's real proposer, reader and member book, with a simplified log."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from kvshim.cluster.joining import admission_calls
from kvshim.cluster.joining.admission import AdmissionRefused
from kvshim.cluster.joining.admission_calls import LoggedCluster
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.cluster.reads.reader import Reader
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.pb.kvshim.token_pb2 import Token, TokenAddRequest, TokenAddResponse
from kvshim.store.apply.commands import Command, decode_command
from kvshim.store.apply.dispatch import Applier
from kvshim.store.apply.members import apply_change, members_of, store_members
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
from raft.interface import ConfChangeRefused, Index
from tests.support.messages import pattern, wording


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
        self._apply(lambda batch: apply_change(batch, change))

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
            7, log.registry, log.proposer, reader, calls=None, pki=None, numbers=lambda: None
        )
        yield log
    store.backend.close()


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


async def test_admission_stores_the_new_member_under_the_id_of_its_key(log):
    await log.cluster.add(newcomer())
    with log.store.read() as view:
        assert members_of(view)[1] == newcomer()
    assert list(log.cluster.members()) == list(log.registry.members)
    await log.cluster.add(newcomer())  # the second call changes nothing
    assert log.changes == 1


async def test_admission_waits_for_another_membership_change(log, monkeypatch):
    monkeypatch.setattr(admission_calls, "RETRY_SECONDS", 0.0)
    log.refusals = 3
    await log.cluster.add(newcomer())
    assert log.changes == 1


async def test_admission_gives_up_after_a_time(log, monkeypatch):
    monkeypatch.setattr(admission_calls, "RETRY_SECONDS", 0.0)
    monkeypatch.setattr(admission_calls, "ADD_TIMEOUT_SECONDS", 0.0)
    log.refusals = 1_000_000
    with pytest.raises(AdmissionRefused, match="another change is under way"):
        await log.cluster.add(newcomer())
    assert log.changes == 0


async def test_admission_refuses_a_removed_id(log):
    await log.cluster.add(newcomer())
    await log.cluster.remove(2)
    with pytest.raises(AdmissionRefused, match=pattern(wording("admission.member_removed"))):
        await log.cluster.add(newcomer())
    assert [member.id for member in log.cluster.members()] == [1]


async def test_admission_finds_a_token_right_after_it_was_added(log):
    token = Token(id=b"t", verifier=b"v", expires_ms=1000)
    command = Command("token_add", TokenAddRequest(token=token, now_ms=0))
    await log.cluster.propose(command, TokenAddResponse)
    assert await log.cluster.token(b"t") == token
    assert await log.cluster.token(b"u") is None
