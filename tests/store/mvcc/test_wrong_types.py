"""One bit in a row's header changes a column's type. That counts as damage."""

from contextlib import closing

import apsw
import pytest

from kvshim.base.errors import CorruptStore
from kvshim.store.mvcc.hashing import hash_kv
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.records import LeaseRecord
from tests.support.damaged_store import Original
from tests.support.page_damage import overwrite, root_of

TO_NULL, TO_TEXT = 8, 1


@pytest.mark.parametrize(
    ("table", "type_at", "bit", "read"),
    [
        ("leases", 5, TO_NULL, lambda view: view.leases()),
        ("leases", 5, TO_NULL, lambda view: view.lease(1)),
        ("alarms", 2, TO_NULL, lambda view: view.alarms()),
        ("auth", 4, TO_NULL, lambda view: view.auth()),
        ("auth_users", 3, TO_TEXT, lambda view: view.auth()),
        ("auth_roles", 3, TO_TEXT, lambda view: view.auth()),
        ("meta", 3, TO_TEXT, lambda view: view.meta("a")),
    ],
)
def test_column_of_another_type_is_damage(tmp_path, table, type_at, bit, read):
    path = tmp_path / "kv-1.db"
    with opened_store(path) as store, store.write() as batch:
        batch.lease_put(LeaseRecord(1, 60))
        batch.alarm_put(0, 1)
        batch.auth_put(0, 2)
        batch.auth_user_put("ann", b"user")
        batch.auth_role_put("ann", b"role")
        batch.meta_put("a", b"value")
    page, image = root_of(path, table), path.read_bytes()
    offset = page + int.from_bytes(image[page + 8 : page + 10]) + type_at
    overwrite(path, offset, bytes([image[offset] ^ bit]))

    with opened_store(path) as store, store.read() as view, pytest.raises(CorruptStore):
        read(view)


@pytest.mark.parametrize("change", ["tail = NULL", "head = NULL", "head = x''", "head = x'12ff'"])
def test_version_that_cannot_be_hashed_is_damage(tmp_path, change):
    """A compaction hashes too, and any other error there stops the node."""
    original = Original(tmp_path)
    original.put(b"a", b"value")
    original.stop()
    with closing(apsw.Connection(str(original.finish().path))) as db:
        db.pragma("writable_schema", "ON")
        db.execute("UPDATE sqlite_schema SET sql = replace(sql, 'NOT NULL', '')")
        db.pragma("writable_schema", "RESET")
        db.execute(f"UPDATE history SET {change}")

    with opened_store(original.path) as store, store.read() as view, pytest.raises(CorruptStore):
        hash_kv(view, 0)
