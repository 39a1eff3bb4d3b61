"""Jobs over a store that exceeds the cache: what they read, and that they can be cancelled."""

import io
import random
import shutil
from collections import OrderedDict
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import ScanCancelled
from kvshim.base.types import KeyRange
from kvshim.store.backend.options import SCRATCH, BackendOptions
from kvshim.store.exchange.export import Export
from kvshim.store.mvcc.hashing import HashRun, hash_all
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.store_hash import hash_content, hash_everything

pytestmark = pytest.mark.long

PAGE_BYTES, PAGES, CACHED_PAGES = 4096, 10_000, 3000


class ColdDisk(apsw.VFS):
    """Counts the pages that miss a small cache, and those that do not follow the previous miss."""

    def __init__(self) -> None:
        super().__init__("cold", "")
        self.misses = self.seeks = self._last = 0
        self.on_miss = lambda: None
        self._cache: OrderedDict[int, None] = OrderedDict()

    def xOpen(self, name, flags):
        file = _ColdFile("", name, flags)
        is_store = isinstance(name, apsw.URIFilename) and name.filename().endswith("kv-1.db")
        file.on_read = self._read if is_store else lambda _: None
        return file

    def _read(self, page: int) -> None:
        if page not in self._cache:
            self.misses += 1
            self.seeks += not 0 < page - self._last <= 32
            self._cache[page], self._last = None, page
            self.on_miss()
        self._cache.move_to_end(page)
        if len(self._cache) > CACHED_PAGES:
            self._cache.popitem(last=False)


class _ColdFile(apsw.VFSFile):
    def xRead(self, amount, offset):
        self.on_read(offset // PAGE_BYTES)
        return super().xRead(amount, offset)


@pytest.fixture(scope="module")
def original(tmp_path_factory) -> Path:
    """A version on each page, with keys in no order. Some are replaced, deleted or compacted."""
    path, rng = tmp_path_factory.mktemp("large") / "kv-1.db", random.Random(1)
    keys = [rng.randbytes(8) for _ in range(PAGES - 200)]
    with opened_store(path, SCRATCH) as store, store.write() as batch:
        for number, key in enumerate(keys + keys[:200]):
            txn = batch.begin()
            txn.put(key, key * 450, number % 2)
            if number % 100 == 99:
                txn.delete_range(KeyRange.of(keys[number % len(keys) - 1], b""))
            txn.finish()
        batch.compact(PAGES - 100)
    return path


@pytest.fixture
def disk():
    cold = ColdDisk()
    yield cold
    cold.unregister()


@pytest.fixture
def store(original, tmp_path, disk):
    path = Path(shutil.copy(original, tmp_path))
    options = BackendOptions(vfs="cold", is_durable=False, page_cache_bytes=1 << 20)
    with opened_store(path, options) as opened:
        yield opened
    for file in tmp_path.iterdir():
        file.unlink()


def free_pages(store, count: int) -> None:
    blob = f"zeroblob({count * PAGE_BYTES})"
    store.backend.writer.run(f"CREATE TABLE gone AS SELECT {blob}; DROP TABLE gone")


def test_check_reads_the_store_twice_and_forwards(store, disk):
    assert find_damage(store) == ""
    assert disk.misses < 2.2 * PAGES
    assert disk.seeks < 0.3 * PAGES


def test_hashes_that_a_check_makes_have_the_same_value_and_read_nothing_more(store, disk):
    revisions = (PAGES - 50, store.revision)
    with store.read() as view:
        runs = [HashRun.of_revision(view, revision) for revision in revisions]
    assert find_damage(store, hashes=runs) == ""
    with store.read() as view:
        hashes = [run.finish(view) for run in runs]
    assert disk.misses < 2.2 * PAGES
    assert hashes == [hash_content(store, revision) for revision in revisions]


def test_check_of_a_large_store_names_the_damage(store):
    store.backend.writer.run("UPDATE history SET value = x'00' WHERE id = 2 << 24")
    assert find_damage(store).startswith("revision 2.0")


def test_export_reads_the_store_once(store, disk):
    with closing(Export(store, io.BytesIO())) as export:
        while export.step():
            pass
    assert disk.misses < 1.1 * PAGES


def test_copy_with_some_free_pages_reads_the_store_once(store, disk, tmp_path):
    free_pages(store, PAGES // 10)
    store.copy(tmp_path / "copy.db", lambda _: None)
    assert disk.misses < 1.2 * PAGES


def test_copy_in_steps_is_of_one_moment(store, tmp_path):
    steps = []

    def write() -> None:
        steps.append(store.revision)
        assert len(steps) < 20, "the copy begins again"
        with store.write() as batch:
            txn = batch.begin()
            txn.put(b"late", b"", 0)
            txn.finish()

    _, expected = hash_everything(store)
    store.backend.copy(tmp_path / "copy.db", lambda _: None, write)
    assert steps
    with opened_store(tmp_path / "copy.db", SCRATCH) as copy, copy.read() as view:
        assert hash_all(view) == expected


JOBS = {
    "check": lambda store, _: find_damage(store),
    "HashKV": lambda store, _: hash_content(store, 0),
    "Hash": lambda store, _: hash_everything(store),
    "copy": lambda store, path: store.copy(path, lambda _: None),
    "rebuild": lambda store, path: (free_pages(store, PAGES // 2), JOBS["copy"](store, path)),
}


@pytest.mark.parametrize(
    ("job", "after_pages"), [*((job, 500) for job in JOBS), ("rebuild", 2.3 * PAGES)]
)
def test_cancelled_job_ends_soon_and_leaves_nothing(store, disk, tmp_path, job, after_pages):
    disk.on_miss = lambda: disk.misses > after_pages and store.cancel_scans()
    with pytest.raises(ScanCancelled):
        JOBS[job](store, tmp_path / "copy.db")
    assert disk.misses < after_pages + 2500
    assert not list(tmp_path.glob("copy*"))
    assert (store.backend.gate.copying, store.open_reads) == (False, 1)
