"""PostgreSQL restarts, fails over, loses its last commits or refuses: no loss stays unnoticed."""

import asyncio
import os
import shutil
import time
from pathlib import Path

import pytest

from raft.interface import Index, LogError, MemberId, NoLeader, SnapshotMeta
from tests.pglog.conftest import Start
from tests.pglog.members import Ledger, Member
from tests.pglog.relay import AN_APPEND, Relay
from tests.pglog.support import MISSING, name_in
from tests.support.messages import says, wording
from tests.support.postgres import Postgres
from tests.support.waiting import async_wait_until

pytestmark = pytest.mark.long


async def test_database_restart_begins_an_epoch_and_loses_no_entry(
    start: Start, own_postgres: Postgres
):
    one = await start(own_postgres.url())
    await one.put("a")
    two = await start(own_postgres.url())
    epoch = one.leaders[-1][1]
    await asyncio.to_thread(own_postgres.stop)
    writing = asyncio.create_task(one.put("b"))
    await async_wait_until(lambda: one.troubles and one.troubles[-1])
    assert one.log.status().leader_id == one.id, "watches need not end"
    await asyncio.to_thread(own_postgres.start)
    await writing
    await one.put("c")
    await async_wait_until(lambda: one.troubles[-1] == "")
    assert one.leaders[-1][0] == one.id
    assert one.leaders[-1][1] > epoch
    assert await two.read() == ["a", "b", "c"]
    assert one.lost == two.lost == []


async def test_writer_continues_after_a_lossless_failover(start: Start, own_postgres: Postgres):
    one = await start(own_postgres.url())
    await one.put("a")
    await asyncio.to_thread(own_postgres.fail_over)
    await one.put("b")
    assert await one.read() == ["a", "b"]
    assert one.lost == []

    # The old writer went on after the failover and stored the new timeline. So a new writer knows
    # that no acknowledged command is missing.
    two = await start(own_postgres.url())
    await one.stop()
    await two.put("c")
    assert await two.read() == ["a", "b", "c"]
    assert two.lost == []


async def test_hand_over_after_a_lossless_failover_reports_no_loss(
    start: Start, own_postgres: Postgres
):
    url = own_postgres.url()
    one = await start(url)
    await one.put("a")
    await asyncio.to_thread(own_postgres.fail_over)
    await one.put("b")  # a new epoch of the same writer
    two = await start(url)
    await async_wait_until(lambda: len(one.log.front_ends) == 2)
    await one.log.transfer_leadership(MemberId(two.id))
    await two.put("c")
    assert await two.read() == ["a", "b", "c"]
    assert two.lost == []


async def test_writer_leaves_a_server_that_takes_no_writes(
    start: Start, postgres: Postgres, url: str
):
    """Only connections made meanwhile are read-only, as those to a former primary."""
    one = await start(url)
    await one.put("a")
    name = name_in(url)
    postgres.sql(
        f"alter database {name} set default_transaction_read_only = on",
        f"select pg_terminate_backend(pid) from pg_stat_activity where datname = '{name}'",
    )
    one.log.propose(b"b")
    await async_wait_until(lambda: one.troubles and "read-only" in one.troubles[-1])
    await asyncio.sleep(1)  # both threads have connected anew
    postgres.sql(f"alter database {name} reset default_transaction_read_only")
    await async_wait_until(lambda: "b" in one.ledger.commands)


async def test_replica_that_lags_is_not_taken_for_lost_history(
    start: Start, own_postgres: Postgres
):
    """The address of one front end leads to it for a moment, as in a switchover."""
    near, far = [await Relay(own_postgres.port).start() for _ in range(2)]
    one = await start(near.url(own_postgres.url()))
    await one.put("a")
    two = await start(far.url(own_postgres.url()))
    await two.put("b")
    replica = await asyncio.to_thread(own_postgres.stale_replica)
    try:
        await one.put("c")
        await async_wait_until(lambda: "c" in two.ledger.commands)
        far.lead_to(replica.port)
        near.cut_behind = AN_APPEND
        await one.put("d")  # an epoch whose first entries have to be read from the database
        await asyncio.sleep(0.5)
        assert two.ledger.commands[:3] == ["a", "b", "c"]
    finally:
        far.lead_to(own_postgres.port)
        await asyncio.to_thread(replica.destroy)
    assert await two.read() == ["a", "b", "c", "d"]
    assert one.lost == two.lost == []


async def test_warnings_of_other_things_do_not_stop_the_writer(
    start: Start, postgres: Postgres, url: str
):
    one = await start(url)
    await one.put("a")
    postgres.sql(
        "create function warn() returns trigger language plpgsql as $$ begin"
        " raise warning 'database x must be vacuumed within 39985967 transactions';"
        " return new; end $$",
        "create trigger warn before insert on kvshim.entries for each row execute function warn()",
        "create trigger warn before update on kvshim.log for each row execute function warn()",
        database=name_in(url),
    )
    await one.put("b")
    assert await one.read() == ["a", "b"]


async def test_slow_commits_do_not_shut_out_other_front_ends(
    start: Start, postgres: Postgres, url: str
):
    one = await start(url)
    await one.put("a")
    two = await start(url, hold_seconds=30.0)
    await two.put("b")
    postgres.sql(
        "create function slow() returns trigger language plpgsql as"
        " 'begin perform pg_sleep(1.1); return new; end'",
        "create trigger slow before insert on kvshim.entries for each row execute function slow()",
        database=name_in(url),
    )

    async def write(name: str) -> None:
        for number in range(100):
            await one.put(f"{name}{number}", 30)

    writers = [asyncio.create_task(write("x"))]
    await asyncio.sleep(0.5)  # so that one always waits while the other is committed
    writers.append(asyncio.create_task(write("y")))
    try:
        await two.put("c", 30)
    finally:
        for writer in writers:
            writer.cancel()


async def test_interrupted_snapshots_do_not_pile_up(start: Start, postgres: Postgres, url: str):
    one = await start(url, snapshot_weight_min=20_000, snapshot_rest_seconds=0)
    await one.put("a")
    name = name_in(url)
    postgres.sql(
        "create function refuse() returns trigger language plpgsql as $$ begin"
        " raise exception 'No space left' using errcode = '53100'; end $$",
        "create trigger refuse before update on kvshim.snapshots"
        " for each row execute function refuse()",
        database=name,
    )
    end = time.monotonic() + 4
    while time.monotonic() < end:
        await one.put(str(len(one.ledger.commands)))
    left = postgres.sql("select count(distinct id) from kvshim.pieces", database=name)
    assert int(left) <= 2


async def test_new_writer_after_a_failover_reports_possible_loss(
    start: Start, own_postgres: Postgres
):
    one = await start(own_postgres.url())
    await one.put("a")
    await one.stop()
    await asyncio.to_thread(own_postgres.fail_over)
    two = await start(own_postgres.url())
    await two.put("b")
    assert await two.read() == ["a", MISSING, "b"]
    assert says(two.lost[-1], wording("pglog.history_lost"))
    assert two.ledger.unapplied_at_loss == 0, "the command is made from the whole log's state"


async def test_lost_entries_are_removed_from_all_front_ends(start: Start, own_postgres: Postgres):
    """The database returns to an older state, as from a copy of its disk."""
    url = own_postgres.url()
    one = await start(url)
    await one.put("a")
    two = await start(url)
    await two.put("b")
    copy = await asyncio.to_thread(_copy, own_postgres)
    await one.put("lost")
    await async_wait_until(lambda: "lost" in two.ledger.commands)
    await asyncio.to_thread(_restore, own_postgres, copy)

    await one.put("c")
    expected = ["a", "b", MISSING, "c"]
    assert await one.read() == expected
    assert await two.read() == expected
    assert one.lost
    assert two.lost
    assert one.ledger.installed == 1


async def test_front_end_with_a_lost_entry_announces_it_if_the_writer_does_not_know(
    start: Start, own_postgres: Postgres, monkeypatch: pytest.MonkeyPatch
):
    """All front ends stop, and the first one that starts again never had the lost entry."""
    url = own_postgres.url()
    one = await start(url)
    await one.put("a")
    copy = await asyncio.to_thread(_copy, own_postgres)
    await one.put("lost")
    await one.stop()
    await asyncio.to_thread(_restore, own_postgres, copy)
    two = await start(url)
    await two.put("b")
    assert two.lost == []
    # The read is confirmed before the announcement is committed, and must still wait for it.
    for slow in ("has_unannounced_loss", "apply"):
        monkeypatch.setattr(one.ledger, slow, _delayed(getattr(one.ledger, slow)))
    before_announcement = two.ledger.place[0]
    back = await start(url, one.ledger)
    assert await async_wait_until(back.log.read_index, ignoring=NoLeader) > before_announcement
    assert await back.read() == await two.read() == ["a", "b", MISSING]
    assert back.ledger.set_aside == [["a", "lost"]]
    await two.put("c")
    assert await back.read() == ["a", "b", MISSING, "c"]


async def test_read_detects_a_shorter_log(start: Start, postgres: Postgres, url: str):
    """The writer is idle, so only the read can detect it."""
    one = await start(url)
    await one.put("a")
    two = await start(url)
    await one.put("lost")
    assert await two.read() == ["a", "lost"]
    postgres.sql(
        "delete from kvshim.entries"
        " where last_index = (select max(last_index) from kvshim.entries)",
        database=url.rpartition("/")[2],
    )
    assert "lost" not in await two.read()
    await async_wait_until(lambda: MISSING in one.ledger.commands)
    assert await one.read() == await two.read() == ["a", MISSING]


async def test_idle_writer_detects_a_shorter_log(start: Start, postgres: Postgres, url: str):
    """Another server took over at once, and lacks the last seconds."""
    one = await start(url)
    await one.put("a")
    await one.put("lost")
    await asyncio.sleep(1.5)  # for some heartbeats
    postgres.sql(
        "delete from kvshim.entries"
        " where last_index = (select max(last_index) from kvshim.entries)",
        "update kvshim.front_ends set beat = 1",
        database=url.rpartition("/")[2],
    )
    await async_wait_until(lambda: MISSING in one.ledger.commands)
    assert one.ledger.commands == ["a", MISSING]


async def test_writes_wait_while_the_database_is_read_only(start: Start, own_postgres: Postgres):
    one = await start(own_postgres.url())
    await one.put("a")
    own_postgres.configure(default_transaction_read_only="on")
    own_postgres.reload()
    await async_wait_until(lambda: one.troubles and "read-only" in one.troubles[-1])
    own_postgres.configure(default_transaction_read_only="off")
    own_postgres.reload()
    await one.put("b")
    await async_wait_until(lambda: one.troubles[-1] == "")
    assert await one.read() == ["a", "b"]


async def test_writes_wait_while_the_database_is_full(start: Start, postgres: Postgres, url: str):
    """A trigger refuses new entries with the error of a full disk."""
    one = await start(url)
    await one.put("a")
    name = url.rpartition("/")[2]
    postgres.sql(
        "create function full_disk() returns trigger language plpgsql as $$ begin"
        " raise exception 'could not extend file: No space left' using errcode = '53100'; end $$",
        "create trigger full_disk before insert on kvshim.entries execute function full_disk()",
        database=name,
    )
    one.log.propose(b"b")
    await async_wait_until(lambda: one.troubles and "No space left" in one.troubles[-1])
    postgres.sql("drop trigger full_disk on kvshim.entries", database=name)
    await async_wait_until(lambda: "b" in one.ledger.commands)
    assert await one.read() == ["a", "b"]
    assert one.troubles[-1] == ""


async def test_changed_password_is_read_again(
    start: Start, own_postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    own_postgres.sql("create role app superuser login password 'first'")
    rules = own_postgres.directory / "data" / "pg_hba.conf"
    rules.write_text("host all app 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    own_postgres.reload()
    secrets = tmp_path / "pgpass"
    monkeypatch.setenv("PGPASSFILE", str(secrets))

    def write(password: str) -> None:
        secrets.write_text(f"*:*:*:app:{password}\n")
        secrets.chmod(0o600)

    write("first")
    one = await start(own_postgres.url(user="app"))
    await one.put("a")
    own_postgres.sql(
        "alter role app password 'second'",
        "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'",
    )
    await async_wait_until(lambda: one.troubles and "password" in one.troubles[-1])
    assert not any("first" in trouble for trouble in one.troubles)
    write("second")
    await one.put("b")
    assert await one.read() == ["a", "b"]


@pytest.mark.tiny_limits
async def test_front_end_behind_the_cut_loads_a_snapshot(start: Start, own_postgres: Postgres):
    url = own_postgres.url()
    small = {"snapshot_weight_min": 20_000, "snapshot_rest_seconds": 0}
    one = await start(url, **small)
    away = Member(url, one.directory.parent, **small)
    await away.start()
    await away.put("first")
    await away.stop()
    written: list[str] = []
    while one.log.status().first_index <= away.ledger.place[0]:
        written.append(str(len(written)))
        await one.put(written[-1])
    cut = one.log.status().first_index - 1
    kept = f"select count(*) from kvshim.entries where last_index < {cut}"
    await async_wait_until(lambda: int(own_postgres.sql(kept)) == 0)  # rows are deleted afterwards
    before = away.ledger.installed
    back = await start(url, away.ledger, **small)
    assert await back.read() == ["first", *written]
    assert back.ledger.installed > before
    assert back.lost == []


class BusyLedger(Ledger):
    """While `busy`, its last entry is not applied yet."""

    busy = False
    awaited = False

    def applied_index(self) -> Index:
        self.awaited = self.busy
        return Index(self.place[0] - self.busy)


async def test_command_in_a_loaded_snapshot_is_applied_once(start: Start, own_postgres: Postgres):
    """It is sent to the writer while its front end is about to load a snapshot."""
    url = own_postgres.url()
    small = {"snapshot_weight_min": 20_000, "snapshot_rest_seconds": 0}
    one = await start(url, **small)
    await one.put("first")
    ledger = BusyLedger()
    two = await start(url, ledger, **small)
    await two.put("a")

    async def write_until_cut_at(index: int) -> None:
        while one.log.status().first_index < index:
            await one.put(str(len(one.ledger.commands)))

    ledger.stalled = True
    await write_until_cut_at(ledger.place[0] + 1)
    kept = f"select count(*) from kvshim.entries where last_index <= {ledger.place[0]}"
    await async_wait_until(lambda: int(own_postgres.sql(kept)) == 0)  # rows are deleted afterwards
    ledger.busy, ledger.stalled = True, False
    await async_wait_until(lambda: ledger.awaited)
    two.log.propose(b"b")
    await async_wait_until(lambda: "b" in one.ledger.commands)
    await write_until_cut_at(one.ledger.place[0])
    ledger.busy = False
    await async_wait_until(lambda: "b" in ledger.commands)

    # A front end whose state machine is busy for seconds stops its heartbeat.
    await async_wait_until(lambda: two.id in {each.id for each in one.log.front_ends})
    await one.log.transfer_leadership(MemberId(two.id))
    await asyncio.sleep(0.2)
    assert (await one.read()).count("b") == 1


async def test_failing_snapshot_is_reported_until_one_is_made(
    start: Start, url: str, monkeypatch: pytest.MonkeyPatch
):
    def refuse(path: Path) -> SnapshotMeta:
        raise LogError("planted failure")

    one = await start(url, snapshot_weight_min=20_000, snapshot_rest_seconds=0)
    await one.put("first")
    begins = one.log.status().first_index
    with monkeypatch.context() as patch:
        patch.setattr(one.ledger, "copy", refuse)
        while "planted failure" not in one.snapshots:
            await one.put(str(len(one.ledger.commands)))
    assert one.log.status().first_index == begins
    while one.snapshots[-1]:
        await one.put(str(len(one.ledger.commands)))


async def test_snapshot_that_the_database_refuses_is_reported(
    start: Start, postgres: Postgres, url: str, relay: Relay
):
    """Not at the first failure, which may be a failover."""
    one = await start(relay.url(url), snapshot_weight_min=20_000, snapshot_rest_seconds=0)
    await one.put("first")
    relay.refuses = True  # as at the limit of connections
    while not any(one.snapshots):
        await one.put(str(len(one.ledger.commands)))
    relay.refuses = False
    while one.snapshots[-1]:
        await one.put(str(len(one.ledger.commands)))

    postgres.sql(
        "create function refuse() returns trigger language plpgsql as $$ begin"
        " raise exception 'No space left' using errcode = '53100'; end $$",
        "create trigger refuse before insert on kvshim.pieces"
        " for each row execute function refuse()",
        database=name_in(url),
    )
    while one.snapshots[-1] != "No space left":
        await one.put(str(len(one.ledger.commands)))


async def test_commit_without_a_replica_is_not_acknowledged(start: Start, own_postgres: Postgres):
    """The wait for the replica is cancelled: the server reports success with a warning.

    These settings would hide the warning, and skip the wait.
    """
    own_postgres.sql(
        "alter role postgres set client_min_messages = error",
        "alter role postgres set synchronous_commit = local",
    )
    one = await start(own_postgres.url())
    await one.put("a")
    own_postgres.configure(synchronous_standby_names="one_that_is_away")
    own_postgres.reload()
    await asyncio.sleep(0.1)
    one.log.propose(b"b")
    waits = "from pg_stat_activity where wait_event = 'SyncRep' and query like '%entries%'"
    await async_wait_until(lambda: own_postgres.sql(f"select count(*) {waits}") == "1")
    own_postgres.sql(f"select pg_cancel_backend(pid) {waits}")
    await async_wait_until(
        lambda: own_postgres.sql("select max(last_index) from kvshim.entries") == "4"
    )
    await asyncio.sleep(0.5)
    assert one.ledger.commands == ["a"], "it may be lost with this server"

    own_postgres.configure(synchronous_standby_names="")
    own_postgres.reload()
    await async_wait_until(lambda: "b" in one.ledger.commands)
    assert await one.read() == ["a", "b"]


def _delayed(function):
    def delayed(*arguments):
        time.sleep(0.2)
        return function(*arguments)

    return delayed


def _copy(postgres: Postgres) -> Path:
    """Stop the server, copy its disk and start it again."""
    data = postgres.directory / "data"
    copy = data.with_name("copy")
    postgres.stop()
    shutil.copytree(data, copy)
    for path in [copy, *copy.rglob("*")]:
        os.chown(path, data.stat().st_uid, -1)
    postgres.start()
    return copy


def _restore(postgres: Postgres, copy: Path) -> None:
    """Replace the disk by the copy."""
    data = postgres.directory / "data"
    postgres.stop()
    shutil.rmtree(data)
    copy.rename(data)
    postgres.start()
