"""An exported file has what a finished compaction leaves, whatever the progress of the real one."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from kvshim.base.errors import CorruptStore, RevisionCompacted
from kvshim.store.backend.hooks import NO_HOOKS
from kvshim.store.exchange import export as exporting
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc import compaction
from kvshim.store.mvcc.store import Store
from tests.store.exchange.support import change, compact, export, open_store, versions
from tests.support.messages import pattern, wording

pytestmark = pytest.mark.tiny_limits

WHOLE_PAST = [
    (2, 0, b"a", b"1"),
    (3, 0, b"b", b"1"),
    (3, 1, b"c", b"1"),
    (4, 0, b"a", b"2"),
    (5, 0, b"b", None),
    (6, 0, b"c", None),
    (7, 0, b"c", b"again"),
]
COMPACTED_AT_6 = [
    (4, 0, b"a", b"2"),
    (6, 0, b"c", None),
    (7, 0, b"c", b"again"),
]


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    found = open_store(tmp_path / "kv.db")
    change(found, (b"a", b"1"))
    change(found, (b"b", b"1"), (b"c", b"1"))
    change(found, (b"a", b"2"))
    change(found, (b"b", None))
    change(found, (b"c", None))
    change(found, (b"c", b"again"))
    yield found
    found.close()


def test_export_has_every_version_without_compaction(store: Store, tmp_path: Path):
    export(store, tmp_path / "s.db")
    assert versions(tmp_path / "s.db") == WHOLE_PAST


def test_export_omits_compacted_versions_not_yet_removed(store: Store, tmp_path: Path):
    compact(store, 6)
    export(store, tmp_path / "before.db")
    assert versions(tmp_path / "before.db") == COMPACTED_AT_6
    while store.run_upkeep():
        pass
    export(store, tmp_path / "behind.db")
    assert (tmp_path / "behind.db").read_bytes() == (tmp_path / "before.db").read_bytes()


@pytest.mark.parametrize("rows", [1, 2, 5])
def test_export_in_steps_has_one_revision(
    store: Store, tmp_path: Path, rows: int, monkeypatch: pytest.MonkeyPatch
):
    """Writes, deletions and a compaction between the steps leave no trace in the file."""
    monkeypatch.setattr(exporting, "STEP_ROWS", rows)
    compact(store, 6)
    with (tmp_path / "s.db").open("w+b") as file:
        step_by_step = Export(store, file)
        while step_by_step.step():
            change(store, (b"new", b"1"), (b"a", None))
            change(store, (b"a", b"other"))
            compact(store, store.revision)
            for _ in range(10):
                store.run_upkeep()
        step_by_step.close()
    assert versions(tmp_path / "s.db") == COMPACTED_AT_6
    while store.run_upkeep():
        pass
    export(store, tmp_path / "later.db")
    assert len(versions(tmp_path / "later.db")) == 3


def test_export_holds_back_physical_compaction(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(exporting, "STEP_ROWS", 1)
    seconds = 0.0
    monkeypatch.setattr(store.retained_revisions, "_now", lambda: seconds)
    with (tmp_path / "s.db").open("w+b") as file:
        step_by_step = Export(store, file)
        while step_by_step.step():
            compact(store, change(store, (b"a", b"new")))
            seconds += 20
            store.retained_revisions.expire()
            for _ in range(10):
                store.run_upkeep()
        step_by_step.close()
    assert versions(tmp_path / "s.db") == WHOLE_PAST
    assert store.retained_revisions.oldest() is None


def test_export_lets_the_compaction_before_it_finish(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(exporting, "STEP_ROWS", 1)
    compact(store, 6)
    with (tmp_path / "s.db").open("w+b") as file, closing(Export(store, file)) as step_by_step:
        assert step_by_step.step()
        assert store.run_upkeep()
        compact(store, 7)
        while store.run_upkeep():
            pass
        assert store.physically_compacted == 6
        while step_by_step.step():
            pass
    assert versions(tmp_path / "s.db") == COMPACTED_AT_6


def test_export_step_writes_bounded_bytes(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(exporting, "STEP_BYTES", 10)
    with (tmp_path / "s.db").open("w+b") as file:
        step_by_step = Export(store, file)
        steps = 1
        while step_by_step.step():
            steps += 1
        step_by_step.close()
    assert steps >= len(WHOLE_PAST)
    assert versions(tmp_path / "s.db") == WHOLE_PAST


@pytest.mark.parametrize("rows_in_slice", [1, 100])
def test_export_fails_when_a_version_is_gone(
    store: Store, rows_in_slice: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    """Without a retained revision the export notices that compaction has removed versions."""
    monkeypatch.setattr(compaction, "SLICE_SECONDS", 0.0)
    monkeypatch.setattr(compaction, "_DELETE_ROWS", rows_in_slice)
    monkeypatch.setattr(exporting, "STEP_ROWS", 1)
    with (tmp_path / "s.db").open("w+b") as file:
        step_by_step = Export(store, file)
        assert step_by_step.step()
        step_by_step.close()
        compact(store, 7)
        while not store.compactions.removed_total:
            assert store.run_upkeep()
        with pytest.raises(RevisionCompacted):
            step_by_step.step()


@pytest.mark.parametrize(
    "damage", ["value = x'00' WHERE NOT deleted", "key = x'00' WHERE deleted", "head = key"]
)
def test_export_refuses_and_reports_a_damaged_version(store: Store, tmp_path: Path, damage: str):
    with closing(sqlite3.connect(tmp_path / "kv.db")) as db, db:
        db.execute(f"UPDATE history SET {damage}")
    reported: list[CorruptStore] = []
    store.set_hooks(replace(NO_HOOKS, on_corrupt=reported.append))
    with pytest.raises(CorruptStore, match=pattern(wording("export.store_damaged"))):
        export(store, tmp_path / "s.db")
    assert len(reported) == 1
