"""A store that differs from its source is never handed out."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from kvshim.base.types import KeyRange, KeyValue, LeaseID
from kvshim.store.bbolt.reader import BboltFile
from kvshim.store.exchange.second_read import ImportMismatch, compare_etcd_file, compare_present
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store import Store
from tests.store.exchange.support import change, export, open_store


def fill(store: Store, *, value=b"3", lease=7, ttl=60, deleted=(b"gone",), extra=()) -> None:
    change(store, (b"a", b"1"), (b"gone", b"1"), (b"kept", b"1"))
    change(store, (b"a", b"2"), *((key, None) for key in deleted), *((key, b"") for key in extra))
    with store.write() as batch:
        batch.lease_put(LeaseRecord(LeaseID(7), ttl))
        txn = batch.begin()
        txn.put(b"a", value, LeaseID(lease))
        txn.finish()


def present(store: Store) -> Iterator[KeyValue]:
    with store.read() as view:
        return iter(list(view.select(KeyRange(b"", None))))


@pytest.mark.parametrize(
    "fault",
    [
        {"value": b"2"},
        {"lease": 0},
        {"ttl": 61},
        {"deleted": ()},
        {"deleted": (b"gone", b"kept")},
        {"extra": (b"new",)},
    ],
    ids=str,
)
def test_second_read_finds_each_kind_of_difference(fault, tmp_path):
    with (
        closing(open_store(tmp_path / "a.db")) as source,
        closing(open_store(tmp_path / "b.db")) as copy,
    ):
        fill(source)
        fill(copy, **fault)
        export(source, tmp_path / "snapshot")
        with BboltFile.open(tmp_path / "snapshot") as file:
            compare_etcd_file(file, source, id)
            with pytest.raises(ImportMismatch):
                compare_etcd_file(file, copy, id)
        compare_present(present(source), source, id)
        if "ttl" not in fault:  # in kine, the id of a lease is its TTL
            with pytest.raises(ImportMismatch):
                compare_present(present(source), copy, id)
