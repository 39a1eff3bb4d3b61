"""Settings, rights and locks that are not ours: the cause is named, and connections are bounded."""

import asyncio

import psycopg
import pytest

from pglog.options import DatabaseNotes
from tests.pglog.conftest import Start
from tests.pglog.support import keep_asking, name_in, trouble_is
from tests.support.messages import wording
from tests.support.postgres import Postgres
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long

QUICK = {"statement_seconds": 0.3, "read_seconds_max": 0.3}


async def test_missing_standby_is_named_and_leaves_one_backend_for_each_thread(
    start: Start, own_postgres: Postgres
):
    members = [await start(own_postgres.url(), **QUICK)]
    await members[0].put("a")
    members.append(await start(own_postgres.url(), **QUICK))
    await members[1].put("b")
    own_postgres.configure(synchronous_standby_names="away")
    own_postgres.reload()
    await keep_asking(members, 3)
    for member in members:
        await trouble_is(member, wording("pglog.standby_missing", names="away"))
    waiting = own_postgres.sql("select count(*) from pg_stat_activity where wait_event = 'SyncRep'")
    assert int(waiting) <= 2

    own_postgres.set_synchronous("")
    await members[1].put("c")
    await async_wait_until(lambda: [member.troubles[-1] for member in members] == ["", ""])


async def test_locked_table_is_named_and_no_backends_pile_up(
    start: Start, postgres: Postgres, url: str
):
    one = await start(url, **QUICK)
    await one.put("a")
    with psycopg.connect(url) as other:
        other.execute("lock table kvshim.log in access exclusive mode")
        await keep_asking([one], 3)
        await trouble_is(one, wording("pglog.table_locked"))
        assert int(postgres.sql("select count(*) from pg_locks where not granted")) <= 2
    await one.put("b")


async def test_idle_timeout_begins_no_epoch(start: Start, postgres: Postgres, url: str):
    """Each epoch extends all leases."""
    postgres.sql(f"alter database {name_in(url)} set idle_session_timeout = '150ms'")
    one = await start(url)
    for command in "abc":
        await one.put(command)
        await asyncio.sleep(0.4)
        assert (await one.read())[-1] == command
        await asyncio.sleep(0.4)
    assert len(one.leaders) == 1
    assert one.troubles == []


async def test_strict_isolation_and_odd_settings_do_no_harm(
    start: Start, postgres: Postgres, url: str
):
    for setting in (
        "default_transaction_isolation = serializable",
        "search_path = ''",
        "synchronous_commit = off",
        "datestyle = 'German'",
        "timezone = 'Asia/Kathmandu'",
        "standard_conforming_strings = off",
    ):
        postgres.sql(f"alter database {name_in(url)} set {setting}")
    members = [await start(url, beat_seconds=0.02) for _ in range(3)]
    commands = [str(number) for number in range(30)]
    for number, command in enumerate(commands):
        await members[number % 3].put(command)
        assert (await members[(number + 1) % 3].read())[-1] == command
    assert [member.troubles for member in members] == [[], [], []]


async def test_revoked_rights_are_named_while_nothing_is_written(
    start: Start, postgres: Postgres, url: str
):
    name = name_in(url)
    postgres.sql(f"create role {name} login", f"alter database {name} owner to {name}")
    one = await start(postgres.url(name, user=name))
    await one.put("a")
    two = await start(postgres.url(name, user=name))
    await two.put("b")

    postgres.sql(f"revoke delete on kvshim.pieces from {name}", database=name)
    postgres.sql(f"revoke insert on kvshim.entries from {name}", database=name)
    for member in (one, two):
        await trouble_is(member, wording("pglog.rights_missing", rights="INSERT on kvshim.entries"))
        assert member.notes == [DatabaseNotes(missing_rights=("DELETE on kvshim.pieces",))]

    emit = "execute on function pg_logical_emit_message(boolean, text, text)"
    postgres.sql(
        f"grant insert on kvshim.entries to {name}", f"revoke {emit} from public", database=name
    )
    await keep_asking([two], 0.2)
    await trouble_is(two, "permission denied for function pg_logical_emit_message")
    postgres.sql(f"grant {emit} to public", database=name)
    await async_wait_until(lambda: one.troubles[-1] == two.troubles[-1] == "")
