"""Which of several servers a front end uses: never one that contradicts what it has seen."""

import asyncio
import re
import socket
import time
from pathlib import Path

import pytest

from pglog.database import Database
from pglog.identity import REPLACED, SYSTEMS_MAX, SeenTimelines, WalTimeline
from pglog.options import DatabaseNotes
from pglog.session import ConnectionLost
from raft.interface import LogError
from tests.pglog.conftest import Keep, Start
from tests.support.messages import pattern, says, wording
from tests.support.names import Names
from tests.support.postgres import Postgres, url_of
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long


async def find(url: str, seen: SeenTimelines | None = None, accept: str = "") -> Database:
    return await Database.find(url, connect_seconds=0, timelines=seen, accept=accept)


async def test_former_primary_is_refused_until_it_is_accepted(own_postgres: Postgres, keep: Keep):
    old, new = own_postgres, keep(own_postgres.standby("new"))
    seen = SeenTimelines()
    assert (await find(url_of(new, old), seen)).server.timeline.number == 1
    new.promote()
    assert (await find(url_of(old, new), seen)).server.timeline.number == 2

    older = wording("pglog.older_timeline", server=f"127.0.0.1:{old.port}", number=1, newest=2)
    witness = keep(new.standby("witness"))
    new.sql("checkpoint", "create table written ()")
    new.wait_replayed(witness)
    witness.sql("checkpoint")
    new.stop()
    with pytest.raises(LogError, match=pattern(older)):
        await find(url_of(old, witness))  # only the standby knows of the promotion
    with pytest.raises(LogError, match=pattern(older)) as refusal:
        await find(url_of(old, new), seen, accept="another")

    (server,) = re.findall(r"--datastore-accept-server=(\w+)", str(refusal.value))
    assert (await find(url_of(old, new), seen, accept=server)).server.timeline.number == 1
    assert list(seen.highest.values()) == [1]


async def test_timeline_that_was_given_up_is_refused_but_its_number_can_be_used_again(
    start: Start, own_postgres: Postgres, keep: Keep
):
    old, mistake = own_postgres, keep(own_postgres.standby("mistake"))
    one = await start(url_of(old, mistake), probe_seconds=0.2)
    await one.put("a")
    await asyncio.to_thread(old.wait_replayed, mistake)
    await asyncio.to_thread(mistake.promote)
    await async_wait_until(lambda: mistake.sql("select server ~ '2$' from kvshim.log") == "t")
    await one.put("given up")
    await one.stop()
    mistake.stop()
    seen = one.ledger.timelines
    await find(old.url(), seen, accept=(await find(old.url())).server.id)

    mistake.start()
    with pytest.raises(LogError, match=pattern(wording("pglog.given_up"))):
        await find(mistake.url(), seen)
    two = await start(url_of(mistake, old), one.ledger)
    await two.put("b")
    await two.stop()

    new = keep(old.standby("new"))
    old.stop()
    new.promote()
    for command in "cd":  # before and after the first epoch there
        three = await start(url_of(mistake, new), one.ledger)
        await three.put(command)
        await three.stop()
    assert [each for each in one.ledger.commands if len(each) == 1] == ["a", "b", "c", "d"]
    assert "given up" not in one.ledger.commands


@pytest.mark.parametrize("role", ["standby", "former primary"])
async def test_empty_primary_is_refused_while_another_server_has_a_log(
    own_postgres: Postgres, keep: Keep, role: str
):
    await Database.open(own_postgres.url())
    empty, other = own_postgres, keep(own_postgres.stale_replica())
    if role == "former primary":
        empty, other = other, empty
        empty.promote()
    empty.sql("drop schema kvshim cascade")

    refusal = wording(
        "pglog.empty_primary", server=f"127.0.0.1:{empty.port}", other=f"127.0.0.1:{other.port}"
    )
    with pytest.raises(LogError, match=pattern(refusal)):
        await find(url_of(other, empty))


async def test_two_primaries_on_one_timeline_are_refused(
    start: Start, own_postgres: Postgres, keep: Keep
):
    clone = keep(own_postgres.base_backup())
    await find(url_of(own_postgres, own_postgres))  # two ways to one server
    one = await start(own_postgres.url())
    await one.put("a")
    await one.stop()
    twin = keep(own_postgres.base_backup())
    one = await start(url_of(twin, clone, own_postgres), one.ledger, probe_seconds=0.2)

    await asyncio.to_thread(clone.start)  # it has no log, so it does not count
    await one.put("b")
    await asyncio.to_thread(twin.start)
    await async_wait_until(
        lambda: one.troubles and says(one.troubles[-1], wording("pglog.two_primaries"))
    )
    await asyncio.to_thread(twin.stop)
    await one.put("c")
    assert await one.read() == ["a", "b", "c"]


@pytest.mark.alone
async def test_silent_host_delays_only_the_first_connection(postgres: Postgres, url: str):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        both = url.replace("@", f"@127.0.0.1:{silent.getsockname()[1]},")
        began = time.monotonic()
        database = await Database.open(both)
        found = time.monotonic()
        for _ in range(3):
            database.open_session().close()
    assert found - began < 5
    assert time.monotonic() - found < 2


async def test_every_address_of_a_name_is_asked(
    own_postgres: Postgres, keep: Keep, monkeypatch: pytest.MonkeyPatch
):
    standby = keep(own_postgres.stale_replica())
    standby.stop()
    standby.port = own_postgres.port
    standby.start(host="127.0.0.2")
    Names(monkeypatch, both="127.0.0.2 127.0.0.1")
    database = await Database.open(f"postgresql://postgres@both:{standby.port}/?sslmode=disable")
    assert database.log_id


async def test_restarted_server_is_found_without_dns_and_then_where_its_name_leads(
    own_postgres: Postgres, monkeypatch: pytest.MonkeyPatch
):
    names = Names(monkeypatch, db="127.0.0.1")
    servers = (await find(f"postgresql://postgres@db:{own_postgres.port}/?sslmode=disable")).servers

    def reached() -> str:
        try:
            answer = servers.connect(2)
        except ConnectionLost as error:
            return str(error)
        answer.session.close()
        return "{host} at {hostaddr}".format_map(answer.address)

    names.is_down = True
    own_postgres.stop()
    await async_wait_until(lambda: says(reached(), wording("dns.lookup_failed", host="db")), 10)
    names.answers.clear()
    own_postgres.start()
    assert reached() == "db at 127.0.0.1"

    own_postgres.stop()
    own_postgres.start(host="127.0.0.2")
    names.hosts["db"], names.is_down = "127.0.0.2", False
    names.answers.set()
    await async_wait_until(lambda: reached() == "db at 127.0.0.2", 30)


async def test_hosts_of_the_url_are_asked_beside_a_service_file(
    own_postgres: Postgres, keep: Keep, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    new = keep(own_postgres.stale_replica())
    new.promote()
    (tmp_path / "services").write_text(
        f"[kv]\nhost=127.0.0.1\nport={own_postgres.port}\nuser=postgres\n"
    )
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    assert (await find("postgresql://?service=kv")).server.timeline.number == 1
    assert (await find(url_of(own_postgres, new) + "?service=kv")).server.timeline.number == 2


async def test_unix_socket_works_and_a_bad_host_name_is_refused(postgres: Postgres):
    await find(f"host={postgres.directory} port={postgres.port} user=postgres")
    with pytest.raises(LogError, match=pattern(wording("pglog.invalid_host"))):
        await find("postgresql://db..invalid/kv")


async def test_host_that_refuses_the_role_is_reported(
    start: Start, own_postgres: Postgres, postgres: Postgres, url: str
):
    both = url_of(postgres, own_postgres, database=url.rpartition("/")[2])
    one = await start(both, probe_seconds=0.1)
    await async_wait_until(lambda: one.notes)
    (refusal,) = one.notes[-1].refusals
    assert str(own_postgres.port) in refusal
    await one.put("a")


async def test_server_that_the_log_has_left_is_refused(
    start: Start, own_postgres: Postgres, postgres: Postgres, url: str
):
    one = await start(own_postgres.url())
    await one.put("a")
    await one.stop()
    postgres.restore(own_postgres.dump(), url.rpartition("/")[2])
    moved = await start(url, one.ledger)
    await moved.put("b")
    with pytest.raises(LogError, match=pattern(wording("pglog.replaced_server"))):
        await find(own_postgres.url(), moved.ledger.timelines)


@pytest.mark.parametrize("intervals", [(0.3, 600), (600, 0.3)], ids=["writer", "follower"])
async def test_front_ends_leave_an_old_primary_that_runs_on(
    start: Start, own_postgres: Postgres, keep: Keep, intervals: tuple[float, float]
):
    """Only one probes the servers. It tells the others, of which one has no way to follow."""
    old, new = own_postgres, keep(own_postgres.standby("new"))
    writer = await start(url_of(old, new), probe_seconds=intervals[0])
    await writer.put("a")
    follower = await start(url_of(old, new), probe_seconds=intervals[1])
    stranded = await start(old.url(), probe_seconds=600)
    await stranded.put("b")
    await follower.put("c")
    await asyncio.to_thread(old.wait_replayed, new)
    await asyncio.to_thread(new.promote)

    older = wording("pglog.older_timeline")
    await async_wait_until(lambda: stranded.troubles and says(stranded.troubles[-1], older))
    await follower.put("d")
    assert await follower.read() == await writer.read() == ["a", "b", "c", "d"]
    assert writer.lost == follower.lost == []
    assert (follower.ledger.installed, writer.ledger.installed) == (1, 0), "only at the start"
    connected = (
        "select count(*) from pg_stat_activity where query ~ 'kvshim[.](front_ends|entries)'"
    )
    await async_wait_until(lambda: old.sql(f"{connected} and pid <> pg_backend_pid()") == "0")


async def test_hidden_timeline_is_reported_and_hides_nothing_else(
    start: Start, postgres: Postgres, url: str
):
    name = url.rpartition("/")[2]
    postgres.sql(
        f"create role {name} login",
        f"alter database {name} owner to {name}",
        "revoke execute on function pg_current_wal_lsn from public",
        "revoke select on pg_database, pg_locks, pg_stat_activity from public",
        database=name,
    )
    hidden = await start(postgres.url(name, user=name))
    await hidden.put("a")
    assert hidden.notes == [DatabaseNotes(hides_timeline=True)]
    assert hidden.ledger.timelines.in_use

    sees_all = await start(url)
    assert await sees_all.read() == ["a"]
    await hidden.stop()
    await sees_all.put("b")
    assert sees_all.lost == sees_all.notes == []


def test_timelines_of_a_bounded_number_of_systems_are_remembered():
    seen = SeenTimelines()
    for system in range(SYSTEMS_MAX + 5):
        seen.see(WalTimeline(str(system), 3))
        seen.use(WalTimeline(str(system), 3))
        seen.see(WalTimeline(str(system), 2))
    assert len(seen.highest) == SYSTEMS_MAX
    assert sorted(set(seen.highest.values())) == [3, REPLACED]
    assert not seen.is_superseded(WalTimeline(str(system), 3))
