"""New kinds of command wait for the cluster's version, which the leader raises."""

import asyncio
from collections.abc import Mapping
from typing import Any, cast

import pytest

from kvshim.base.errors import ClusterTooOld
from kvshim.base.requests import put_of
from kvshim.base.version import AUTOMATIC_VERSION
from kvshim.cluster.membership import cluster_version as module
from kvshim.cluster.membership.cluster_version import ClusterVersion, VersionRaiser
from kvshim.cluster.membership.members import MemberRegistry
from kvshim.cluster.proposals.leadership import Leadership
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import ClusterVersionResponse, Command
from kvshim.pb.kvshim.member_pb2 import Member
from kvshim.store.apply import commands
from kvshim.store.apply import versions as table
from kvshim.store.apply.outcome import VersionRaised
from tests.support.messages import pattern, wording

COMPACT = commands.Command("compaction", rpc_pb2.CompactionRequest(revision=1))
PUT = commands.Command("put", put_of(rpc_pb2.PutRequest(key=b"k")))


@pytest.fixture(autouse=True)
def compaction_is_new(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "WAIT_SECONDS", 0.2)
    monkeypatch.setattr(module, "CHECK_SECONDS", 0.01)
    new = {**table.LEAST_VERSIONS, "compaction": 3}
    monkeypatch.setattr(table, "LEAST_VERSIONS", new)
    monkeypatch.setattr(module, "LEAST_VERSIONS", new)


class Log:
    """A log that takes commands and applies none."""

    def __init__(self) -> None:
        self.taken: list[Command] = []

    def propose(self, data: bytes) -> None:
        self.taken.append(Command.FromString(data))


@pytest.mark.virtual_time
async def test_cluster_version_holds_back_only_new_kinds_of_command() -> None:
    log, version = Log(), ClusterVersion(2)
    proposer = Proposer(cast("Any", log), 1, 10_000, 5.0, gate=version)
    new = asyncio.create_task(proposer.propose(COMPACT, rpc_pb2.CompactionResponse))
    old = asyncio.create_task(proposer.propose(PUT, rpc_pb2.PutResponse))
    await asyncio.sleep(0.02)
    assert [command.WhichOneof("operation") for command in log.taken] == ["put"]
    version.observe([VersionRaised(3)])
    await asyncio.sleep(0.02)
    assert [command.WhichOneof("operation") for command in log.taken] == ["put", "compaction"]
    assert version.closed == table.kinds_above(3)
    for task in (new, old):
        task.cancel()


async def test_cluster_version_that_is_not_reached_refuses_the_command() -> None:
    log = Log()
    proposer = Proposer(cast("Any", log), 1, 10_000, 5.0, gate=ClusterVersion(2))
    with pytest.raises(
        ClusterTooOld,
        match=pattern(wording("membership.needs_newer_cluster", needed=3, current="2…")),
    ):
        await proposer.propose(COMPACT, rpc_pb2.CompactionResponse)
    assert log.taken == []
    assert proposer.pending == 0


class Raising:
    """A leader of three members, whose proposals are applied at once."""

    def __init__(self, announced: Mapping[int, int], version: int = 1) -> None:
        self.announced = dict(announced)
        self.version = ClusterVersion(version)
        self.leadership = Leadership(1, 0.5)
        self.proposer = Proposer(cast("Any", self), 1, 10_000, 5.0)
        members = [Member(id=1), Member(id=2), Member(id=3, learner=True)]
        registry = MemberRegistry(1, members, self.proposer)
        self.raiser = VersionRaiser(
            self.version, self.leadership, registry, self.proposer, lambda: self.announced
        )
        self.proposed: list[int] = []

    def propose(self, data: bytes) -> None:
        command = Command.FromString(data)
        self.proposed.append(command.cluster_version.version)
        self.version.observe([VersionRaised(command.cluster_version.version)])
        self.proposer.resolve([(command.id, ClusterVersionResponse())])

    async def run(self) -> list[int]:
        task = asyncio.create_task(self.raiser.run())
        await asyncio.sleep(0.1)
        task.cancel()
        return self.proposed


@pytest.mark.parametrize(
    ("announced", "proposed"),
    [
        ({2: AUTOMATIC_VERSION, 3: AUTOMATIC_VERSION}, [AUTOMATIC_VERSION]),
        ({2: AUTOMATIC_VERSION + 1, 3: AUTOMATIC_VERSION + 2}, [AUTOMATIC_VERSION]),
        ({2: AUTOMATIC_VERSION, 3: 1}, []),
        ({2: AUTOMATIC_VERSION}, []),
        ({}, []),
    ],
    ids=["all", "newer than this one", "a learner is older", "one is away", "all are"],
)
async def test_cluster_version_is_raised_to_what_all_members_announce(
    announced: Mapping[int, int], proposed: list[int]
) -> None:
    leader = Raising(announced)
    leader.leadership.observe(1, 2)
    assert await leader.run() == proposed


async def test_cluster_version_is_raised_once_by_the_leader() -> None:
    node = Raising({2: AUTOMATIC_VERSION, 3: AUTOMATIC_VERSION})
    node.leadership.observe(2, 2)
    assert await node.run() == []
    node.leadership.observe(1, 3)
    assert await node.run() == [AUTOMATIC_VERSION]
    assert await node.run() == [AUTOMATIC_VERSION]


async def test_version_that_needs_an_opt_in_does_not_slow_down_other_commands() -> None:
    gate = ClusterVersion(AUTOMATIC_VERSION)
    assert not Proposer(cast("Any", Log()), 1, 10_000, 5.0, gate=gate).must_wait
