"""`kvshim import` of a kv-N.db that is still open."""

from contextlib import closing

from tests.store.exchange.support import change, open_store
from tests.support.importing import try_import
from tests.support.messages import says, wording


def test_import_watches_an_open_store(tmp_path):
    path = tmp_path / "kv-1.db"
    with closing(open_store(path)) as store:
        change(store, (b"a", b"1"))
        assert try_import(tmp_path / "idle", path, "--strict").keys == {b"a": b"1"}
        done = try_import(tmp_path / "busy", path, meanwhile=lambda: change(store, (b"a", b"2")))
    assert done.keys == {b"a": b"1"}
    assert says(done.stderr, wording("import.source_changed"))
