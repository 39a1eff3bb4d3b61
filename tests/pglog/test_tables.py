"""The statements on the tables: PostgreSQL itself lets only the writer append."""

import threading
import time
from pathlib import Path

import pytest

from pglog import snapshots
from pglog.batch import EntryBatch
from pglog.database import Database
from pglog.entries import EntryMissing, EntryPosition, append, confirm, end, read, truncate
from pglog.leader_record import LeaderRecord, read_record, take_over
from pglog.replay import check_entries
from pglog.session import ConnectionLost, PostgresSession, StatementRefused
from raft.interface import Index, LogError, Membership, SnapshotMeta, Term
from tests.pglog.support import BEGIN, NewSession, new_session
from tests.support.messages import pattern, wording
from tests.support.postgres import Postgres
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.long, pytest.mark.ci]

__all__ = ["new_session"]


def lead_of(session: PostgresSession, me: int = 7) -> LeaderRecord:
    record = take_over(session, read_record(session), 0, me)
    assert record is not None
    return record


def batch(first: int, record: LeaderRecord, *commands: bytes) -> EntryBatch:
    return EntryBatch.of(first, record.epoch, commands or (b"x",))


def test_read_returns_the_appended_entries(new_session: NewSession):
    session = new_session()
    record = lead_of(session)
    commands = [[b"a", b""], [b"\0" * 3000], [b"b", b"c", b"d"]]
    index = 2
    for some in commands:
        assert append(session, record, batch(index, record, *some))
        index += len(some)
    assert end(session) == EntryPosition(Index(7), Term(record.epoch))

    entries = [
        entry
        for found in read(session, EntryPosition(Index(1), Term(1)), 99, 1 << 20)
        for entry in found.entries_after(1)
    ]
    assert [entry.index for entry in entries] == list(range(2, 8))
    assert [entry.data for entry in entries] == [data for some in commands for data in some]

    # Reads start within a row, return slices of any size, and end with the row of an index.
    (row,) = read(session, EntryPosition(Index(6), Term(record.epoch)), 99, 1)
    assert [entry.data for entry in row.entries_after(6)] == [b"d"]
    assert [
        row.last for row in read(session, EntryPosition(Index(3), Term(record.epoch)), 99, 1)
    ] == [4]
    assert [row.last for row in read(session, EntryPosition(Index(1), Term(1)), 4, 1 << 20)] == [
        3,
        4,
    ]
    assert read(session, EntryPosition(Index(7), Term(record.epoch)), 99, 1) == []


def test_read_behind_a_missing_entry_fails(new_session: NewSession):
    session = new_session()
    record = lead_of(session)
    assert append(session, record, batch(2, record))
    for place in (
        EntryPosition(Index(2), Term(record.epoch - 1)),
        EntryPosition(Index(3), Term(record.epoch)),
    ):
        with pytest.raises(EntryMissing):
            read(session, place, 99, 1)


def test_only_the_writer_appends_behind_its_last_entry(new_session: NewSession):
    one, other = new_session(), new_session()
    first = lead_of(one)
    assert append(one, first, batch(2, first))
    assert not append(one, first, batch(2, first)), "the log does not end there"
    assert not append(one, first, batch(4, first)), "there would be a gap"
    assert confirm(one, first, 2)
    assert not confirm(one, first, 3)

    second = lead_of(other, 8)
    assert second.epoch > first.epoch
    assert not append(one, first, batch(3, first))
    assert not confirm(one, first, 2)
    assert take_over(one, first, 0, 7) is None, "another was faster"
    assert append(other, second, batch(3, second))
    assert read_record(one).writer == 8


@pytest.mark.alone
def test_take_over_waits_for_the_current_append(new_session: NewSession, postgres: Postgres):
    """A trigger delays the append within its transaction, as a slow disk or replica would."""
    one, other = new_session(), new_session()
    record = lead_of(one)
    one.run_script(
        "create function {s}.slow() returns trigger language plpgsql as"
        " 'begin perform pg_sleep(0.5); return new; end';"
        "create trigger slow before insert on {s}.entries for each row execute function {s}.slow()"
    )
    answers: list[bool] = []
    appending = threading.Thread(
        target=lambda: answers.append(append(one, record, batch(2, record)))
    )
    appending.start()
    time.sleep(0.2)
    began = time.monotonic()
    new_lead = lead_of(other, 8)
    assert 0.1 < time.monotonic() - began < 2
    assert end(other) == EntryPosition(Index(2), Term(record.epoch)), (
        "it is seen by whoever took over"
    )
    appending.join()
    assert answers == [True]
    assert new_lead.epoch > record.epoch


def test_new_epoch_exceeds_all_known_ones(new_session: NewSession):
    session = new_session()
    ahead = 1 << 52
    record = take_over(session, read_record(session), ahead, 7)
    assert record is not None
    assert record.epoch == ahead + 1
    assert lead_of(session).epoch == ahead + 2


def test_cut_keeps_the_row_of_the_first_index(new_session: NewSession):
    session = new_session()
    record = lead_of(session)
    for first in range(2, 200, 2):
        assert append(session, record, batch(first, record, b"x", b"y"))
    assert truncate(session, 0, 100) == 99
    assert truncate(session, 99, 100) == 100, "nothing is left to truncate"
    with pytest.raises(EntryMissing):
        read(session, EntryPosition(Index(98), Term(record.epoch)), 999, 1 << 20)
    assert len(read(session, EntryPosition(Index(100), Term(record.epoch)), 999, 1 << 20)) == 50


@pytest.mark.tiny_limits
def test_check_of_the_entries_finds_a_row_that_is_missing_near_the_end(new_session: NewSession):
    session = new_session()
    record = lead_of(session)
    for first in range(2, 20):
        assert append(session, record, batch(first, record))
    after = EntryPosition(Index(2), Term(record.epoch))
    check_entries(session, after)
    session.run("delete from {s}.entries where last_index = 18")
    with pytest.raises(LogError):
        check_entries(session, after)


def test_snapshot_file_survives_a_round_trip(new_session: NewSession, tmp_path: Path):
    session = new_session()
    (found,) = snapshots.complete_snapshots(session)
    assert found.meta == BEGIN
    snapshots.load(session, found, tmp_path / "copy")
    assert (tmp_path / "copy").read_bytes() == b"store" * 1_000_000


@pytest.mark.tiny_limits
def test_newest_two_snapshots_stay_and_incomplete_ones_are_removed(
    new_session: NewSession, tmp_path: Path
):
    session = new_session()
    file = tmp_path / "next"
    file.write_bytes(b"1")
    late = snapshots.send(session, file, BEGIN)
    record = lead_of(session)
    assert append(session, record, batch(2, record, *[b"x"] * 11))
    for index in (5, 9, 12):
        meta = SnapshotMeta(Index(index), Term(record.epoch), Membership())
        complete_snapshots = snapshots.send(session, file, meta)
        assert snapshots.complete(session, complete_snapshots)
        snapshots.remove_old(session, complete_snapshots.id)
    assert [found.meta.index for found in snapshots.complete_snapshots(session)] == [12, 9]
    assert session.run("select count(distinct id) from {s}.pieces") == [(2,)]
    assert not snapshots.complete(session, late), "it was taken for broken"


@pytest.mark.parametrize(("index", "term"), [(2, 1), (1, 2)])
def test_snapshot_of_a_lost_entry_is_not_completed(
    new_session: NewSession, tmp_path: Path, index: int, term: int
):
    """Its connection may lead to a new primary while the writer is still on the old one."""
    session, file = new_session(), tmp_path / "next"
    file.write_bytes(b"1")
    meta = SnapshotMeta(Index(index), Term(term), Membership())
    assert not snapshots.complete(session, snapshots.send(session, file, meta))


def test_snapshot_without_all_pieces_is_not_completed(new_session: NewSession, tmp_path: Path):
    session = new_session()
    file = tmp_path / "next"
    file.write_bytes(b"1")
    sent = snapshots.send(session, file, BEGIN)
    session.run("delete from {s}.pieces where id = $1::uuid", sent.id)
    assert not snapshots.complete(session, sent)


async def test_log_is_created_once(url: str):
    one = await Database.open(url)
    other = await Database.open(url)
    assert one.log_id == other.log_id > 0
    assert not other.begun
    assert other.local_host == "", "it is this machine"


async def test_administrator_creates_tables_for_a_role_without_rights(postgres: Postgres, url: str):
    from pglog.schema import statements

    name = url.rpartition("/")[2]
    postgres.sql(f"create role {name} login")
    limited = postgres.url(name, user=name)
    with pytest.raises(
        LogError,
        match=pattern(
            wording(
                "pglog.role_lacks_rights", "python -m pglog.schema ROLE kvshim", schema="kvshim"
            )
        ),
    ):
        await Database.open(limited)
    postgres.sql(statements(name, "kvshim"), database=name)
    database = await Database.open(limited)
    session = database.open_session()
    assert session.stamp.timeline.number == 1
    lead_row = read_record(session)
    assert take_over(session, lead_row, 0, 7) is not None
    session.close()


async def test_unusable_database_is_reported_in_one_sentence(postgres: Postgres, url: str):
    secret = f"postgresql://postgres:s3cret@127.0.0.1:{postgres.port}/none"
    with pytest.raises(LogError, match='database "none" does not exist') as found:
        await Database.open(secret, connect_seconds=0.5)
    assert "s3cret" not in str(found.value)
    with pytest.raises(LogError, match=pattern(wording("pglog.invalid_url"))) as found:
        await Database.open("postgresql://postgres:s3cret@[x/none")
    assert "s3cret" not in str(found.value)
    with pytest.raises(LogError, match=pattern(wording("pglog.invalid_schema"))):
        await Database.open(url, schema='x"; drop')


def test_statement_timeout_closes_the_connection_without_cancelling(new_session: NewSession):
    session = new_session()
    with pytest.raises(ConnectionLost, match=pattern(wording("pglog.no_answer"))):
        session.run(
            "insert into {s}.front_ends select 1, 1, 1, 1, '' from (select pg_sleep(0.5)) as slept",
            seconds=0.1,
        )
    other = new_session()
    wait_until(lambda: other.run("select 1 from {s}.front_ends"), 5)


def test_statement_has_its_own_time_limit(new_session: NewSession):
    """Another thread enforces only the limits of planned statements."""
    session = new_session()
    session.seconds = 0.1
    threading.Timer(0.2, session.end_late).start()
    assert session.run("select 1 from pg_sleep(0.3)", seconds=5.0) == [(1,)]
    threading.Timer(0.2, session.end_late).start()
    with pytest.raises(ConnectionLost):
        session.run_planned("select 1 from pg_sleep(0.3)")


def test_long_value_extends_the_time_limit(new_session: NewSession):
    """The link may be slow, and a writer tries the same batch again and again."""
    session = new_session()
    session.seconds = 0.1
    statement = "select octet_length($1::bytea) from pg_sleep(0.3)"
    for run in (session.run, session.run_planned):
        threading.Timer(0.2, session.end_late).start()
        assert run(statement, bytes(1_000_000)) == [(1_000_000,)]


def test_connection_works_after_a_refused_statement(new_session: NewSession):
    session = new_session()
    with pytest.raises(StatementRefused) as found:
        session.run("select 1 / 0")
    assert found.value.state == "22012"
    assert session.run("select 1") == [(1,)]


def test_statement_runs_without_its_missing_plan(new_session: NewSession):
    """Behind a pooler each transaction may have another server connection, as here."""
    session = new_session()
    record = lead_of(session)
    for index in range(2, 12):
        assert append(session, record, batch(index, record))
        session.run_script("deallocate all")
    assert end(session).index == 11
