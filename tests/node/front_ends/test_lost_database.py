"""The procedures of docs/front-ends.md#failover-and-restore, on the real program."""

import json
import re
import socket
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.logs import LogEvent
from kvshim.recovery.repairs.set_aside import copies_in
from tests.node.front_ends.conftest import FrontEnd, Start, is_written
from tests.node.front_ends.support import last_words, status
from tests.support.messages import pattern, says, wording
from tests.support.postgres import Postgres, url_of
from tests.support.process import StartError
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until

EXISTING = "--initial-cluster-state=existing"
PAGE = Path(__file__).parents[3] / "docs/front-ends.md"


def schemas(postgres: Postgres) -> str:
    return postgres.sql("select nspname from pg_namespace where nspname = 'kvshim'")


def test_emptied_database_costs_no_cache_and_can_be_restored(
    start: Start, postgres: Postgres, tmp_path: Path
):
    one = start()
    one.client.put(b"kept")
    dump = postgres.dump()
    seen = one.client.put(b"lost").header.revision
    one.stop()
    postgres.sql("drop schema kvshim cascade")
    files = {path: path.read_bytes() for path in one.data_dir.glob("*.[dj]*[bn]")}

    with pytest.raises(StartError):
        one.start()
    assert says(last_words(one), wording("data_dir.cache_of_another_log", found="no kvshim log"))
    with pytest.raises(StartError, match=pattern(wording("data_dir.no_existing_log"))):
        start(EXISTING)
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(StartError, match="in use"):
        start(f"--listen-client-urls=http://127.0.0.1:{taken.getsockname()[1]}")
    (tmp_path / "bad.pem").write_text("no certificate")
    with pytest.raises(StartError, match=r"bad\.pem"):
        start(
            "--listen-metrics-urls=https://127.0.0.1:0",
            *(f"--{flag}-file={tmp_path / 'bad.pem'}" for flag in ("cert", "key")),
        )
    assert schemas(postgres) == ""

    start().stop()  # another cluster begins there
    with pytest.raises(StartError):
        one.start()
    assert says(last_words(one), wording("data_dir.cache_of_another_log", found="the log of …"))
    assert {path: path.read_bytes() for path in files} == files

    postgres.sql("drop schema kvshim cascade")
    postgres.restore(dump, "postgres", "--single-transaction")
    first = start(EXISTING).client.range(b"\0", b"\0")
    assert [kv.key for kv in first.kvs] == [b"kept"]
    assert first.header.revision > seen

    one.start()
    assert one.client.range(b"\0", b"\0").header.revision == first.header.revision, "raised once"
    (copy,) = copies_in(one.data_dir)
    assert says(one.log.read_text(), f"{LogEvent.CACHE_SET_ASIDE}…{copy}")
    assert "cache-set-aside" in [cause["code"] for cause in status(one)[1]["causes"]]

    procedures = PAGE.read_text().partition("\n## Failover and restore\n")[2]
    (documented,) = re.findall(r"`kvshim (import .*?)`", procedures)
    paths = {"FILE": copy, "NEW": tmp_path / "new"}
    subprocess.run([KVSHIM, *(paths.get(word, word) for word in documented.split())], check=True)
    again = start(EXISTING, "--datastore-schema=again", f"--data-dir={tmp_path / 'new'}")
    assert [kv.key for kv in again.client.range(b"\0", b"\0").kvs] == [b"kept", b"lost"]


def accept_old_primary(start: Start, postgres: Postgres) -> FrontEnd:
    with closing(postgres.standby("new")) as new:
        one = start(database=url_of(postgres, new))
        one.client.put(b"shared")
        postgres.wait_replayed(new)
        new.promote()
        wait_until(lambda: '": 2' in (one.data_dir / "member.json").read_text(), 20)
        wait_until(lambda: is_written(one, b"on the new one", b""), 20)
        seen = one.client.revision()
        one.stop()
    with pytest.raises(StartError):
        one.start()
    assert says(last_words(one), wording("pglog.older_timeline", number=1, newest=2))
    assert copies_in(one.data_dir) == []

    one.flags = re.findall(r"--datastore-accept-server=\w+", last_words(one))
    one.start()
    found = one.client.range(b"\0", b"\0")
    assert [kv.key for kv in found.kvs] == [b"shared"]
    assert found.header.revision > seen
    assert len(copies_in(one.data_dir)) == 1
    return one


def test_restarted_front_end_refuses_the_old_primary_until_it_is_accepted(
    start: Start, postgres: Postgres
):
    one = accept_old_primary(start, postgres)
    assert one.client.put(b"on the old one").header.revision
    lines = [json.loads(line) for line in one.log.read_text().splitlines() if line[0] == "{"]
    used = [line["timeline"] for line in lines if line["msg"] == LogEvent.DATABASE_SERVER]
    assert used == [1, 2, 1]


@pytest.mark.nightly(part="databases")
def test_flag_that_stays_does_not_accept_the_same_server_again(start: Start, postgres: Postgres):
    one = accept_old_primary(start, postgres)
    with closing(postgres.standby("newer")) as newer:
        newer.promote()
        one.stop()
        one.database = url_of(postgres, newer)
        one.start()
        one.stop()
    with pytest.raises(StartError):
        one.start()
    assert says(last_words(one), wording("pglog.older_timeline"))
    assert says(last_words(one), wording("front_ends.accept_spent"))

    flags, one.flags = one.flags, ()
    with pytest.raises(StartError):
        one.start()
    one.flags = flags
    one.start()


@pytest.mark.nightly(part="databases")
def test_refused_start_remembers_the_timeline_of_a_standby(start: Start, postgres: Postgres):
    one = start()
    one.client.put(b"k")
    one.stop()
    with closing(postgres.stale_replica()) as new:
        new.promote()
        new.sql("checkpoint")
        with closing(new.stale_replica()) as witness:
            one.database = url_of(postgres, witness)
            with pytest.raises(StartError):
                one.start()
    with pytest.raises(StartError):
        one.start()
    assert says(last_words(one), wording("pglog.older_timeline"))


@pytest.mark.nightly(part="databases")
def test_damaged_cache_is_set_aside_after_a_restore(start: Start, postgres: Postgres):
    one = start()
    dump = postgres.dump()
    one.client.put(b"lost")
    one.stop()
    (one.data_dir / "kv-1.db").write_bytes(b"no database" * 1000)
    postgres.sql("drop schema kvshim cascade")
    postgres.restore(dump)
    one.start()
    assert [copy.stat().st_size for copy in copies_in(one.data_dir)] == [11_000]
