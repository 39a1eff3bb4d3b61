"""`kvshim import` of kine's table in PostgreSQL takes every present key, or nothing.

The tables are made by hand. conformance/kubernetes/test_story_7_moving.py has a real kine.
"""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

import psycopg
import pytest

from kvshim.base.errors import KvshimError
from kvshim.cli.data import import_data
from kvshim.node.importing.options import ImportChecks, ImportOptions
from kvshim.node.importing.postgres import import_postgres
from kvshim.store.backend.kine import KineRow
from kvshim.store.exchange import kine_table, load
from kvshim.store.exchange.kine_table import KineTable
from pglog.schema import TABLES
from pglog.session import PostgresSession
from tests.pglog.support import PROGRAM as PGBOUNCER
from tests.support.databases import NO_POSTGRES, new_database, shared
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.messages import pattern, says, wording
from tests.support.ports import free_ports
from tests.support.postgres import find_programs
from tests.support.process import accepts, serving

pytestmark = [pytest.mark.long, pytest.mark.skipif(find_programs() is None, reason=NO_POSTGRES)]

TABLE = """create table kine (id {id} primary key, name {name}, created integer, deleted integer,
    create_revision {id}, prev_revision {id}, lease integer, value bytea, old_value bytea)"""
NEW_TABLE = TABLE.format(id="bigint", name='text collate "C"')
OLD_TABLE = TABLE.format(id="integer", name="varchar(630)")

HISTORY = r"""insert into kine values
    (1, 'compact_rev_key', 1, 0, 0, 2, 0, '', null),
    (3, '/changed', 0, 0, 2, 2, 0, 'old', 'compacted'),
    (4, '/deleted', 1, 0, 0, 3, 0, 'x', null),
    (5, '/again', 1, 0, null, 0, 0, 'first life', null),
    (6, '/changed', 0, 0, 2, 3, 0, '\x00ff', 'old'),
    (7, '/deleted', 0, 1, 4, 4, 0, 'x', 'x'),
    (8, '/again', 0, 1, 5, 5, 0, 'first life', 'first life'),
    (9, '/again', 1, 0, null, 8, 0, 'second life', null),
    (10, '/null-é\', 1, 0, null, 0, null, null, null),
    (11, '/event', 1, 0, 0, 0, 3600, 'leased', null),
    (12, 'compact_rev_key_apiserver', 1, 0, 0, 0, 0, '1|2', null),
    (13, 'gap-13', 0, 1, 0, 0, 0, null, null)"""
REVISION = 13
PRESENT = [
    KineRow(b"/changed", b"\x00\xff", 6, 2, 0),
    KineRow(b"/again", b"second life", 9, 9, 0),
    KineRow("/null-é\\".encode(), b"", 10, 10, 0),
    KineRow(b"/event", b"leased", 11, 11, 3600),
]
WRITE = "insert into kine values ({}, '/late', 1, 0, 0, 0, 0, 'x', null)"


@dataclass(frozen=True)
class Database:
    url: str

    @property
    def name(self) -> str:
        return self.url.rpartition("/")[2]

    def sql(self, *statements: str) -> str:
        return shared().sql(*statements, database=self.name)

    def url_for_new_role(self, *statements: str) -> str:
        """`{role}` in the statements is the role."""
        role = f"reader_{self.name}"
        self.sql(f"create role {role} login", *(each.format(role=role) for each in statements))
        return shared().url(self.name, role)


@pytest.fixture(autouse=True)
def no_quiet_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kine_table, "QUIET_SECONDS", 0.0)


@pytest.fixture
def empty() -> Database:
    return Database(new_database())


@pytest.fixture
def kine(empty: Database) -> Database:
    empty.sql(NEW_TABLE, HISTORY)
    return empty


def read(url: str) -> list[KineRow]:
    with KineTable.open(url) as table:
        return list(table.rows())


def refusal(url: str, tmp_path: Path) -> KvshimError:
    """The error of an import, which must leave nothing."""
    with pytest.raises(KvshimError) as raised:
        import_data.run([url, f"--data-dir={tmp_path / 'new'}"])
    assert not (tmp_path / "new").exists()
    return raised.value


def between_rows(monkeypatch: pytest.MonkeyPatch, action: Callable[[], object]) -> None:
    """Read one row at a time, and run `action` after the first."""
    monkeypatch.setattr(load, "BATCH_ROWS", 1)
    rows = KineTable.rows

    def interrupted(self: KineTable) -> Iterator[KineRow]:
        monkeypatch.setattr(KineTable, "rows", rows)  # for the second read
        found = rows(self)
        yield next(found)
        action()
        yield from found

    monkeypatch.setattr(KineTable, "rows", interrupted)


@pytest.mark.parametrize("as_front_end", [False, True], ids=["member", "front end"])
def test_imported_table_is_served_and_stays_unchanged(
    kine: Database, tmp_path: Path, *, as_front_end: bool
) -> None:
    """The front end keeps its log in the same database."""
    before = kine.sql("table kine")
    store = Datastore(Kind.KVSHIM, tmp_path, database=kine.url if as_front_end else "")
    assert import_data.run([kine.url, f"--data-dir={store.data_dir}"]) == 0
    with store, closing(EtcdClient(store.target)) as client:
        assert [
            (kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.lease)
            for kv in client.range(b"\0", b"\0").kvs
        ] == sorted(PRESENT)
        assert client.time_to_live(3600).grantedTTL == 3600
        assert client.put(b"/new").header.revision > REVISION
    assert kine.sql("table kine") == before
    assert read(kine.url) == PRESENT


@pytest.mark.ci
@pytest.mark.tiny_limits
def test_table_of_an_old_kine_is_read(empty: Database) -> None:
    empty.sql(OLD_TABLE, HISTORY)
    with KineTable.open(empty.url) as table:
        assert (list(table.rows()), table.keys, table.revision) == (PRESENT, 4, REVISION)
        assert table.present_bytes() == sum(len(row.value) for row in PRESENT)


@pytest.mark.tiny_limits
def test_ids_beyond_32_bits_are_read(kine: Database) -> None:
    kine.sql(WRITE.format(1 << 32))
    assert read(kine.url) == [*PRESENT, KineRow(b"/late", b"x", 1 << 32, 1 << 32, 0)]


def test_large_values_are_read_a_few_at_a_time(
    empty: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    empty.sql(
        NEW_TABLE,
        """insert into kine select n, '/k' || n, 1, 0, 0, 0, 0, repeat('v', 1 << 20)::bytea
        from generate_series(1, 20) n""",
    )
    run, counts = PostgresSession.run, []

    def counting(self, statement, *values, **options):
        rows = run(self, statement, *values, **options)
        if statement == kine_table.ROWS:
            counts.append(len(rows))
        return rows

    monkeypatch.setattr(PostgresSession, "run", counting)
    assert len(read(empty.url)) == 20
    assert counts == [8, 8, 4]


def test_rows_are_of_one_moment(kine: Database, monkeypatch: pytest.MonkeyPatch) -> None:
    between_rows(monkeypatch, lambda: kine.sql("delete from kine"))
    assert read(kine.url) == PRESENT


@pytest.mark.parametrize("row_id", [REVISION + 1, 2], ids=["newest", "committed late"])
def test_write_during_the_import_is_refused(
    kine: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, row_id: int
) -> None:
    between_rows(monkeypatch, lambda: kine.sql(WRITE.format(row_id)))
    assert says(refusal(kine.url, tmp_path), wording("import.kine_writes"))


def test_trial_import_compares_one_snapshot_of_a_table_in_use(
    kine: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    between_rows(monkeypatch, lambda: kine.sql(WRITE.format(REVISION + 1)))
    report = import_postgres(kine.url, tmp_path / "new", ImportOptions(ImportChecks.TRIAL))
    assert report.found.revision == REVISION
    assert wording("import.second_read_matches") in report.notes


def test_write_in_the_quiet_time_after_a_short_import_is_refused(
    kine: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Clock:
        monotonic = time.monotonic

        @staticmethod
        def sleep(seconds: float) -> None:
            assert seconds > 500
            kine.sql(WRITE.format(REVISION + 1))

    monkeypatch.setattr(kine_table, "QUIET_SECONDS", 600.0)
    monkeypatch.setattr(kine_table, "time", Clock)
    assert says(refusal(kine.url, tmp_path), wording("import.kine_writes"))


def test_connection_lost_during_the_import_is_refused(
    kine: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = f"""select pg_terminate_backend(pid, 10000) from pg_stat_activity
        where datname = '{kine.name}'"""
    between_rows(monkeypatch, lambda: shared().sql(end))
    assert says(refusal(kine.url, tmp_path), wording("import.kine_unreadable"))


def test_select_is_enough_and_settings_of_the_role_do_not_apply(kine: Database) -> None:
    url = kine.url_for_new_role(
        "alter table kine rename to stored",
        "create view kine as select * from stored where (select pg_sleep(0.3)::text = '')",
        "grant select on kine to {role}",
        "alter role {role} set default_transaction_read_only = on",
        "alter role {role} set statement_timeout = 250",
        "alter role {role} set idle_in_transaction_session_timeout = 50",
    )
    with KineTable.open(url) as table:
        time.sleep(0.2)
        assert list(table.rows()) == PRESENT


@pytest.mark.parametrize(
    "statements",
    [(), ("grant select on kine to {role}", "alter table kine enable row level security")],
    ids=["no SELECT", "row security"],
)
def test_role_that_cannot_read_every_row_is_refused(
    kine: Database, tmp_path: Path, statements: tuple[str, ...]
) -> None:
    url = kine.url_for_new_role(*statements)
    assert says(refusal(url, tmp_path), wording("import.kine_no_privilege"))


def test_table_in_another_schema_is_found_by_the_advised_parameter(
    kine: Database, tmp_path: Path
) -> None:
    kine.sql("create schema k3s", "alter table kine set schema k3s")
    assert says(refusal(kine.url, tmp_path), wording("import.kine_other_schema", schema="k3s"))
    assert read(f"{kine.url}?search_path=k3s") == PRESENT


def test_wrong_databases_are_named(empty: Database, tmp_path: Path) -> None:
    assert says(refusal(empty.url, tmp_path), wording("import.kine_no_table", database=empty.name))
    empty.sql(TABLES.replace("{s}", "kvshim"))
    assert says(refusal(empty.url, tmp_path), wording("import.kine_own_log", "--from-endpoint"))
    empty.sql(NEW_TABLE)
    assert says(refusal(empty.url, tmp_path), wording("import.kine_empty"))
    empty.sql("drop table kine", "create table kine as select 1 as id")
    assert says(refusal(empty.url, tmp_path), wording("import.kine_unreadable"))
    assert says(refusal(f"{empty.url}_missing", tmp_path), wording("import.kine_no_connection"))


@pytest.mark.skipif(PGBOUNCER is None, reason="needs PgBouncer")
def test_table_is_read_through_a_pooler_and_no_setting_stays(kine: Database) -> None:
    kine.sql("create schema k3s", "alter table kine set schema k3s")
    port, settings = free_ports(1)[0], shared().directory / f"{kine.name}.ini"
    settings.write_text(
        f"[databases]\n* = host=127.0.0.1 port={shared().port} user=postgres\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n"
    )
    url = f"postgres://postgres@127.0.0.1:{port}/{kine.name}"
    log, user = settings.with_suffix(".log"), "postgres" if os.getuid() == 0 else None
    state = """select pg_backend_pid(), (select count(*) from pg_cursors where name <> ''),
        current_setting('search_path'), current_setting('lock_timeout')"""
    with (
        serving([PGBOUNCER, settings], log, lambda: accepts(port), 20, user=user),
        psycopg.connect(url, autocommit=True) as other,
    ):
        before = other.execute(state).fetchall()
        with KineTable.open(f"{url}?search_path=k3s") as table:
            assert list(table.rows()) == PRESENT
        table.verify_unchanged()
        assert other.execute(state).fetchall() == before


@pytest.mark.nightly(part="clusters")
def test_standby_is_refused(kine: Database, tmp_path: Path) -> None:
    standby = shared().stale_replica()
    try:
        assert says(refusal(standby.url(kine.name), tmp_path), wording("import.kine_standby"))
    finally:
        standby.destroy()


def test_closed_and_silent_ports_are_errors(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kine_table, "CONNECT_SECONDS", 2.0)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for port in (free_ports(1)[0], silent.getsockname()[1]):
            error = refusal(f"postgres://k3s@127.0.0.1:{port}/k3s", tmp_path)
            assert says(error, wording("import.kine_no_connection"))


def test_url_with_password_comes_from_a_file_or_the_advised_command(
    kine: Database, tmp_path: Path
) -> None:
    url = f"postgres://postgres:se@cret@127.0.0.1:{shared().port}/{kine.name}?sslmode=disable"
    (tmp_path / "url").write_text(f"{url}\n")
    assert import_data.run([f"--from-url-file={tmp_path}/url", f"--data-dir={tmp_path}/a"]) == 0

    with pytest.raises(KvshimError, match=pattern(wording("import.url_with_password"))) as raised:
        import_data.run([url, f"--data-dir={tmp_path}/b c", "--bump-revision=0"])
    assert "cret" not in str(raised.value)
    # The function stands for kvshim without the quiet time.
    program = """import sys, kvshim.cli.main as m, kvshim.store.exchange.kine_table as t
t.QUIET_SECONDS = 0; sys.exit(m.main())"""
    command = f"kvshim() {{ {sys.executable} -c '{program}' \"$@\"; }}; "
    command += str(raised.value).rpartition(": ")[2]
    done = subprocess.run(
        ["sh", "-c", command], input=f"{url}\n", text=True, capture_output=True, check=False
    )
    assert says(done.stdout, wording("import.keys", keys=4, versions=4)), done.stderr
    assert not says(done.stdout, wording("import.revision_raised"))
    assert (tmp_path / "b c").is_dir()
