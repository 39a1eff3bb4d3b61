"""A front end needs only one intact snapshot."""

import asyncio
import sqlite3
from contextlib import closing

from kvshim.logs import LogEvent
from kvshim.store.mvcc.offline import opened_store
from pglog import snapshots
from pglog.database import Database
from raft.interface import Membership, SnapshotMeta
from tests.node.front_ends.conftest import Start
from tests.support.postgres import Postgres
from tests.system.cluster.repairs import CHANGE


def test_new_front_end_skips_a_damaged_snapshot(start: Start, postgres: Postgres) -> None:
    first = start()
    first.client.put(b"victim", b"right")
    first.stop()
    copy = first.directory / "copy.db"
    with opened_store(max((first.directory / "data").glob("kv-*.db"))) as store:
        index, term, _ = store.copy(copy, lambda _: None)
    with closing(sqlite3.connect(copy)) as db, db:
        db.execute(CHANGE)
    with closing(asyncio.run(Database.open(postgres.url())).open_session()) as session:
        sent = snapshots.send(session, copy, SnapshotMeta(index, term, Membership()))
        assert snapshots.complete(session, sent)

    second = start()

    assert second.client.range(b"victim").kvs[0].value == b"right"
    assert LogEvent.DAMAGE_FOUND in second.log.read_text()
