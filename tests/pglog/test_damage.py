"""Rows that are damaged, missing or of a newer format are refused, and never applied in part."""

import errno
from pathlib import Path
from unittest.mock import Mock

import pytest

from pglog import snapshots
from pglog.batch import DamagedBatch, EntryBatch
from pglog.database import Database
from pglog.entries import EntryPosition
from pglog.options import PostgresHooks
from pglog.replay import EntryReplay
from pglog.schema import FORMAT
from pglog.session import DatabaseError
from raft.interface import Index, LogError, Term
from tests.pglog.members import Ledger
from tests.pglog.support import NewSession, new_session
from tests.support.messages import pattern, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

__all__ = ["new_session"]


def replay_into(ledger: Ledger, directory: Path) -> EntryReplay:
    return EntryReplay(
        ledger,
        directory,
        EntryPosition(Index(1), Term(1)),
        lag_bytes=1 << 20,
        on_entries=lambda _: None,
        on_snapshot=lambda: None,
        hooks=PostgresHooks(),
    )


def test_truncated_row_is_not_applied_in_part(tmp_path: Path):
    ledger, whole = Ledger(), EntryBatch.of(2, 1, [b"one", b"two"])
    replay = replay_into(ledger, tmp_path)
    for length in range(len(whole.body)):
        with pytest.raises(DamagedBatch):
            replay.hand_over(EntryBatch(whole.first, whole.last, whole.term, whole.body[:length]))
    replay.hand_over(whole)
    assert ledger.commands == ["one", "two"]


def test_entries_are_applied_once_and_without_a_gap(tmp_path: Path):
    ledger = Ledger()
    replay = replay_into(ledger, tmp_path)
    for _ in range(2):
        replay.hand_over(EntryBatch.of(2, 1, [b"two"]))
    with pytest.raises(
        LogError, match=pattern(wording("raft_log.append_gap", index=4, last_index=2))
    ):
        replay.hand_over(EntryBatch.of(4, 1, [b"four"]))
    assert ledger.commands == ["two"]


@pytest.mark.parametrize(
    "harm",
    [
        "delete from {s}.pieces where number = 1",
        "update {s}.pieces set body = substring(body for length(body) - 1) where number = 1",
    ],
    ids=["missing piece", "truncated piece"],
)
def test_damaged_snapshot_does_not_replace_the_store(
    new_session: NewSession, tmp_path: Path, harm: str
):
    session, ledger, directory = new_session(), Ledger(), tmp_path / "front end"
    directory.mkdir()
    assert snapshots.complete_snapshots(session)[0].pieces > 1
    session.run(harm)
    with pytest.raises(LogError):
        replay_into(ledger, directory).load_newest_snapshot(session, was_ahead=False)
    assert ledger.installed == 0
    assert list(directory.iterdir()) == []


async def test_tables_of_a_newer_format_are_refused(new_session: NewSession, url: str):
    new_session().run("update {s}.log set format = format + 1")
    with pytest.raises(LogError, match=pattern(wording("pglog.format_too_new", format=FORMAT + 1))):
        await Database.open(url)


def test_snapshot_without_a_free_descriptor_fails_like_an_outage_and_loads_later(
    new_session: NewSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    session, ledger = new_session(), Ledger()
    replay = replay_into(ledger, tmp_path)
    with monkeypatch.context() as shortage:
        shortage.setattr(Path, "open", Mock(side_effect=OSError(errno.EMFILE, "Too many")))
        with pytest.raises(DatabaseError, match="Too many"):
            replay.load_newest_snapshot(session, was_ahead=False)
    monkeypatch.setattr(ledger, "accept", Mock(side_effect=LogError("downloaded")))
    with pytest.raises(LogError, match="downloaded"):
        replay.load_newest_snapshot(session, was_ahead=False)
