"""What the log discards: truncated entries, a replaced store, and leftover snapshot files."""

import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from raft.core.types import CoreOptions, HardState
from raft.interface import Index, LogDamaged, LogError, MemberId, Membership, SnapshotMeta, Term
from raft.member import Member
from raft.snapshots import SnapshotSender
from raft.storage.log_storage import LogStorage
from tests.raft.logs import entries, path, read_all, table
from tests.support.messages import pattern, wording

__all__ = ["path", "table"]


def test_truncation_within_the_appended_entries_keeps_their_term(path: Path) -> None:
    """The cut's term is that of the new entry 4, not of the one that it replaces."""
    with closing(LogStorage.open(path)) as storage:
        storage.append(entries(1, 5))
        storage.append(entries(3, 6, term=2), compact_through=Index(4))
    with closing(LogStorage.open(path)) as storage:
        assert read_all(storage) == entries(5, 6, term=2)
        assert storage.term_at(Index(4)) == 2


def test_log_with_a_damaged_witness_row_is_refused(table: Path) -> None:
    with closing(LogStorage.open(table)) as storage:
        storage.upgrade()
        storage.append(entries(1, 5))
    with closing(sqlite3.connect(table)) as db, db:
        assert db.execute("UPDATE witness SET transactions = transactions + 1").rowcount == 1
    with pytest.raises(LogDamaged, match=pattern(wording("raft_log.witness_checksum", path=table))):
        LogStorage.open(table)


def test_store_is_replaced_only_by_one_that_fits_the_log(table: Path) -> None:
    members = Membership.of([1, 2, 3])
    machine = Mock(**{"applied_index.return_value": 8, "membership.return_value": members})
    with closing(LogStorage.open(table)) as storage:
        storage.append(entries(1, 10), hard_state=HardState(Term(1), MemberId(0), Index(8)))
        storage.compact(Index(4))
        member = Member(storage, machine, Mock(), CoreOptions(MemberId(1)))

        for index, term, refusal in [
            (3, 1, wording("raft_log.store_outside_log", index=3)),
            # The state machine was not handed entry 9.
            (9, 1, wording("raft_log.store_outside_log", index=9)),
            (6, 2, wording("raft_log.store_of_another_term", index=6)),
        ]:
            with pytest.raises(LogError, match=pattern(refusal)):
                member.adopt(SnapshotMeta(Index(index), Term(term), members), 2)
        assert not member.uses(2)
        machine.install.assert_not_called()

        fitting = SnapshotMeta(Index(4), Term(1), members)
        member.adopt(fitting, 2)
        assert member.uses(2)
        machine.install.assert_called_once_with(2, fitting)


def test_start_deletes_only_its_own_outgoing_snapshots(tmp_path: Path) -> None:
    own = {"snapshot-to-00000000000000ab.tmp", "snapshot-to-log.tmp", "snapshot-to-log.tmp-wal"}
    others = {"snapshot-monday.db", "snapshot-to-nas.tmp", "snapshot-to-log.tmp.bak", "kv-1.db"}
    for name in own | others:
        (tmp_path / name).write_bytes(b"data")
    SnapshotSender(Mock(), Mock(), Mock(), tmp_path).clean()
    assert {file.name for file in tmp_path.iterdir()} == others
