"""Three members in one process: election, forwarding, reads, transfer, loss of a quorum.

Threads, logs on disk and core are the production ones; the network is a function call on the loop.
"""

import asyncio
import threading
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.core.messages import AppendResponse, Forward, Message, TimeoutNow, VoteRequest
from raft.interface import (
    ConfChange,
    ConfChangeRefused,
    Entry,
    EntryKind,
    Index,
    MemberId,
    Membership,
    NoLeader,
    ProposalDropped,
    Term,
)
from raft.options import NodeOptions
from raft.raft_log import RaftLog
from raft.snapshots import SnapshotSender
from raft.storage.log_storage import LogStorage
from raft.types import ChangeKind
from tests.raft.members import QUICK, Machine, Net
from tests.support.messages import pattern, wording
from tests.support.waiting import async_wait_until


class Cluster:
    """Members with files in one directory."""

    def __init__(self, directory: Path, ids: Sequence[int], options: NodeOptions = QUICK) -> None:
        self.options = options
        self.directory = directory
        self.ids = ids
        self.net = Net()
        self.machines = {number: Machine(voters=ids) for number in ids}

    async def start(self, number: int) -> None:
        storage = LogStorage.open(self.directory / f"{number}.db")
        node = RaftLog(storage, cluster_id=1, member_id=number, options=self.options)
        machine = self.machines[number]
        machine.tell = node.applied
        node.connect(self.net, SnapshotSender(machine, NoSnapshots(), node, self.directory))
        self.net.nodes[number] = node
        await node.start(machine)

    async def stop(self) -> None:
        for number in list(self.net.nodes):
            await self.kill(number)

    async def kill(self, number: int) -> None:
        await self.net.nodes.pop(number).stop()

    async def leader(self, *, among: Sequence[int] | None = None) -> RaftLog:
        """Wait for the leader that a majority follows."""
        numbers = list(self.net.nodes) if among is None else among

        def find() -> RaftLog | None:
            for number in numbers:
                node = self.net.nodes[number]
                follow = [
                    other for other in numbers if self.net.nodes[other].status().leader_id == number
                ]
                if node.status().leads and len(follow) > len(self.ids) // 2:
                    return node
            return None

        return await async_wait_until(find)

    def others(self, node: RaftLog) -> list[RaftLog]:
        return [other for other in self.net.nodes.values() if other is not node]


class NoSnapshots:
    async def send_snapshot(self, *_: object) -> None:
        raise OSError("no snapshots in this test")


@pytest.fixture
async def cluster(tmp_path: Path, thread_rules: None) -> AsyncIterator[Cluster]:
    made = Cluster(tmp_path, (1, 2, 3))
    for number in made.ids:
        await made.start(number)
    yield made
    await made.stop()


async def test_commands_from_all_members_apply_in_one_order(cluster: Cluster) -> None:
    await cluster.leader()
    await asyncio.gather(*(node.leader_known() for node in cluster.net.nodes.values()))
    for number in range(300):
        cluster.net.nodes[1 + number % 3].propose(b"%d" % number)
    await async_wait_until(lambda: all(len(m.commands) == 300 for m in cluster.machines.values()))

    first, *rest = (machine.commands for machine in cluster.machines.values())
    assert sorted(first, key=int) == [b"%d" % number for number in range(300)]
    assert all(other == first for other in rest)


async def test_unsent_forward_is_proposed_again(cluster: Cluster) -> None:
    """A member may not be connected yet to a new leader that has just started."""
    leader = await cluster.leader()
    follower = cluster.others(leader)[0]
    await follower.leader_known()
    cluster.net.no_way = {(follower.status().member_id, leader.status().member_id)}
    follower.propose(b"x")
    await asyncio.sleep(5 * QUICK.tick_seconds)
    assert not any(machine.commands for machine in cluster.machines.values())
    cluster.net.no_way = set()
    await async_wait_until(
        lambda: all(m.commands == [b"x"] for m in cluster.machines.values()), 1.0
    )


async def test_read_index_covers_entries_applied_on_any_member(cluster: Cluster) -> None:
    leader = await cluster.leader()
    leader.propose(b"x")
    await async_wait_until(lambda: any(machine.commands for machine in cluster.machines.values()))
    applied = max(machine.applied for machine in cluster.machines.values())
    for node in cluster.net.nodes.values():
        assert await node.read_index() >= applied


async def test_new_leader_keeps_committed_commands(cluster: Cluster) -> None:
    leader = await cluster.leader()
    leader.propose(b"before")
    await async_wait_until(lambda: all(machine.commands for machine in cluster.machines.values()))
    await cluster.kill(leader.status().member_id)
    successor = await cluster.leader()
    successor.propose(b"after")
    await async_wait_until(
        lambda: sum(m.commands == [b"before", b"after"] for m in cluster.machines.values()) == 2
    )

    await cluster.start(leader.status().member_id)
    await async_wait_until(lambda: all(len(m.commands) == 2 for m in cluster.machines.values()))


async def test_resign_needs_no_election_timeout(tmp_path: Path) -> None:
    """No election timer fires here, so the first leader is told to campaign."""
    cluster = Cluster(tmp_path, (1, 2, 3), replace(QUICK, election_ticks=1_000_000))
    try:
        for number in cluster.ids:
            await cluster.start(number)
        cluster.net.send([TimeoutNow(MemberId(2), MemberId(1), Term(1))])
        leader = await cluster.leader()
        await leader.resign()
        assert not leader.status().leads
        assert await cluster.leader() is not leader
    finally:
        await cluster.stop()


@pytest.mark.parametrize("lost", [1, 2])
@pytest.mark.parametrize("connection", ["closed", "open"])
async def test_resign_passes_over_a_voter_that_has_just_stopped(
    tmp_path: Path, lost: int, connection: str
) -> None:
    """Its log is as long as any, until the next write. A power cut closes no connection."""
    cluster = Cluster(tmp_path, (1, 2, 3), replace(QUICK, election_ticks=1_000_000))
    try:
        for number in cluster.ids:
            await cluster.start(number)
        cluster.net.send([TimeoutNow(MemberId(2), MemberId(3), Term(1))])
        leader = await cluster.leader()
        leader.propose(b"x")
        await async_wait_until(lambda: all(m.commands for m in cluster.machines.values()))
        await async_wait_until(lambda: len(set(dict(leader.status().matches).values())) == 1)
        cluster.net.cut = {MemberId(lost)}
        await asyncio.sleep(0.2)  # for its answers in flight
        if connection == "closed":
            leader.unreachable(MemberId(lost))
        await asyncio.wait_for(leader.resign(), 20)
        assert leader.status().leader_id not in (0, 3, lost)
    finally:
        await cluster.stop()


async def test_resign_ends_if_the_successor_stops_during_its_election(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As when all members are stopped at once. Only a slow disk earns the longer wait."""
    cluster = Cluster(tmp_path, (1, 2, 3), replace(QUICK, election_stretch_max=1_000_000))
    for number in cluster.ids:
        await cluster.start(number)
    try:
        leader = await cluster.leader()
        receive = leader.received

        def stop_others_at_the_vote(messages) -> None:
            receive(messages)
            if isinstance(messages[0], VoteRequest):
                cluster.net.cut = set(cluster.ids)
                leader.unreachable(messages[0].sender)

        monkeypatch.setattr(leader, "received", stop_others_at_the_vote)
        await asyncio.wait_for(leader.resign(), 20)
        await async_wait_until(lambda: cluster.net.cut and not leader.status().leader_id)
    finally:
        await cluster.stop()


async def test_resign_returns_soon_if_the_leaders_own_log_fails_meanwhile(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A full disk stops the node, which resigns, and then cannot write its successor's term."""
    options = replace(QUICK, election_stretch_max=100)
    cluster = Cluster(tmp_path, (1, 2, 3), options)
    for number in cluster.ids:
        await cluster.start(number)
    try:
        leader = await cluster.leader()
        leader.propose(b"x")
        await async_wait_until(lambda: all(m.commands for m in cluster.machines.values()))
        monkeypatch.setattr(leader._storage, "write", Mock(side_effect=OSError("disk full")))

        await asyncio.wait_for(leader.resign(), 25 * options.election_seconds)

        assert leader._storage.write.called
    finally:
        await cluster.stop()


async def test_proposals_and_reads_fail_without_a_majority(cluster: Cluster) -> None:
    leader = await cluster.leader()
    cluster.net.cut = {node.status().member_id for node in cluster.others(leader)}
    await async_wait_until(lambda: leader.status().leader_id == 0)

    with pytest.raises(NoLeader):
        leader.propose(b"x")
    with pytest.raises(NoLeader):
        await leader.read_index()

    cluster.net.cut = set()
    again = await cluster.leader()
    again.propose(b"y")
    await async_wait_until(lambda: all(m.commands == [b"y"] for m in cluster.machines.values()))


async def test_deposed_leader_serves_no_stale_read(cluster: Cluster) -> None:
    old = await cluster.leader()
    cluster.net.cut = {old.status().member_id}
    others = [node.status().member_id for node in cluster.others(old)]
    await async_wait_until(
        lambda: any(cluster.net.nodes[number].status().leads for number in others)
    )
    with suppress(ProposalDropped):
        index = await old.read_index()
        raise AssertionError(f"read at {index} without a majority")


async def test_conf_changes_are_accepted_one_at_a_time(cluster: Cluster) -> None:
    leader = await cluster.leader()
    durable = cluster.machines[leader.status().member_id]
    durable.durable = Index(1)

    async def add_learner() -> bool:
        """Refused until the term's first entry is applied."""
        await leader.propose_change(ConfChange(ChangeKind.ADD_LEARNER, MemberId(4)))
        return True

    await async_wait_until(add_learner, ignoring=ConfChangeRefused)
    await async_wait_until(lambda: 4 in leader.status().membership.learners)
    with pytest.raises(ConfChangeRefused, match=pattern(wording("membership.not_caught_up"))):
        await leader.propose_change(ConfChange(ChangeKind.PROMOTE, MemberId(4)))
    await leader.propose_change(ConfChange(ChangeKind.REMOVE, MemberId(4)))
    await async_wait_until(lambda: leader.status().membership == Membership.of((1, 2, 3)))
    kinds = [e.kind for batch in durable.batches for e in batch if e.kind]
    assert kinds == [EntryKind.CONF_CHANGE] * 2


@pytest.mark.parametrize("asked", ["leader", "follower"])
async def test_one_proposal_removes_the_leader(cluster: Cluster, asked: str) -> None:
    leader = await cluster.leader()
    other, leaving = cluster.others(leader)[0], MemberId(leader.status().member_id)
    node = leader if asked == "leader" else other
    await async_wait_until(lambda: node.status().leader_id == leaving)
    await node.propose_change(ConfChange(ChangeKind.REMOVE, leaving))
    assert not leader.status().leads
    await async_wait_until(lambda: leaving not in other.status().membership.voters, 30)


async def test_lone_write_needs_the_raft_threads_only_to_write(tmp_path: Path) -> None:
    """Forwarding, appending, sending, committing and applying happen on the event loop."""
    cluster = Cluster(tmp_path, (1, 2, 3))
    for number in cluster.ids:
        await cluster.start(number)
    senders: list[threading.Thread] = []
    appliers: list[threading.Thread] = []

    def sent(node: RaftLog, messages: Sequence[Message]) -> None:
        if not all(isinstance(message, AppendResponse) for message in messages):
            senders.append(threading.current_thread())
        node._on_loop.call(node._on_loop.loop.call_later, 0.005, cluster.net.send, messages)

    for number, node in cluster.net.nodes.items():
        node.send = partial(sent, node)
        cluster.machines[number].tell = lambda _: appliers.append(threading.current_thread())

    async def writes_on_the_loop() -> bool:
        """Repeated, since a busy machine may keep a thread awake until the next message."""
        follower = cluster.others(await cluster.leader())[0]
        await follower.leader_known()
        senders.clear()
        appliers.clear()
        follower.propose(b"x")
        await async_wait_until(lambda: len(appliers) >= 3)
        return {*senders, *appliers} == {threading.current_thread()}

    try:
        await async_wait_until(writes_on_the_loop, ignoring=NoLeader)
    finally:
        await cluster.stop()


async def test_unconfirmed_read_fails_after_its_time(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, (1, 2, 3), replace(QUICK, read_seconds_max=0.0))
    for number in cluster.ids:
        await cluster.start(number)
    try:
        leader = await cluster.leader()
        cluster.net.cut = {leader.status().member_id}
        with pytest.raises(NoLeader, match=pattern(wording("raft_log.read_unconfirmed"))):
            await leader.read_index()
    finally:
        await cluster.stop()


async def test_messages_of_the_loop_do_not_overtake_those_of_the_thread(cluster: Cluster) -> None:
    """A leader drops a forward that arrives after a later one, and its write would time out."""
    node = await cluster.leader()
    sent: list[Message] = []
    cluster.net.send = lambda messages: sent.extend(messages) or ()
    first, second = (Forward(1, 2, 1, 1, sequence, ()) for sequence in (1, 2))
    thread = threading.Thread(target=node.send, args=([first],))
    thread.start()
    thread.join()
    node.send([second])
    await async_wait_until(lambda: first in sent)
    assert [message for message in sent if isinstance(message, Forward)] == [first, second]


async def test_entries_for_a_lagging_follower_are_not_read_on_the_event_loop(
    tmp_path: Path,
) -> None:
    """A slow disk would stop the loop, and with it the heartbeats that bridge a stall."""
    cluster = Cluster(tmp_path, (1, 2, 3), replace(QUICK, cache_bytes_max=0, election_ticks=25))
    for number in cluster.ids:
        await cluster.start(number)
    try:
        leader = await cluster.leader()
        lagging = cluster.others(leader)[0].status().member_id
        cluster.net.cut = {lagging}
        leader.unreachable(lagging)
        own = cluster.machines[leader.status().member_id]
        for count in range(1, 5):
            leader.propose(b"x")
            await async_wait_until(lambda count=count: len(own.commands) == count)
        readers: set[threading.Thread] = set()
        entries = leader._storage.entries

        def read(first: Index, last: Index, bytes_max: int) -> list[Entry]:
            readers.add(threading.current_thread())
            return entries(first, last, bytes_max)

        leader._storage.entries = read
        cluster.net.cut = set()
        cluster.net.send = partial(_deliver_soon, cluster.net)
        await async_wait_until(lambda: len(cluster.machines[lagging].commands) == 4)
        assert threading.current_thread() not in readers
    finally:
        await cluster.stop()


def _deliver_soon(net: Net, messages: Sequence[Message]) -> Sequence[Message]:
    """As on a real network, an answer arrives when the sender no longer uses its core."""
    asyncio.get_running_loop().call_soon(Net.send, net, messages)
    return ()
