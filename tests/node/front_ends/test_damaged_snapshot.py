"""A front end needs only one intact snapshot. Without one, it serves what it can read."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import grpc
import pytest

from kvshim.admin.status_codes import StatusCode
from kvshim.logs import LogEvent
from kvshim.pb.etcd import rpc_pb2 as pb
from kvshim.store.mvcc.offline import opened_store
from pglog import snapshots
from pglog.database import Database
from raft.interface import Membership, SnapshotMeta
from tests.node.front_ends.conftest import FrontEnd, Start
from tests.node.front_ends.support import status
from tests.support.page_damage import overwrite, root_of
from tests.support.postgres import Postgres
from tests.support.process import StartError
from tests.support.terminal import command_in, paste
from tests.support.waiting import wait_until
from tests.system.cluster.repairs import CHANGE, change, store_of


def send_damaged_snapshot(stopped: FrontEnd, postgres: Postgres) -> None:
    copy = stopped.directory / "copy.db"
    with opened_store(store_of(stopped)) as store:
        index, term, _ = store.copy(copy, lambda _: None)
    with closing(sqlite3.connect(copy)) as db, db:
        db.execute(CHANGE)
    with closing(asyncio.run(Database.open(postgres.url())).open_session()) as session:
        sent = snapshots.send(session, copy, SnapshotMeta(index, term, Membership()))
        assert snapshots.complete(session, sent)
    copy.unlink()


def test_new_front_end_skips_a_damaged_snapshot(start: Start, postgres: Postgres) -> None:
    first = start()
    first.client.put(b"victim", b"right")
    first.stop()
    send_damaged_snapshot(first, postgres)

    second = start()

    assert second.client.range(b"victim").kvs[0].value == b"right"
    assert LogEvent.DAMAGE_FOUND in second.log.read_text()


def with_damage_everywhere(start: Start, postgres: Postgres) -> FrontEnd:
    """A stopped front end whose damaged value is in both snapshots, as 0.4.0 would copy it."""
    end = start()
    for key in (b"victim", b"intact"):
        if not end.running:
            end.start()
        end.client.put(key, b"right")
        end.stop()
        send_damaged_snapshot(end, postgres)
    change(end, CHANGE)
    return end


def meet_the_damage(end: FrontEnd) -> None:
    end.start()
    with pytest.raises(grpc.RpcError):
        end.client.range(b"victim")
    assert end.wait_exit(30) == 1


def require_all_but_the_victim(end: FrontEnd) -> None:
    keep_value = pb.PutRequest(key=b"victim", ignore_value=True)
    with pytest.raises(grpc.RpcError, match="DATA_LOSS"):
        end.client.range(b"victim")
    with pytest.raises(grpc.RpcError, match="DATA_LOSS"):
        end.client.txn([pb.RequestOp(request_put=keep_value)])
    end.client.put(b"later")
    assert end.client.range(b"intact").kvs[0].value == b"right"


def damage_reported(end: FrontEnd) -> dict | None:
    causes = status(end)[1]["causes"]
    return next((cause for cause in causes if cause["code"] == StatusCode.STORE_DAMAGED), None)


def test_front_end_without_a_good_snapshot_serves_until_the_value_is_given_up(
    start: Start, postgres: Postgres
) -> None:
    end = with_damage_everywhere(start, postgres)
    cache = store_of(end)
    meet_the_damage(end)

    end.start()

    require_all_but_the_victim(end)
    assert store_of(end) == cache
    assert "'victim'" in damage_reported(end)["text"]
    paste(command_in(damage_reported(end), "repair"))
    assert end.wait_exit(30) == 1
    end.start()
    newest = "select max(index) from kvshim.snapshots where complete"
    before = postgres.sql(newest)
    end.client.compact(end.client.put(b"victim", b"new").header.revision, physical=True)
    wait_until(lambda: postgres.sql(newest) != before, 60, end.tail)
    assert damage_reported(end) is None
    assert start().client.range(b"victim").kvs[0].value == b"new"


@pytest.mark.nightly(part="databases")
def test_front_end_without_a_cache_takes_a_damaged_snapshot_at_its_second_start(
    start: Start, postgres: Postgres
) -> None:
    end = with_damage_everywhere(start, postgres)
    shutil.rmtree(end.data_dir)
    with pytest.raises(StartError):
        end.start()
    end.start()
    require_all_but_the_victim(end)


@pytest.mark.nightly(part="databases")
def test_unusable_cache_is_kept_beside_a_damaged_snapshot(start: Start, postgres: Postgres) -> None:
    end = with_damage_everywhere(start, postgres)
    meet_the_damage(end)
    change(end, "DELETE FROM kv WHERE key = CAST('intact' AS BLOB)")
    cache = store_of(end)
    content = cache.read_bytes()
    end.start()
    require_all_but_the_victim(end)
    assert (end.data_dir / "damaged/store" / cache.name).read_bytes() == content


def test_cache_that_may_be_wrong_is_kept_if_no_snapshot_can_be_read(
    start: Start, postgres: Postgres
) -> None:
    end = start()
    end.client.put(b"key", b"value")
    end.stop()
    (end.data_dir / "doubtful-cache").touch()
    postgres.sql("update kvshim.pieces set body = substring(body for 100)")

    with pytest.raises(StartError):
        end.start()

    paste(command_in(end.log.read_text(), "import"), cwd=end.directory)
    end.data_dir.rename(end.directory / "old")
    (end.directory / "NEW").rename(end.data_dir)
    postgres.sql("drop schema kvshim cascade")
    end.start()
    assert end.client.range(b"key").kvs[0].value == b"value"


@pytest.mark.nightly(part="databases")
def test_damaged_cache_is_replaced_by_the_snapshot_that_was_checked(
    start: Start, postgres: Postgres
) -> None:
    end = start()
    end.client.put(b"intact", b"right")
    end.stop()
    send_damaged_snapshot(end, postgres)  # it has no victim yet, and so no damage
    end.start()
    end.client.put(b"victim", b"right")
    end.stop()
    change(end, CHANGE)
    meet_the_damage(end)
    end.start()
    assert [kv.value for kv in end.client.range(b"a", b"z").kvs] == [b"right"] * 2
    assert damage_reported(end) is None


def test_intact_cache_replaces_bad_snapshots_once_it_is_the_writer(
    start: Start, postgres: Postgres
) -> None:
    writer = start()
    writer.client.put(b"key", b"value")
    end = start()
    postgres.sql("update kvshim.pieces set body = substring(body for 100)")
    paste(f"kvshim repair --data-dir {end.data_dir}")
    assert end.wait_exit(30) == 1
    end.start()
    wait_until(lambda: damage_reported(end) is None, 30, end.tail)
    count = "select count(*) from kvshim.snapshots where complete"
    before = postgres.sql(count)

    writer.stop()

    wait_until(lambda: postgres.sql(count) != before, 30, end.tail)
    assert start().client.range(b"key").kvs[0].value == b"value"


@pytest.mark.parametrize("table", ["leases", "alarms", "meta", "auth_roles"])
def test_cache_is_rebuilt_if_a_table_that_the_start_reads_is_damaged(start: Start, table) -> None:
    end = start()
    end.client.put(b"key", b"value")
    role = pb.AuthRoleAddRequest(name="reader")
    end.client.call("etcdserverpb.Auth/RoleAdd", role, pb.AuthRoleAddResponse)
    end.stop()
    overwrite(store_of(end), root_of(store_of(end), table))
    end.start()
    assert end.client.range(b"key").kvs[0].value == b"value"
