"""Faults that tests/system/database_histories has found."""

import asyncio

import pytest

from tests.pglog.conftest import Start
from tests.support.postgres import Postgres
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long


async def test_writer_outlives_a_failover_with_a_short_idle_timeout(
    start: Start, own_postgres: Postgres
):
    own_postgres.sql("alter role postgres set idle_session_timeout = '500ms'")
    one = await start(own_postgres.url())
    await one.put("a")
    await asyncio.to_thread(own_postgres.fail_over)
    await one.put("b")
    assert await one.read() == ["a", "b"]


async def test_refused_heartbeats_are_a_limitation_and_no_outage(
    start: Start, postgres: Postgres, url: str
):
    """An outage would fail `/readyz` on all front ends, although they serve every request."""
    name = url.rpartition("/")[2]
    postgres.sql(f"create role {name} login", f"alter database {name} owner to {name}")
    one = await start(postgres.url(name, user=name))
    await one.put("a")
    two = await start(postgres.url(name, user=name))
    await two.put("b")

    postgres.sql(f"revoke update on kvshim.front_ends from {name}", database=name)
    await async_wait_until(lambda: one.notes and two.notes)
    assert one.notes[-1].missing_rights == ("UPDATE on kvshim.front_ends",)
    await asyncio.sleep(one.options.dead_seconds)  # neither takes the other for dead
    await two.put("c")
    assert one.troubles == two.troubles == []

    postgres.sql(f"grant update on kvshim.front_ends to {name}", database=name)
    await async_wait_until(lambda: not one.notes[-1].missing_rights)
    assert await two.read() == ["a", "b", "c"]
    assert one.leads
