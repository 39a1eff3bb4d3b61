"""`kvshim import` and `kvshim restore` of a kv-N.db."""

from contextlib import closing

import pytest

from kvshim.cli.data import restore
from kvshim.config.role_numbers import RoleNumbers
from kvshim.pb.kvshim import member_pb2 as pb
from kvshim.store.apply.role_numbers import apply_role_numbers, role_numbers_of
from tests.recovery.data_dirs import Life
from tests.store.exchange.support import change, open_store
from tests.support.importing import instant_watch, try_import
from tests.support.messages import says, wording


def test_import_watches_an_open_store(tmp_path):
    path = tmp_path / "kv-1.db"
    with closing(open_store(path)) as store:
        change(store, (b"a", b"1"))
        assert try_import(tmp_path / "idle", path).keys == {b"a": b"1"}
        done = try_import(tmp_path / "busy", path, meanwhile=lambda: change(store, (b"a", b"2")))
    assert done.keys is None
    assert says(done.stderr, wording("import.source_changed"))


@pytest.mark.long
async def test_restored_store_keeps_the_numbers_of_voters_and_standbys(tmp_path):
    numbers = pb.RoleNumbersRequest(numbers=pb.RoleNumbers(voters=5, standbys=1))
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        change(store, (b"a", b"1"))
        with store.write() as batch:
            apply_role_numbers(batch, numbers)

    with instant_watch():
        assert not restore.run([f"--from={tmp_path}/kv-1.db", f"--data-dir={tmp_path}/new"])

    life = await Life.begin(tmp_path / "new")
    try:
        with life.storage.store.read() as view:
            assert role_numbers_of(view) == RoleNumbers(5, 1)
    finally:
        life.stop()
