"""The first snapshot of a log in PostgreSQL that replaces the members' own log. Any thread.

It is a copy of the store, without the parts about the members and their log.
"""

from pathlib import Path

from kvshim.node.front_ends.moved_log import COPY_NAME
from kvshim.recovery.offline.import_staging import make_complete
from kvshim.store.apply.join_tokens import forget_tokens
from kvshim.store.apply.log_move import forget_log_move
from kvshim.store.apply.machine import ApplyMachine
from kvshim.store.apply.members import store_cluster, store_members
from kvshim.store.backend.files import remove_database
from kvshim.store.mvcc.offline import opened_store
from pglog.database import Database
from pglog.move import InitialSnapshot
from raft.interface import Membership, SnapshotMeta


def send_initial_snapshot(
    machine: ApplyMachine, directory: Path, database: Database
) -> InitialSnapshot:
    """Upload the snapshot that the log will start with. Blocks.

    Raises `KvshimError`, `LogError`.
    """
    path = directory / COPY_NAME
    remove_database(path)
    try:
        meta = machine.copy(path)
        with opened_store(path) as store:
            with store.write() as batch:
                store_cluster(batch, database.log_id)
                store_members(batch, ())
                forget_log_move(batch)
                forget_tokens(batch)
                for alarm in batch.alarms():
                    batch.alarm_delete(*alarm)  # the members are gone; front ends raise their own
                batch.set_applied(meta.index, meta.term)
            make_complete(store)
        return InitialSnapshot.send(
            database, path, SnapshotMeta(meta.index, meta.term, Membership())
        )
    finally:
        remove_database(path)
