"""Commands with very many changes are bounded in memory and never exceed their revision."""

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import pytest

from kvshim.base.errors import RevisionTooLarge
from kvshim.base.types import NO_LEASE, KeyRange, Revision
from kvshim.store.backend.version_ids import SUB_MAX
from kvshim.store.mvcc import txn as txn_module
from kvshim.store.mvcc import view as view_module
from kvshim.store.mvcc.store import WriteTxn
from tests.store.mvcc.conftest import Driver, seen

VALUE = b"v" * 1_000
ALL = KeyRange(b"", None)


@pytest.fixture
def filled(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> Driver:
    monkeypatch.setattr(txn_module, "EVENTS_BYTES_MAX", 20 * (txn_module.EVENT_BYTES + len(VALUE)))
    monkeypatch.setattr(txn_module, "PART_ROWS", 7)
    for number in range(30):
        driver.put(b"key%02d" % number, VALUE)
    return driver


def test_events_within_budget_are_returned(filled: Driver) -> None:
    assert len(filled.delete(b"key00", b"key20")) == 20


@pytest.mark.parametrize(
    ("operations", "keys"),
    [
        ([("delete", b"key00", b"key21")], (b"key00", b"key20")),
        ([("delete", b"key09", b"\0")], (b"key09", b"key29")),
        ([("put", b"a", VALUE, 0), ("delete", b"key05", b"key25")], (b"a", b"key24")),
        ([("delete", b"key05", b"key25"), ("put", b"z", VALUE * 9, 0)], (b"key05", b"z")),
        ([("put", b"key%02d" % n, VALUE, 0) for n in range(11, 25)], (b"key11", b"key24")),
    ],
)
def test_events_beyond_budget_are_read_from_history(
    filled: Driver, operations: Sequence[tuple], keys: tuple[bytes, bytes]
) -> None:
    before = filled.store.revision
    assert filled.txn(*operations) == []
    assert filled.in_history == KeyRange(keys[0], keys[1] + b"\0")
    assert len(filled.history(before + 1, b"\0", b"\0")) >= 14


def test_small_command_keeps_events_after_a_large_one(filled: Driver) -> None:
    filled.delete(b"key00", b"key29")
    assert len(filled.delete(b"key29")) == 1
    assert filled.in_history is None


@pytest.mark.parametrize("events", [0, 12, 30])
@pytest.mark.parametrize("end", [b"key25", None])
def test_delete_without_events_writes_the_same_rows_and_checksums(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, events: int, end: bytes | None
) -> None:
    """Members differ in their batches, and so in the deletions whose events they drop."""

    def outcome(name: str) -> list[object]:
        with closing(Driver(tmp_path / name)) as driver:
            driver.txn(*(("put", b"key%02d" % (n * 7 % 30), VALUE, n % 2) for n in range(30)))
            with driver.store.write(stays_open=True) as batch:
                txn = batch.begin()
                txn._changes = SUB_MAX - 20
                txn.put(b"key22a", b"buffered", NO_LEASE)
                count = txn.delete_range(KeyRange(b"key03", end))
                txn.put(b"key22a", b"again", NO_LEASE)
                txn.finish()
                assert (txn.in_history is None) == (name == "with")
                tables = ("kv", "history", "ended", "pragma_cache_size")
                rows = [batch.rows(f"SELECT * FROM {table}", ()) for table in tables]
            return [count, batch.written, batch.deletions, batch.revision, rows]

    expected = outcome("with")
    monkeypatch.setattr(txn_module, "EVENTS_BYTES_MAX", events * txn_module.EVENT_BYTES)
    monkeypatch.setattr(txn_module, "PART_ROWS", 7)
    assert outcome("without") == expected


def test_history_without_prev_kv(driver: Driver) -> None:
    driver.put(b"a", b"1")
    driver.txn(("put", b"a", b"2", 0), ("put", b"b", b"1", 0), ("delete", b"a", b""))
    driver.delete(b"b")
    with driver.store.read() as view:
        for keys in (ALL, KeyRange.of(b"a", b""), KeyRange.of(b"b", b"")):
            complete, _ = view.history(keys, Revision(2), view.revision, 1 << 30)
            bare, _ = view.history(keys, Revision(2), view.revision, 1 << 30, with_prev=False)
            assert any(event.prev for event in complete)
            assert not any(event.prev for event in bare)
            assert [event.encoded(False) for event in bare] == [
                event.encoded(False) for event in complete
            ]


def test_history_refuses_revision_too_large_for_a_response(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(view_module, "REVISION_BYTES_MAX", 5_000)
    driver.txn(*(("put", b"key%d" % number, VALUE, 0) for number in range(4)))
    driver.txn(*(("put", b"key%d" % number, VALUE, 0) for number in range(7)))
    driver.put(b"key9")
    with driver.store.read() as view:
        assert len(view.history(ALL, Revision(2), Revision(2), 1)[0]) == 4
        with pytest.raises(RevisionTooLarge) as error:
            view.history(ALL, Revision(3), Revision(4), 1 << 30)
        assert error.value.revision == 3
        before, following = view.history(ALL, Revision(2), Revision(4), 1 << 30)
        assert ({event.revision for event in before}, following) == ({2}, 3)
        assert len(view.history(ALL, Revision(4), Revision(4), 1)[0]) == 1


def test_command_beyond_sub_revisions_continues_in_next_revision(driver: Driver) -> None:
    """A revision has ids for 16,777,216 changes; here all but three are used already."""
    for number in range(5):
        driver.put(b"key%d" % number)
    before = driver.store.revision
    with driver.store.write() as batch:
        txn = batch.begin()
        assert isinstance(txn, WriteTxn)
        txn._changes = SUB_MAX - 2
        assert txn.delete_range(KeyRange(b"key1", None)) == 4
        txn.put(b"key1", b"again", NO_LEASE)
        events = txn.finish()
        assert batch.revision == before + 2
    places = [(event.revision - before, event.sub) for event in events]
    assert places == [(1, SUB_MAX - 2), (1, SUB_MAX - 1), (1, SUB_MAX), (2, 0), (2, 1)]
    with driver.store.read() as view:
        assert view.revision == before + 2
        past, _ = view.history(ALL, Revision(before + 1), Revision(before + 2), 1 << 30)
        assert [seen(event) for event in past] == [seen(event) for event in events]
        live = list(view.select(ALL))
        assert [(kv.key, kv.value) for kv in live] == [(b"key0", b""), (b"key1", b"again")]
