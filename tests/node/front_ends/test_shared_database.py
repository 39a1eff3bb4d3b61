"""Clusters with a schema each in one database, and a URL with a password from a file."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.node.front_ends.conftest import FrontEnd, is_written
from tests.node.front_ends.moving import finished, is_front_end, move
from tests.support.datastore import Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.postgres import Postgres
from tests.support.process import http_get
from tests.support.program import KVSHIM
from tests.support.waiting import wait_until


def test_clusters_share_a_database_with_a_rotating_password(postgres: Postgres, tmp_path: Path):
    """One role owns a ready-made schema, and got the tables of another from an administrator."""
    postgres.sql("create role kv login password 's3cret/1'", "create schema blue authorization kv")
    printed = [sys.executable, "-m", "pglog.schema", "kv", "green"]
    postgres.sql(subprocess.check_output(printed, text=True))
    rules = postgres.directory / "data" / "pg_hba.conf"
    rules.write_text("host all kv 127.0.0.1/32 scram-sha-256\n" + rules.read_text())
    postgres.reload()
    file = tmp_path / "url"
    file.write_text(postgres.url(user="kv:s3cret%2F1") + "\n")

    def front_end(schema: str) -> FrontEnd:
        flags = ["--datastore-endpoint=", f"--datastore-endpoint-file={file}"]
        flags.append(f"--datastore-schema={schema}")
        return FrontEnd(Kind.FRONT_END, tmp_path / schema, flags, database=postgres.url())

    with front_end("blue") as blue, front_end("green") as green:
        blue.client.put(b"k", b"blue")
        assert green.client.range(b"k").count == 0
        assert postgres.sql("select to_regnamespace('kvshim') is null") == "t"

        postgres.sql("alter role kv password 's3cret2'")
        postgres.sql("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'kv'")
        status = [KVSHIM, "status", f"--data-dir={blue.data_dir}", "-o", "json"]
        shown = subprocess.run(status, capture_output=True, text=True, check=False).stdout
        assert "password authentication failed" in shown
        file.write_text(postgres.url(user="kv:s3cret2"))
        for end in (blue, green):
            wait_until(lambda end=end: is_written(end, b"k", b"again"), 30, end.tail)
        shown += http_get(f"{blue.client_url}/debug/vars")[1]
    assert "s3cret" not in shown
    for path in (tmp_path / "blue").rglob("*"):
        assert not path.is_file() or b"s3cret" not in path.read_bytes(), path


@pytest.mark.nightly(part="databases")
def test_moved_member_keeps_its_schema(postgres: Postgres, tmp_path: Path):
    with Datastore(Kind.KVSHIM, tmp_path) as member:
        EtcdClient(member.target).put(b"k", b"v")
        finished(move(member, postgres.url(), "--datastore-schema=blue"))
        wait_until(lambda: is_front_end(member), 40)
        member.restart()
        assert EtcdClient(member.target).range(b"k").count == 1
    assert postgres.sql("select epoch > 0 from blue.log") == "t"
    assert postgres.sql("select to_regnamespace('kvshim') is null") == "t"
