"""Members find each other while DNS fails, hangs or is stale, and still verify who answers."""

import asyncio
import socket
from dataclasses import replace

import pytest

from raft.transport import Identity, TransportHooks, TransportOptions
from raft.transport.dialler import Dialler
from raft.transport.handshake import HandshakeRefused
from raft.transport.options import Purpose
from raft.transport.resolver import NameNotResolved
from raft.transport.runs import Runs
from tests.raft.transport.members import CLUSTER, ca, host, hosts
from tests.support.messages import says, wording
from tests.support.names import Names
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.ci

__all__ = ["ca"]

HERE, ELSEWHERE = "127.0.0.1", "127.0.0.2"


@pytest.fixture
def names(monkeypatch):
    yield (names := Names(monkeypatch, two=HERE))
    names.answers.set()


def dialler_of_one(directory, **more):
    options, hooks = TransportOptions(directory, connect_seconds=3600, **more), TransportHooks()
    return Dialler(Identity(CLUSTER, 1), options, hooks, Runs(options, hooks))


async def dial(dialler, member):
    url = f"{member.url.partition(':')[0]}://two:{member.port}"
    connection, hello = await asyncio.wait_for(dialler.open(url, 2, Purpose.CALLS), 10)
    connection.abort("the test has its answer")
    return hello.member_id


@pytest.mark.parametrize("fault", ["down", "hangs", "deleted", "wrong"])
async def test_member_is_dialled_where_it_last_answered(tmp_path, names, fault):
    dialler = dialler_of_one(tmp_path)
    async with hosts(await host(2, tmp_path)) as [two]:
        await dial(dialler, two)
        names.hosts, names.is_down = {"two": ELSEWHERE} if fault == "wrong" else {}, fault == "down"
        if fault == "hangs":
            names.answers.clear()
        assert await dial(dialler, two) == 2


async def test_late_answer_serves_the_next_attempt_although_that_has_a_new_transport(
    tmp_path, names
):
    """A starting node makes a transport for each attempt, which a slow lookup outlasts."""
    hasty = dialler_of_one(tmp_path)
    hasty = replace(hasty, options=replace(hasty.options, connect_seconds=0.01))
    async with hosts(await host(2, tmp_path)) as [two]:
        names.answers.clear()
        with pytest.raises(socket.gaierror):
            await dial(hasty, two)
        names.answers.set()
        await async_wait_until(lambda: hasty.resolver.last_answer("two"), 30)
        names.answers.clear()

        assert await dial(dialler_of_one(tmp_path), two) == 2


async def test_other_member_at_the_last_address_is_refused_and_a_late_answer_wins(tmp_path, names):
    dialler = dialler_of_one(tmp_path)
    async with hosts(await host(2, tmp_path)) as [two]:
        await dial(dialler, two)
    moved = await host(2, tmp_path, address=ELSEWHERE, port=two.port)
    async with hosts(moved, await host(3, tmp_path, port=two.port)):
        names.hosts["two"] = ELSEWHERE
        names.answers.clear()
        with pytest.raises(HandshakeRefused):
            await dial(dialler, moved)
        names.answers.set()
        await async_wait_until(lambda: not dialler.resolver.is_pending("two"), 30)
        names.answers.clear()
        assert await dial(dialler, moved) == 2


async def test_member_that_came_from_its_new_address_is_dialled_there_first(tmp_path, names):
    """The old address of a restarted container is silent, and would cost a timeout."""
    dialler = dialler_of_one(tmp_path)
    async with hosts(await host(2, tmp_path)) as [two]:
        await dial(dialler, two)
        async with hosts(await host(2, tmp_path, address=ELSEWHERE, port=two.port)) as [moved]:
            names.hosts["two"] = ELSEWHERE
            await dialler.resolver.find("two", 10)
            await async_wait_until(lambda: not dialler.resolver.is_pending("two"), 30)
            dialler.whereabouts.came_from(2, ELSEWHERE)
            await dial(dialler, moved)
    assert dialler.whereabouts.last_good(2) == ELSEWHERE


async def test_address_from_before_a_restart_is_dialled_only_without_a_name_server(tmp_path, names):
    dialler = dialler_of_one(tmp_path)
    dialler.whereabouts.recall({2: HERE})
    async with hosts(await host(2, tmp_path)) as [two]:
        names.hosts = {}
        with pytest.raises(NameNotResolved):
            await dial(dialler, two)
        names.is_down = True
        with pytest.raises(NameNotResolved):
            await dialler.verify(f"http://two:{two.port}", 2)
        assert await dial(dialler, two) == 2


async def test_tls_gets_the_name_also_at_the_last_address(tmp_path, names, ca):
    dialler, contexts, asked = dialler_of_one(tmp_path, **ca.contexts(1)), ca.contexts(2), []
    contexts["server_tls"].sni_callback = lambda _, name, __: asked.append(name)
    async with hosts(await host(2, tmp_path, tls=True, **contexts)) as [two]:
        await dial(dialler, two)
        names.hosts["two"] = ELSEWHERE
        await dial(dialler, two)
    assert asked == ["two", "two"]


@pytest.mark.long
async def test_member_with_a_stale_name_is_dialled_where_it_came_from(tmp_path, names):
    names.hosts["two"] = ELSEWHERE
    async with hosts(await host(1, tmp_path), await host(2, tmp_path)) as [one, two]:
        one.transport.set_peers({2: [url := f"http://two:{two.port}"]})
        two.transport.set_peers({1: [one.url]})
        await asyncio.wait_for(one.transport.connected(2), 10)
        with pytest.raises(ConnectionRefusedError):
            await one.transport.verify_address(2, url)
        await async_wait_until(lambda: one.transport.status()[2].fault == "wrong-name", 30)
        names.hosts["two"] = HERE
        await async_wait_until(lambda: one.transport.status()[2].fault is None, 30)


async def test_silent_name_server_is_a_fault_but_the_name_of_a_stopped_member_is_not(
    tmp_path, names
):
    names.answers.clear()
    async with hosts(await host(1, tmp_path, connect_seconds=0.05, dead_seconds=0.05)) as [one]:
        one.transport.set_peers({2: ["http://gone:1"]})
        await async_wait_until(lambda: one.transport.status()[2].fault == "no-name-server", 10)
        assert says(one.transport.status()[2].failure, wording("dns.lookup_failed", host="gone"))
        names.answers.set()
        await async_wait_until(lambda: one.transport.status()[2].fault is None, 30)
