"""A store as a source: equal to the model, in pages, and without a change to any file."""

import random
import shutil
import subprocess
import sys
from contextlib import closing

import pytest

from kvshim.base.errors import KvshimError
from kvshim.base.types import KeyRange
from kvshim.inspection.source import NotKept, Outdated, Selection, consistently
from kvshim.inspection.store_source import StoreSource
from kvshim.store.backend import paged_reader
from kvshim.store.backend.member_file import Began, MemberNote, write_member
from tests.inspection.support import files_in
from tests.store.exchange.support import change, compact, open_store
from tests.store.mvcc.conftest import Driver
from tests.support.seeds import seeds

KEYS = [b"a", b"a\x00", b"ab", b"b", b"b/1", b"b/2", b"c", b"\xff", b"\xff\xff"]
SELECTIONS = [
    Selection(),
    Selection.of_prefix(b"b/"),
    Selection.of_prefix(b"\xff"),
    Selection(KeyRange(b"a", b"c"), lambda key: len(key) == 1),
    *map(Selection.of_key, KEYS[:4]),
]


@pytest.fixture(autouse=True)
def small_pages(monkeypatch):
    monkeypatch.setattr(paged_reader, "PAGE_ROWS", 3)


@pytest.fixture
def store(tmp_path):
    """Ten keys, written at the revisions 2 to 11."""
    with closing(open_store(tmp_path / "kv-1.db")) as store:
        for number in range(10):
            change(store, (b"key-%d" % number, b"first"))
        yield store


def values(source):
    state = source.state(source.reach().newest.revision)
    return [each.value for each in state.objects(Selection())]


def random_load(driver, rng):
    for step in range(90):
        first, second = rng.sample(KEYS, 2)
        value = rng.randbytes(rng.choice([0, 5, 5000]))
        match rng.randrange(6):
            case 0:
                driver.delete(first, rng.choice([b"", second, b"\x00"]))
            case 1:
                driver.txn(("put", first, value, 0), ("put", second, b"x", 0))
            case _:
                driver.put(first, value, rng.choice([0, 7]))
        if step in (20, 40):
            driver.compact(driver.model.revision - 5)
        if step == 30:  # the second compaction only hides its rows
            driver.upkeep()


@pytest.mark.parametrize("seed", seeds(3))
def test_states_and_changes_equal_the_model(tmp_path, seed):
    with closing(Driver(tmp_path / "kv-1.db")) as driver:
        random_load(driver, random.Random(seed))
        model, source = driver.model, StoreSource(driver.path)
        reach = source.reach()
        oldest, newest = reach.oldest.revision, reach.newest.revision
        assert (oldest, newest) == (model.compact_revision, model.revision)

        for selection in SELECTIONS:
            for revision in range(oldest, newest + 1):
                live = sorted(model.at(revision).values())
                found = list(source.state(revision).objects(selection))
                assert found == [each for each in live if selection.contains(each.key)]
            expected = [
                (
                    (each.key, each.revision, each.sub),
                    getattr(model.at(each.revision - 1).get(each.key), "value", None),
                    getattr(each.version, "value", None),
                )
                for each in reversed(model.changes)
                if oldest < each.revision < newest and selection.contains(each.key)
            ]
            edits = list(source.edits(source.changes(selection, 0, newest - 1)))
            assert [(edit.change[:3], edit.before, edit.after) for edit in edits] == expected
            assert all(edit.change.created == (edit.before is None) for edit in edits)
            replaced = [key for key, _ in source.old_versions(selection, newest - 1)]
            assert replaced == [edit.change.key for edit in edits if edit.before is not None]
        source.close()


def test_a_waiting_reader_does_not_pin_the_wal(store):
    with closing(StoreSource(store.backend.path)) as source:
        objects = source.state(11).objects(Selection())
        changes = source.changes(Selection(), 0, 11)
        next(objects), next(changes)

        change(store, (b"key-9", b"second"), (b"key-8", None))

        assert store.backend.checkpointer.truncate()
        assert [each.value for each in objects] == [b"first"] * 9


def test_a_compaction_between_pages_begins_again(store):
    attempts = []

    def read():
        newest = source.reach().newest.revision
        attempts.append(newest)
        for number, _ in enumerate(source.state(newest).entries(Selection())):
            if number == 0 and len(attempts) == 1:
                compact(store, change(store, (b"key-9", None)))
        return number + 1

    with closing(StoreSource(store.backend.path)) as source:
        assert consistently(read) == 9
    assert attempts == [11, 12]


def test_changes_that_reach_promised_are_never_left_out(store):
    with closing(StoreSource(store.backend.path)) as source:
        source.reach()
        compact(store, 5)

        with pytest.raises(Outdated):
            list(source.changes(Selection(), 0, 11))
        source.reach()
        assert len(list(source.changes(Selection(), 0, 11))) == 6


@pytest.mark.parametrize("revision", [4, 12])
def test_a_revision_that_is_not_kept_names_those_that_are(store, revision):
    compact(store, 5)
    with closing(StoreSource(store.backend.path)) as source:
        with pytest.raises(NotKept, match=r"revision 5 .*revision 11"):
            source.state(revision)
        with pytest.raises(NotKept, match="--revision"):
            source.moment_at(1)


def test_a_new_generation_between_pages_begins_again(tmp_path, store):
    write_member(tmp_path, MemberNote(generation=1, began=Began.CACHE))
    with closing(open_store(tmp_path / "kv-2.db")) as snapshot:
        change(snapshot, (b"key", b"installed"))
    with closing(StoreSource.of_data_dir(tmp_path)) as source:
        assert values(source) == [b"first"] * 10
        entries = source.state(11).entries(Selection())
        next(entries)

        write_member(tmp_path, MemberNote(generation=2, began=Began.CACHE))
        store.backend.path.unlink()

        with pytest.raises(Outdated):
            list(entries)
        assert values(source) == [b"installed"]


CRASH = """
import os, sys, pathlib
from kvshim.store.backend.backend import Backend
from kvshim.store.mvcc.store import Store
store = Store(Backend.open(pathlib.Path(sys.argv[1])))
with store.write() as batch:
    txn = batch.begin()
    txn.put(b"key", b"only in the WAL", 0)
    txn.finish()
os._exit(0)
"""


def test_a_crashed_store_is_read_with_its_wal_and_no_file_changes(tmp_path):
    crashed = tmp_path / "crashed"
    crashed.mkdir()
    subprocess.run([sys.executable, "-c", CRASH, crashed / "kv-1.db"], check=True, timeout=60)
    without_index = shutil.copytree(crashed, tmp_path / "a ?#%20 copy")
    (without_index / "kv-1.db-shm").unlink()

    for directory in (crashed, without_index):
        before = files_in(directory)
        with closing(StoreSource.of_data_dir(directory)) as source:
            assert values(source) == [b"only in the WAL"]
        assert files_in(directory) == before


def test_a_file_without_wal_gets_none_and_a_later_writer_is_noticed(tmp_path):
    path = tmp_path / "kv-1.db"
    with closing(open_store(path)) as store:
        change(store, (b"key", b"first"))
    for side in tmp_path.glob("kv-1.db-*"):
        side.unlink()

    with closing(StoreSource(path)) as source:
        state = source.state(2)
        assert state.get(b"key").value == b"first"
        assert list(tmp_path.iterdir()) == [path]

        with closing(open_store(path)) as store:
            change(store, (b"key", b"second"))
        with pytest.raises(Outdated):
            state.get(b"key")
        assert values(source) == [b"second"]


@pytest.mark.parametrize("content", [None, b"", b"not a database" * 100])
def test_a_directory_without_a_usable_store_is_an_error(tmp_path, content):
    if content is not None:
        (tmp_path / "kv-1.db").write_bytes(content)
    with pytest.raises(KvshimError, match=str(tmp_path)):
        StoreSource.of_data_dir(tmp_path)


def test_the_empty_store_of_a_spare_is_not_shown_as_an_empty_cluster(tmp_path):
    open_store(tmp_path / "kv-1.db").close()
    with pytest.raises(KvshimError, match="spare"):
        StoreSource.of_data_dir(tmp_path)


def test_a_new_node_commits_before_it_is_taken_for_a_spare(tmp_path):
    def commit():
        change(store, (b"key", b"first"))
        return []

    with closing(open_store(tmp_path / "kv-1.db")) as store:
        StoreSource.of_data_dir(tmp_path, notes=commit).close()


def test_keys_with_an_ending_are_found_on_every_page(store):
    change(store, (b"a-9", b""), (b"z-9", b""))
    with closing(StoreSource(store.backend.path)) as source:
        state = source.state(store.revision)
        assert list(state.keys_ending_in(b"-9")) == [b"a-9", b"key-9", b"z-9"]
