"""The summary of a log that is not open, and the refusal of a foreign WAL."""

import shutil
from pathlib import Path

import pytest

from raft.core.types import HardState
from raft.interface import Entry, Index, LogError, MemberId, Term
from raft.storage.log_storage import LogStorage
from raft.storage.summary import summarize, term_in
from tests.support.messages import pattern, wording

TERM = Term(2)


def grow(log: LogStorage, count: int, text: bytes) -> None:
    first = log.last_index + 1
    entries = [Entry(Index(first + i), TERM, text * 300) for i in range(count)]
    log.append(entries, hard_state=HardState(TERM, MemberId(0), Index(first)))


def begun(path: Path, cluster_id: int, text: bytes) -> LogStorage:
    path.mkdir()
    log = LogStorage.open(path / "raft.db")
    log.bootstrap(cluster_id, 5, compacted_index=Index(1), compacted_term=Term(1), term=Term(1))
    grow(log, 200, text)
    return log


def test_summary_has_identity_and_indices(tmp_path: Path) -> None:
    log = begun(tmp_path / "a", 7, b"a")
    log.compact(Index(50))
    found = summarize(log.path)
    assert found is not None
    assert (found.cluster_id, found.member_id, found.generation) == (7, 5, 1)
    assert (found.compacted_index, found.last_index) == (50, 201)
    assert [term_in(log.path, index) for index in (49, 50, 51, 201, 202)] == [None, 2, 2, 2, None]
    log.close()


def test_summary_finds_the_end_of_the_open_extent(tmp_path: Path) -> None:
    log = begun(tmp_path / "a", 7, b"a")
    log.upgrade()
    for _ in range(3):
        grow(log, 10, b"a")
    log.abandon()
    found = summarize(log.path)
    assert found is not None
    assert found.last_index == 231
    assert [term_in(log.path, index) for index in (201, 202, 231, 232)] == [2, 2, 2, None]


def test_summary_of_an_unfinished_file_is_none(tmp_path: Path) -> None:
    (tmp_path / "raft.db").touch()
    assert summarize(tmp_path / "raft.db") is None


def test_summary_refuses_the_wal_of_another_log(tmp_path: Path) -> None:
    """SQLite would mix the pages of both."""
    other = begun(tmp_path / "b", 8, b"b")
    grow(other, 100, b"b")
    other.close()
    log = begun(tmp_path / "a", 7, b"a")
    log.checkpoint()
    grow(log, 5, b"a")
    log.save_hard_state(HardState(Term(3), MemberId(0), Index(100)))
    shutil.copytree(tmp_path / "a", tmp_path / "killed")
    log.close()
    shutil.copyfile(other.path, tmp_path / "killed" / "raft.db")
    with pytest.raises(
        LogError, match=pattern(wording("store.wal_of_another_file", wal="raft.db-wal"))
    ):
        summarize(tmp_path / "killed" / "raft.db")


def test_summary_of_an_emptied_file_keeps_its_wal(tmp_path: Path) -> None:
    """SQLite deletes the WAL of an empty file, even on a read-only connection."""
    log = begun(tmp_path / "a", 7, b"a")
    killed = shutil.copytree(tmp_path / "a", tmp_path / "killed")
    log.close()
    wal = (killed / "raft.db-wal").read_bytes()
    assert wal
    (killed / "raft.db").write_bytes(b"")
    assert summarize(killed / "raft.db") is None
    assert (killed / "raft.db-wal").read_bytes() == wal
