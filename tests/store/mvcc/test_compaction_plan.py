"""A large store compacts without a hash, and finds its dead versions through the index."""

import random
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import RevisionCompacted
from kvshim.base.types import KeyRange
from kvshim.store.backend.options import BackendOptions
from kvshim.store.mvcc import compaction_plan
from kvshim.store.mvcc.hashing import hash_kv
from tests.store.mvcc.conftest import Driver
from tests.support.seeds import seeds

pytestmark = pytest.mark.ci

LARGE = BackendOptions(hashed_bytes_max=0)


@pytest.fixture
def large(tmp_path: Path) -> Iterator[Driver]:
    with closing(Driver(tmp_path / "large.db", LARGE)) as driver:
        yield driver


def write(driver: Driver, numbers: range, size: int = 10) -> None:
    driver.txn(*[("put", b"key%04d" % number, b"v" * size, 0) for number in numbers])


def compact(driver: Driver, behind: int = 0) -> None:
    driver.compact(driver.store.revision - behind)
    driver.upkeep()


def table(driver: Driver, name: str) -> list[tuple]:
    return driver.store.backend.writer.all(f"SELECT * FROM {name}")


def test_compaction_of_a_large_store_reads_few_of_its_pages(large: Driver) -> None:
    write(large, range(1000), 3000)
    write(large, range(0, 1000, 100))
    large.reopen()
    compact(large)
    assert large.store.compactions.removed_total == 10
    assert large.store.backend.writer.db.status(apsw.SQLITE_DBSTATUS_CACHE_MISS)[0] < 100


@pytest.mark.long
@pytest.mark.parametrize("candidates_max", [4, 1000])
@pytest.mark.parametrize("seed", seeds(3))
def test_index_and_sweep_remove_the_same_versions(
    large: Driver, driver: Driver, monkeypatch: pytest.MonkeyPatch, seed: int, candidates_max: int
) -> None:
    monkeypatch.setattr(compaction_plan, "CANDIDATES_MAX", candidates_max)
    monkeypatch.setattr(compaction_plan, "_INDEX_ROWS", 3)
    monkeypatch.setattr(compaction_plan, "_KEY_ROWS", 2)
    rng = random.Random(seed)
    for _ in range(12):
        for _ in range(rng.choice([3, 8, 50])):
            key = b"%d" % rng.randrange(12)
            change = ("put", key, b"v", 0) if rng.random() < 0.7 else ("delete", key, b"")
            large.txn(change)
            driver.txn(change)
        behind = rng.randrange(3)
        compact(large, behind)
        compact(driver, behind)
        assert table(large, "history") == table(driver, "history")
        assert table(large, "ended") == table(driver, "ended")


def test_wrong_candidate_is_not_removed(large: Driver) -> None:
    write(large, range(3))
    write(large, range(1))
    with large.store.backend.upkeep() as session:
        session.run("INSERT INTO ended SELECT x'00', create_id, id FROM kv")
    compact(large)
    assert len(table(large, "history")) == len(table(large, "live")) == 3


@pytest.mark.parametrize(("spare_bytes", "hashes"), [(0, 1), (-1, 0)])
@pytest.mark.parametrize("later", ["nothing", "growth", "deletion"])
def test_only_the_data_at_the_compacted_revision_decides_about_the_hash(
    driver: Driver, monkeypatch: pytest.MonkeyPatch, spare_bytes: int, hashes: int, later: str
) -> None:
    """Members begin the same compaction at different moments."""
    monkeypatch.setattr(compaction_plan, "_KEY_ROWS", 3)
    write(driver, range(10), 1000)
    write(driver, range(10))
    with driver.store.read() as view:
        size = len(view.pairs(KeyRange(b"", None), view.revision))
    driver.options = BackendOptions(hashed_bytes_max=size + spare_bytes)
    driver.reopen()
    driver.compact(driver.store.revision)
    if later == "growth":
        write(driver, range(5, 20), 1000)
    elif later == "deletion":
        driver.delete(b"key", b"kez")
    driver.upkeep()
    assert len(driver.store.compaction_hashes()) == hashes


def test_hash_kv_of_a_skipped_compaction_is_that_after_a_restart(
    large: Driver, driver: Driver
) -> None:
    for each in (large, driver) * 2:
        write(each, range(3))
        compact(each)
    driver.reopen()
    with large.store.read() as skipped, driver.store.read() as restarted:
        assert hash_kv(skipped, 3) == hash_kv(restarted, 3)
        with pytest.raises(RevisionCompacted):
            hash_kv(skipped, 2)


def test_large_store_is_hashed_on_request(large: Driver, driver: Driver) -> None:
    large.options = replace(LARGE, always_hashes=True)
    large.reopen()
    for each in (large, driver):
        write(each, range(3))
        compact(each)
    assert large.store.compaction_hashes() == driver.store.compaction_hashes() != []
