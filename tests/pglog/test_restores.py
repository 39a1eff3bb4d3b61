"""The database is restored, replaced or fails over: no read falls between a loss and its news."""

import asyncio
import time

import pytest

from pglog.database import Database
from pglog.front_ends import beat
from pglog.options import FrontEnd
from pglog.session import ConnectionLost
from raft.interface import LogError, NoLeader
from tests.pglog.conftest import Keep, Start
from tests.pglog.relay import Relay
from tests.pglog.support import MISSING, keep_asking, name_in, trouble_is
from tests.support.messages import pattern, wording
from tests.support.postgres import Postgres, url_of
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long

DROP = "drop schema kvshim cascade"


async def test_fresh_front_end_notices_a_dump_restored_into_the_same_server(
    start: Start, postgres: Postgres, url: str
):
    one = await start(url)
    await one.put("a")
    await async_wait_until(lambda: one.log.front_ends)
    dump = postgres.dump(name_in(url))  # with the row of a writer that looks alive
    await one.put("lost")
    await one.stop()
    postgres.sql(DROP, database=name_in(url))
    postgres.restore(dump, name_in(url))
    fresh = await start(url, dead_seconds=1.0)
    assert await fresh.read() == ["a", MISSING]


async def test_running_front_end_waits_until_its_log_is_back_and_whole(
    start: Start, postgres: Postgres, url: str
):
    name = name_in(url)
    one = await start(url)
    await one.put("a")
    dump = postgres.dump(name)
    await one.put("lost")

    postgres.sql(DROP, database=name)
    await trouble_is(one, wording("pglog.other_log", found="no log"))
    other = await start(url)
    await other.put("of another cluster")
    await trouble_is(one, wording("pglog.other_log", found="the log of another cluster …"))
    assert [row.id for row in other.log.front_ends] == [other.id]
    await other.stop()

    postgres.sql(DROP, database=name)
    postgres.restore(dump, name, "--section=pre-data", "--section=data")
    await trouble_is(one, wording("pglog.incomplete"))
    with pytest.raises(LogError, match=pattern(wording("pglog.incomplete"))):
        await Database.open(url, connect_seconds=0)
    assert one.ledger.commands == ["a", "lost"]

    postgres.restore(dump, name, "--section=post-data")
    assert await one.read() == ["a", MISSING]
    assert one.ledger.set_aside == [["a", "lost"]]


async def test_open_connection_does_not_write_into_another_log(postgres: Postgres, url: str):
    session = (await Database.open(url)).open_session()
    postgres.sql("update kvshim.log set log_id = log_id + 1", database=name_in(url))
    with pytest.raises(ConnectionLost):
        beat(session, FrontEnd(1, b""), 0, 0)
    assert postgres.sql("select count(*) from kvshim.front_ends", database=name_in(url)) == "0"


async def test_lossless_failover_keeps_every_store(
    start: Start, own_postgres: Postgres, keep: Keep
):
    """The writer needs longer than `dead_seconds` to reach the new primary."""
    old, new = own_postgres, keep(own_postgres.standby("new"))
    old.set_synchronous("new")
    relay = await Relay(old.port).start()
    writer = await start(relay.url(old.url()))
    await writer.put("a")
    follower = await start(url_of(old, new))
    await follower.put("b")
    await asyncio.to_thread(old.stop)
    await asyncio.to_thread(new.promote)
    await asyncio.sleep(3.5)
    relay.lead_to(new.port)
    await follower.put("c")
    assert await follower.read() == await writer.read() == ["a", "b", "c"]
    assert follower.lost == writer.lost == []
    await relay.stop()


async def test_writer_that_missed_a_lost_epoch_acknowledges_nothing_before_the_news(
    start: Start, own_postgres: Postgres, keep: Keep
):
    """It was cut off and replaced, and the standby that is promoted knows nothing of that."""
    relay = await Relay(own_postgres.port).start()
    cut_off = await start(relay.url(own_postgres.url()))
    await cut_off.put("a")
    relay.refuses = True
    relay.cut()
    standby = keep(own_postgres.stale_replica())
    other = await start(url_of(own_postgres, standby), dead_seconds=1.0)
    await other.put("lost")
    other.ledger.replacing_seconds = 2.0  # a large store
    await asyncio.to_thread(own_postgres.stop)
    await asyncio.to_thread(standby.promote)
    relay.lead_to(standby.port)
    relay.refuses = False

    await cut_off.put("b")
    assert await other.read() == await cut_off.read() == ["a", MISSING, "b"]
    await relay.stop()


async def test_follower_confirms_no_read_on_a_replaced_disk_before_the_writer_has_looked(
    start: Start, own_postgres: Postgres, keep: Keep
):
    """A copy of the disk has the same system, timeline and tables, and the follower is fresh."""
    relay = await Relay(own_postgres.port).start()
    writer = await start(relay.url(own_postgres.url()))
    await writer.put("a")
    await async_wait_until(lambda: writer.log.front_ends)
    copy = keep(own_postgres.base_backup())
    await writer.put("lost")
    await asyncio.to_thread(own_postgres.stop)
    await asyncio.to_thread(copy.start)
    fresh = await start(copy.url(), dead_seconds=60)
    until = time.monotonic() + 1
    while time.monotonic() < until:
        with pytest.raises(NoLeader):
            await fresh.log.read_index()
        await asyncio.sleep(0.1)
    relay.lead_to(copy.port)
    assert await fresh.read() == ["a", MISSING]
    await relay.stop()


async def test_reads_on_an_emptied_database_open_few_connections(
    start: Start, postgres: Postgres, url: str
):
    await (await start(url)).put("a")
    follower = await start(url)
    await follower.read()
    postgres.sql(DROP, database=name_in(url))
    await trouble_is(follower, wording("pglog.other_log"))
    postgres.sql(
        f"select pg_terminate_backend(pid) from pg_stat_activity where datname = '{name_in(url)}'"
    )
    database, opened = follower.log._database, []
    open_session = database.open_session
    database.open_session = lambda *given: opened.append(given[1]) or open_session(*given)
    await keep_asking([follower], 1.5)
    assert 0 < opened.count("read") <= 6
