"""Commits whose connection breaks: their commands are in the log once, committed or not."""

import asyncio
import time
from typing import Any

import pytest

from tests.pglog.conftest import Start
from tests.pglog.relay import AN_APPEND, Relay
from tests.support.postgres import Postgres
from tests.support.waiting import async_wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]


@pytest.mark.parametrize("arrives", [True, False])
async def test_commit_without_an_answer_is_applied_once(
    start: Start, url: str, relay: Relay, arrives: bool
):
    one = await start(relay.url(url))
    await one.put("a")
    epoch = one.leaders[-1][1]
    if arrives:
        relay.cut_behind = AN_APPEND
    else:
        relay.cut_before = AN_APPEND
    await one.put("b")
    assert relay.cuts == 1
    await one.put("c")
    assert one.leaders[-1][0] == one.id
    assert one.leaders[-1][1] > epoch, "it took the lead anew"
    assert await one.read() == ["a", "b", "c"]
    assert one.lost == []


@pytest.mark.parametrize("arrives", [True, False])
@pytest.mark.alone
async def test_last_commit_of_a_disconnected_writer_is_applied_once(
    start: Start, url: str, relay: Relay, arrives: bool
):
    one = await start(relay.url(url))
    await one.put("a")
    two = await start(url)
    await async_wait_until(lambda: len(one.log.front_ends) == 2)
    if arrives:
        relay.cut_behind = AN_APPEND
    else:
        relay.cut_before = AN_APPEND
    relay.refuses = True
    one.log.propose(b"b")
    await async_wait_until(lambda: relay.cuts)
    relay.cut()
    began = time.monotonic()
    await async_wait_until(lambda: two.leads)
    assert time.monotonic() - began < 5
    await two.put("c")
    if arrives:
        assert await two.read() == ["a", "b", "c"]
    assert one.troubles[-1]

    relay.refuses = False
    await async_wait_until(lambda: one.troubles[-1] == "")
    await one.put("d")
    assert two.leads
    assert sorted(await one.read()) == ["a", "b", "c", "d"]
    assert await two.read() == await one.read()


async def test_commit_without_an_answer_is_read_by_slow_front_ends(
    start: Start, url: str, relay: Relay, monkeypatch: pytest.MonkeyPatch
):
    """They are sent what was committed before it and behind it, in one call."""
    one = await start(relay.url(url))
    await one.put("a")
    two = await start(url)
    await two.put("b")
    call = one.transport.call

    async def slow_call(*args: Any) -> bytes:
        answer = await call(*args)
        await asyncio.sleep(0.3)
        return answer

    monkeypatch.setattr(one.transport, "call", slow_call)
    await one.put("c")
    await one.put("d")
    relay.cut_behind = AN_APPEND
    await one.put("e")
    await one.put("f")
    assert await two.read() == ["a", "b", "c", "d", "e", "f"]


async def test_writer_that_gets_no_connection_is_replaced(
    start: Start, postgres: Postgres, url: str, relay: Relay
):
    """Its heartbeats go on: they have a connection of their own."""
    quick = {"beat_seconds": 0.2, "dead_seconds": 1.2}
    one = await start(relay.url(url) + "?application_name=one", **quick)
    await one.put("a")
    two = await start(url, **quick)
    await async_wait_until(lambda: len(two.log.front_ends) == len(one.log.front_ends) == 2)
    relay.refuses = True
    postgres.sql(
        "select pg_terminate_backend(pid) from pg_stat_activity"
        " where application_name = 'one' and query not like '%front_ends%'"
    )
    one.log.propose(b"b")
    await async_wait_until(lambda: two.leads)
    await two.put("c")
    relay.refuses = False
    await async_wait_until(lambda: "b" in two.ledger.commands)
    assert sorted(await one.read()) == ["a", "b", "c"]


async def test_hanging_connection_is_closed(start: Start, url: str, relay: Relay):
    one = await start(relay.url(url), statement_seconds=1.0)
    await one.put("a")
    relay.hold()
    one.log.propose(b"b")
    await async_wait_until(lambda: one.troubles and "timeout" in one.troubles[-1])
    relay.cut()
    relay.go_on()
    await async_wait_until(lambda: "b" in one.ledger.commands)
    assert await one.read() == ["a", "b"]


async def test_terminated_backends_lose_no_command(start: Start, url: str, postgres: Postgres):
    one = await start(url)
    name = url.rpartition("/")[2]
    for number in range(5):
        await one.put(str(number))
        postgres.sql(
            f"select pg_terminate_backend(pid) from pg_stat_activity where datname = '{name}'"
        )
    assert await one.read() == list("01234")
    assert one.lost == []
