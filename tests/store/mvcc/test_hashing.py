"""HashKV equals etcd's value for the same history, whatever the progress of physical compaction.

`golden/hashkv.jsonl` is a random history played against etcd 3.7.3, with the answers of its HashKV
on the way: (hash, compact revision, revision hashed), or the text of its error.
"""

import json
from pathlib import Path

import pytest

from kvshim.base.errors import DamagedRow, RequestError, RevisionCompacted
from kvshim.base.types import KeyRange, LeaseID
from kvshim.store.mvcc import hashing
from kvshim.store.mvcc.encoding import checksum, encode_put
from kvshim.store.mvcc.hashing import hash_all, hash_kv
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.store_hash import hash_store
from kvshim.store.mvcc.view import ReadView
from tests.store.mvcc.conftest import Driver

pytestmark = pytest.mark.tiny_limits

GOLDEN = Path(__file__).parent / "golden" / "hashkv.jsonl"


def answer(driver: Driver, revision: int) -> object:
    with driver.store.read() as view:
        try:
            return list(hash_kv(view, revision))
        except RequestError as error:
            return error.message


@pytest.mark.parametrize("upkeep", ["at once", "never"])
def test_hash_kv_equals_etcds_value(driver: Driver, upkeep: str) -> None:
    hashes = 0
    compacted = set()
    for line in GOLDEN.read_text().splitlines():
        match json.loads(line):
            case ["put", key, length, letter, lease]:
                driver.put(key.encode(), letter.encode() * length, lease)
            case ["delete", start, end]:
                driver.delete(start.encode(), end.encode())
            case ["both", key]:
                driver.txn(("put", key.encode(), b"t", 0), ("delete", key.encode(), b""))
            case ["compact", revision]:
                driver.compact(revision)
                compacted.add(revision)
                if upkeep == "at once":
                    driver.upkeep()
            case ["hash", revision, _] if upkeep == "never" and revision in compacted:
                pass  # etcd answers with the hash of its finished compaction.
            case ["hash", revision, expected]:
                assert answer(driver, revision) == expected, line
                hashes += 1
    assert hashes > 100


def test_hash_in_steps_ignores_concurrent_writes(
    driver: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(300):
        driver.put(b"key%02d" % (number % 40), b"v" * number)
    driver.delete(b"key10", b"key20")
    driver.compact(100)
    with driver.store.read() as view:
        expected = hash_kv(view, 250)
    steps: list[int] = []
    step = hashing.HashRun.step

    def disturbed(run: hashing.HashRun, view: ReadView, *_limits: int) -> None:
        step(run, view, bytes_max=2000)
        if run.at != 250:
            return  # The hash that a compaction has made meanwhile.
        steps.append(1)
        driver.put(b"key%02d" % (len(steps) % 40), b"new")
        if len(steps) == 3:
            driver.compact(driver.model.revision)
        driver.upkeep()

    monkeypatch.setattr(hashing.HashRun, "step", disturbed)
    current, result = hash_store(driver.store, 250)
    assert result == expected
    assert current == 302
    assert len(steps) > 10
    driver.upkeep()
    assert driver.store.physically_compacted == driver.model.compact_revision


def test_hash_fails_when_its_versions_are_compacted(driver: Driver) -> None:
    for number in range(100):
        driver.put(b"key%02d" % (number % 10), b"v" * 100)
    with driver.store.read() as view:
        run = hashing.HashRun.of_revision(view, 50)
        run.step(view, bytes_max=1000)
    driver.compact(driver.model.revision)
    driver.upkeep()
    with driver.store.read() as view, pytest.raises(RevisionCompacted):
        run.step(view)


def test_hash_refuses_compacted_and_future_revisions(driver: Driver) -> None:
    for value in (b"1", b"2", b"3"):
        driver.put(b"k", value)
    driver.compact(3)
    assert "compacted" in str(answer(driver, 2))
    assert "future" in str(answer(driver, 5))
    assert isinstance(answer(driver, 3), list)


def test_overtaking_compaction_leaves_no_hash(driver: Driver) -> None:
    """As in etcd, where the second compaction cannot hash what the first has not finished."""
    for value in (b"1", b"2", b"3", b"4"):
        driver.put(b"k", value)
    driver.compact(3)
    driver.compact(5)
    driver.upkeep()
    assert answer(driver, 5)[1:] == [5, 5]


def test_hash_below_revision_0_is_empty(driver: Driver) -> None:
    driver.put(b"k", b"v")
    assert answer(driver, -1) == [1084519789, -1, -1]


def test_hash_all_covers_leases_and_alarms(driver: Driver) -> None:
    def everything() -> int:
        with driver.store.read() as view:
            return hash_all(view)

    seen = {everything()}
    driver.put(b"k", b"v")
    seen.add(everything())
    with driver.store.write() as batch:
        batch.lease_put(LeaseRecord(LeaseID(5), 60))
    seen.add(everything())
    with driver.store.write() as batch:
        batch.alarm_put(2**63 + 1, 1)
    seen.add(everything())
    assert len(seen) == 4
    driver.put(b"k", b"w")
    driver.compact(3)
    before = everything()
    driver.upkeep()
    assert everything() == before


@pytest.mark.parametrize("value", ["'text'", "5", "2.5"])
def test_text_stored_by_another_program_is_hashed_and_served(driver: Driver, value: str) -> None:
    """sqlite3's shell stores typed values as text. They are served only with their checksum."""
    driver.put(b"k", b"v")
    driver.put(b"other", b"v")
    before = answer(driver, 0)
    driver.store.backend.writer.run(f"UPDATE history SET value = {value} WHERE id = 2 << 24")
    assert answer(driver, 0) != before
    wanted = value.strip("'").encode()
    with pytest.raises(DamagedRow), driver.store.read() as view:
        view.get(b"k")
    head, tail = encode_put(b"k", 2, 2, 1, wanted, 0)
    matching = head, checksum(head, tail, wanted)
    driver.store.backend.writer.run(
        "UPDATE history SET head = ?, crc = ? WHERE id = 2 << 24", matching
    )
    with driver.store.read() as view:
        (found,) = view.select(KeyRange.of(b"k", b""))
        assert found.value == wanted
        changed = view.get(b"k")
        assert changed is not None
        assert changed.value == wanted
    with driver.store.write() as batch:
        txn = batch.begin()
        replaced = txn.get(b"k")
        assert replaced is not None
        assert replaced.value == wanted
        txn.put(b"k", b"again", LeaseID(0))
