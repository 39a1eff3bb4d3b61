"""A proposal gets the outcome of its command, or an error that matches what is known."""

import asyncio

import pytest

from kvshim.base.errors import (
    ClusterHasNoLeader,
    DeadlineExceeded,
    RequestTimedOut,
    RequestTimedOutByConnectionLost,
    RequestTimedOutByLeaderFailure,
    RequestTooLarge,
    RevisionCompacted,
    ServerStopped,
    TooManyRequests,
)
from kvshim.base.requests import read_put
from kvshim.cluster.proposals import proposer as proposer_module
from kvshim.cluster.proposals.proposer import Proposer
from kvshim.pb.etcd import rpc_pb2
from kvshim.pb.kvshim.command_pb2 import Command
from kvshim.pb.kvshim.member_pb2 import MembersResponse
from kvshim.store.apply import commands
from raft import interface as raft
from raft.types import ChangeKind
from tests.support.fake_log import OTHER, Log


class FakeLog:
    def __init__(self) -> None:
        self.commands: list[Command] = []
        self.refusal: Exception | None = None

    def propose(self, data: bytes) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.commands.append(Command.FromString(data))


def make(timeout_seconds: float = 5.0) -> tuple[Proposer, FakeLog]:
    log = FakeLog()
    return Proposer(log, 7, 1000, timeout_seconds), log


def put(value: bytes = b"v") -> commands.Command:
    data = rpc_pb2.PutRequest(key=b"k", value=value).SerializeToString()
    return commands.Command("put", read_put(data))


async def started(proposer: Proposer, command: commands.Command) -> asyncio.Task:
    task = asyncio.create_task(proposer.propose(command, rpc_pb2.PutResponse))
    await asyncio.sleep(0)
    return task


async def test_proposer_gives_each_caller_its_answer():
    proposer, log = make()
    first, second = await started(proposer, put()), await started(proposer, put())
    answers = [
        (log.commands[1].id, RevisionCompacted()),
        (12345, rpc_pb2.PutResponse()),  # another member's command
        (log.commands[0].id, rpc_pb2.PutResponse(header=rpc_pb2.ResponseHeader(revision=9))),
    ]
    proposer.resolve(answers)
    assert (await first).header.revision == 9
    with pytest.raises(RevisionCompacted):
        await second
    assert proposer.pending == 0


async def test_command_of_unknown_outcome_times_out_and_is_not_repeated():
    proposer, log = make(timeout_seconds=0.02)
    with pytest.raises(RequestTimedOut):
        await proposer.propose(put(), rpc_pb2.PutResponse)
    assert len(log.commands) == 1
    assert proposer.pending == 0


async def test_proposals_have_separate_deadlines():
    proposer, log = make(timeout_seconds=0.2)
    first = await started(proposer, put())
    await asyncio.sleep(0.1)
    second, third = await started(proposer, put()), await started(proposer, put())
    with pytest.raises(RequestTimedOut):
        await first
    assert not second.done()
    proposer.resolve([(log.commands[1].id, rpc_pb2.PutResponse())])
    await second
    with pytest.raises(RequestTimedOut):
        await third
    assert proposer.failed_total == 2


async def test_answered_proposals_leave_nothing():
    proposer, log = make()
    for number in range(100):
        task = await started(proposer, put())
        proposer.resolve([(log.commands[number].id, rpc_pb2.PutResponse())])
        await task
    assert proposer.pending == 0


async def test_too_large_command_is_not_proposed():
    proposer, log = make()
    with pytest.raises(RequestTooLarge):
        await proposer.propose(put(b"x" * 1000), rpc_pb2.PutResponse)
    assert log.commands == []


async def test_request_limit_never_exceeds_the_entry_limit(monkeypatch):
    monkeypatch.setattr(raft, "ENTRY_BYTES_MAX", 500)
    proposer, log = make()
    with pytest.raises(RequestTooLarge):
        await proposer.propose(put(b"x" * 500), rpc_pb2.PutResponse)
    assert log.commands == []


async def test_too_large_conf_change_is_refused():
    proposer, _ = make()  # whose log takes none
    change = raft.ConfChange(ChangeKind.ADD_LEARNER, raft.MemberId(5), b"x" * 1001)
    with pytest.raises(RequestTooLarge):
        await proposer.propose_change(lambda _: change, MembersResponse)
    assert proposer.pending == 0


@pytest.mark.parametrize(
    ("refusal", "error"),
    [
        (raft.TooManyProposals(), TooManyRequests),
        (raft.NoLeader(), ClusterHasNoLeader),
        (raft.ProposalDropped(), ServerStopped),
    ],
)
async def test_dropped_proposal_raises_the_matching_error(refusal, error):
    proposer, log = make()
    log.refusal = refusal
    with pytest.raises(error):
        await proposer.propose(put(), rpc_pb2.PutResponse)


async def test_cancelled_proposal_is_forgotten():
    proposer, log = make()
    task = await started(proposer, put())
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
    assert proposer.pending == 0
    proposer.resolve([(log.commands[0].id, rpc_pb2.PutResponse())])


class Cluster:
    def __init__(self, timeout_seconds: float = 5.0, *, connected: bool = True, **options) -> None:
        self.log = Log()
        self.proposer = Proposer(
            self.log,
            7,
            1000,
            timeout_seconds,
            leadership=self.log.leadership,
            **options,
        )
        self.proposer.connected_since = lambda _: connected

    def taken(self) -> list[bytes]:
        return [Command.FromString(data).put.value for data in self.log.taken]

    def answer(self) -> None:
        commands = [Command.FromString(data) for data in self.log.taken]
        self.proposer.resolve([(command.id, rpc_pb2.PutResponse()) for command in commands])


async def test_proposals_wait_for_a_leader_and_are_sent_once_in_order():
    cluster = Cluster()
    tasks = [await started(cluster.proposer, put(b"%d" % number)) for number in range(3)]
    assert cluster.taken() == []
    cluster.log.lead(OTHER)
    # The commands are not sent to later leaders, since the first one may have appended them.
    cluster.log.lead(0)
    cluster.log.lead(3)
    assert cluster.taken() == [b"0", b"1", b"2"]
    cluster.answer()
    await asyncio.gather(*tasks)


async def test_conf_change_waits_for_a_leader(monkeypatch):
    monkeypatch.setattr(proposer_module, "RETRY_SECONDS", 0.01)
    cluster, ids = Cluster(), []

    def change(command_id: int) -> raft.ConfChange:
        ids.append(command_id)
        return raft.ConfChange(ChangeKind.REMOVE, raft.MemberId(5), b"5")

    task = asyncio.create_task(cluster.proposer.propose_change(change, MembersResponse))
    await asyncio.sleep(0.03)
    assert not task.done()
    cluster.log.lead(OTHER)
    while not cluster.log.taken:  # noqa: ASYNC110 - a list tells nobody
        await asyncio.sleep(0)
    cluster.proposer.resolve([(ids[-1], MembersResponse())])
    await task
    assert (cluster.log.taken, len(set(ids))) == ([b"5"], 1)


async def test_conf_change_without_a_leader_times_out(monkeypatch):
    monkeypatch.setattr(proposer_module, "RETRY_SECONDS", 0.01)
    cluster = Cluster(timeout_seconds=0.05)
    change = raft.ConfChange(ChangeKind.REMOVE, raft.MemberId(5), b"")
    with pytest.raises(RequestTimedOut):
        await cluster.proposer.propose_change(lambda _: change, MembersResponse)
    assert cluster.log.taken == []


@pytest.mark.virtual_time
async def test_proposal_refused_during_a_transfer_is_repeated(monkeypatch):
    monkeypatch.setattr(proposer_module, "RETRY_SECONDS", 0.01)
    cluster = Cluster()
    cluster.log.lead(OTHER)
    cluster.log.refusal = raft.TransferInProgress()
    task = await started(cluster.proposer, put())
    await asyncio.sleep(0.03)
    assert cluster.taken() == []
    cluster.log.refusal = None  # the transfer failed: the same leader goes on
    await asyncio.sleep(0.05)
    assert cluster.taken() == [b"v"]
    cluster.answer()
    await task


async def test_proposal_that_timed_out_is_not_sent_to_the_next_leader():
    cluster = Cluster(timeout_seconds=0.02)
    with pytest.raises(DeadlineExceeded):
        await cluster.proposer.propose(put(), rpc_pb2.PutResponse)
    assert cluster.proposer._unsent_bytes == 0
    cluster.log.lead(OTHER)
    assert cluster.taken() == []


async def test_cancelled_proposal_is_not_sent_to_the_next_leader():
    cluster = Cluster()
    gone, stays = (
        await started(cluster.proposer, put(b"gone")),
        await started(cluster.proposer, put(b"stays")),
    )
    gone.cancel()
    await asyncio.gather(gone, return_exceptions=True)
    cluster.log.lead(OTHER)
    assert cluster.taken() == [b"stays"]
    cluster.proposer.stop()
    await asyncio.gather(stays, return_exceptions=True)


async def test_a_burst_that_fills_the_log_waits_and_is_not_refused(monkeypatch):
    cluster = Cluster()
    cluster.log.lead(OTHER)

    def full(_: bytes) -> None:
        raise raft.TooManyProposals

    with monkeypatch.context() as patch:
        patch.setattr(cluster.log, "propose", full)
        replies = [cluster.proposer.begin(put(b"%d" % number)) for number in range(6_000)]
    cluster.answer()
    assert cluster.taken() == [b"%d" % number for number in range(6_000)]
    cluster.answer()
    for reply in replies:
        assert isinstance(await reply.wait(), rpc_pb2.PutResponse)


async def test_unsent_proposals_are_limited_by_bytes():
    cluster = Cluster(unsent_bytes_max=1_000)
    first = await started(cluster.proposer, put(b"x" * 800))
    with pytest.raises(TooManyRequests):
        await cluster.proposer.propose(put(b"x" * 800), rpc_pb2.PutResponse)
    cluster.log.lead(OTHER)
    cluster.log.lead(0)
    second = await started(cluster.proposer, put(b"x" * 800))
    cluster.proposer.stop()
    await asyncio.gather(first, second, return_exceptions=True)


async def test_timeout_error_names_leader_failure_or_lost_connection():
    failing = Cluster(timeout_seconds=0.1)
    failing.log.lead(OTHER)
    task = await started(failing.proposer, put())
    await asyncio.sleep(0.01)
    failing.log.lead(0)
    failing.log.lead(3)
    with pytest.raises(RequestTimedOutByLeaderFailure):
        await task
    assert failing.taken() == [b"v"]
    cut_off = Cluster(timeout_seconds=0.02, connected=False)
    cut_off.log.lead(OTHER)
    await asyncio.sleep(0.001)
    with pytest.raises(RequestTimedOutByConnectionLost):
        await cut_off.proposer.propose(put(), rpc_pb2.PutResponse)
    assert failing.proposer.timed_out_at == cut_off.proposer.timed_out_at == float("-inf")


def test_two_starts_at_the_same_clock_time_use_different_ids(monkeypatch):
    """Otherwise a command of the earlier run could answer a request of the later one."""
    monkeypatch.setattr("time.time", lambda: 20.0)
    assert make()[0].new_id() != make()[0].new_id()


async def test_lost_command_is_proposed_again_only_if_its_client_waits():
    cluster = Cluster()
    cluster.log.lead(OTHER)
    cluster.proposer.begin(put(b"abandoned")).cancel()
    awaited = cluster.proposer.begin(put(b"awaited")).future()
    lost, cluster.log.taken = cluster.log.taken, []
    cluster.log.lead(0)
    cluster.proposer.propose_again(lost)
    cluster.log.lead(3)
    assert cluster.taken() == [b"awaited"]
    cluster.answer()
    assert awaited.result() == rpc_pb2.PutResponse()


async def test_replaced_store_fails_only_the_commands_that_it_may_hold():
    cluster = Cluster()
    cluster.log.lead(OTHER)
    inside = cluster.proposer.begin(put(b"inside")).future()
    cluster.log.taken.clear()
    after = cluster.proposer.begin(put(b"after")).future()
    cluster.proposer.store_replaced()
    assert b"inside" not in cluster.taken()
    cluster.answer()
    assert isinstance(inside.exception(), RequestTimedOut)
    assert after.result() == rpc_pb2.PutResponse()


@pytest.mark.virtual_time
async def test_conf_change_that_a_leader_lost_fails_under_the_next_one():
    cluster = Cluster(timeout_seconds=3600)
    cluster.log.lead(OTHER)
    change = raft.ConfChange(ChangeKind.REMOVE, raft.MemberId(5), b"5")
    task = asyncio.create_task(cluster.proposer.propose_change(lambda _: change, MembersResponse))
    await asyncio.sleep(0.1)
    assert cluster.log.taken.pop() == b"5"
    cluster.log.lead(3)
    await asyncio.sleep(0.1)
    cluster.answer()
    with pytest.raises((RequestTimedOut, RequestTimedOutByLeaderFailure)):
        await asyncio.wait_for(task, 1)
