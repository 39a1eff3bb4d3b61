"""Who may stop a node that began a cluster, and who only makes it warn."""

import asyncio
from contextlib import asynccontextmanager, closing
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest

from kvshim.admin.status import Cause, Severity
from kvshim.admin.status_codes import StatusCode
from kvshim.base.component import cancel_and_wait
from kvshim.config.url import parse_url
from kvshim.node.missing_member import PATH, MemberQuestion, plain_client_url
from kvshim.node.second_cluster import NEW_SECONDS, SHOWN_SECONDS, SecondCluster
from kvshim.pb.kvshim.member_pb2 import Member, Members
from kvshim.recovery.offline.offline_member import RecoverError
from kvshim.recovery.offline.second_writer import ALLOW_RUNNING, refuse_beside_writer
from kvshim.serving.http.routes import HttpRequest
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.member_file import (
    Began,
    MemberNote,
    write_member,
)
from raft.waiters import Notifier


class FirstNode:
    """By default in its first run, and it verifies its peers."""

    def __init__(
        self,
        path: Path,
        *,
        began=Began.FOUNDED,
        applied=1,
        scheme="https",
        ca="ca.crt",
        removed=(),
        others=(),
    ) -> None:
        write_member(path, MemberNote(began=began))
        own, context = Member(id=1, name="a"), MagicMock(data_dir=path, cluster_id=0xC1)
        context.registry = Mock(own=own, own_id=1, members=[own, *others])
        self.context = context
        context.registry.changed = Notifier().wait
        context.log.status().fork = None
        context.store.applied_index = applied
        view = context.store.read_meta().__enter__()
        view.meta.return_value = Members(removed=removed).SerializeToString()
        context.config.listen_peer_urls = [parse_url(f"{scheme}://127.0.0.1:2380")]
        context.config.peer_tls.trusted_ca_file = ca and Path(ca)
        context.config.initial_cluster_state.is_auto = False
        peers, self.concede = Mock(founding_listeners=[]), Mock()
        self.part = SecondCluster(context, peers, self.concede)
        (self.meets,) = peers.founding_listeners

    @asynccontextmanager
    async def running(self):
        task = asyncio.create_task(self.part.run())
        try:
            yield self
            assert not task.done()
        finally:
            await cancel_and_wait(task)

    async def is_asked(self, cluster="c2", **facts) -> None:
        await self.part.routes()[PATH](
            HttpRequest.of("GET", MemberQuestion(cluster, "a", **facts).target)
        )

    def reaction(self) -> str:
        if self.concede.called:
            return "stops"
        return (
            "warns"
            if StatusCode.STARTED_EMPTY in [cause.code for cause in self.part.causes()]
            else "none"
        )


@pytest.mark.parametrize(
    ("state", "reaction"),
    [
        ({}, "stops"),
        ({"scheme": "http"}, "warns"),
        ({"ca": None}, "warns"),
        ({"applied": 9}, "warns"),
        ({"began": Began.RESTORED}, "none"),
        ({"removed": [5]}, "none"),
        ({"others": [Member(id=5)]}, "none"),
    ],
)
async def test_only_a_verified_member_stops_a_new_and_empty_node(tmp_path, state, reaction):
    node = FirstNode(tmp_path, **state)
    node.meets(0)
    assert node.reaction() == "none"
    node.meets(2)
    assert node.reaction() == reaction


async def test_node_that_stopped_before_it_published_its_name_is_advised_by_name(tmp_path):
    node = FirstNode(tmp_path)
    node.context.registry.own.name, node.context.config.name = "", "first"
    node.meets(2)
    (cause,) = node.part.causes()
    assert "etcdctl member add first " in cause.advice


@pytest.mark.virtual_time
async def test_forgotten_member_causes_a_warning_while_it_runs(tmp_path):
    node = FirstNode(tmp_path)
    await asyncio.sleep(NEW_SECONDS + 1)
    node.meets(2)
    assert node.reaction() == "warns"
    await asyncio.sleep(SHOWN_SECONDS + 1)
    assert node.reaction() == "none"


@pytest.mark.parametrize(
    ("query", "reaction"),
    [("cluster=c2&name=a", "warns"), ("cluster=c1&name=a", "none"), ("cluster=c2&name=b", "none")],
)
async def test_request_on_the_client_port_stops_nothing(tmp_path, query, reaction):
    node = FirstNode(tmp_path)
    await node.part.routes()[PATH](HttpRequest.of("GET", f"{PATH}?{query}"))
    assert node.reaction() == reaction


def test_loopback_of_another_machine_is_not_asked():
    urls = ["http://localhost:2379", "https://192.0.2.1:2379", "http://192.0.2.1:2378"]
    member = Member(peer_urls=["https://192.0.2.1:2380"], client_urls=urls)
    assert str(plain_client_url(member)) == urls[-1]


@pytest.mark.virtual_time
async def test_restore_is_refused_only_while_the_old_cluster_has_a_leader(tmp_path, monkeypatch):
    async def inline(function):
        return function()

    monkeypatch.setattr(asyncio, "to_thread", inline)

    async def restore_after(seconds):
        await asyncio.sleep(seconds)
        with closing(DataDir.open(tmp_path)) as directory:
            refuse_beside_writer(directory, print)

    async with FirstNode(tmp_path).running() as node:
        await node.is_asked(has_leader=False)
        node.meets(2)
        await restore_after(2)
        await node.is_asked(has_leader=True)
        with pytest.raises(RecoverError, match=ALLOW_RUNNING):
            await restore_after(2)
        await restore_after(SHOWN_SECONDS)
        node.meets(2)
        with pytest.raises(RecoverError, match=ALLOW_RUNNING):
            await restore_after(2)


@pytest.mark.virtual_time
async def test_message_is_left_only_to_members_that_send_one(tmp_path):
    node, other = FirstNode(tmp_path), Cause("no-leader", Severity.CRITICAL, "")
    await node.is_asked(notifies=False)
    (cause,) = node.part.causes()
    assert not node.part.is_sent_by_others(cause)
    await node.is_asked(notifies=True)
    assert node.part.is_sent_by_others(cause)
    assert not node.part.is_sent_by_others(other)
    node.context.log.status().fork = Mock(conceded=True)
    assert not node.part.is_sent_by_others(other)
    node.meets(2)
    assert node.part.is_sent_by_others(other)
    await asyncio.sleep(SHOWN_SECONDS + 1)
    assert not node.part.is_sent_by_others(cause)


async def test_cluster_with_the_same_id_is_heard_after_its_handshake(tmp_path):
    node = FirstNode(tmp_path, scheme="http")
    node.meets(2)
    await node.is_asked("c1", notifies=True)
    assert node.part.is_sent_by_others(*node.part.causes())


async def test_handshake_alone_silences_only_a_node_that_has_stopped(tmp_path):
    node = FirstNode(tmp_path)
    node.meets(2)
    (cause,) = node.part.causes()
    assert not node.part.is_sent_by_others(cause)
    node.context.log.status().fork = Mock(conceded=True)
    node.meets(2)
    assert node.part.is_sent_by_others(cause)
