"""A scrub finds nothing in an intact store, and names every change made behind its back."""

import random
from pathlib import Path

import pytest

from kvshim.base.errors import StorageError
from kvshim.store.backend import page_check
from kvshim.store.mvcc.scrub import STEP_BYTES, Damage, Scrub, is_readable
from tests.store.mvcc.conftest import Driver
from tests.store.mvcc.large_stores import passes_as_large
from tests.support.messages import says, wording

pytestmark = pytest.mark.ci


def scrub(driver: Driver) -> list[Damage]:
    pass_ = Scrub(driver.store)
    faults: list[Damage] = []
    while not pass_.finished:
        faults.extend(pass_.step())
    return faults


@pytest.fixture
def filled(driver: Driver) -> Driver:
    for number in range(300):
        driver.put(b"key%03d" % number, b"value %03d" % number * 20, lease=number % 3)
    driver.delete(b"key000", b"key100")
    driver.put(b"key050", b"again")
    return driver


@pytest.mark.tiny_limits
def test_scrub_of_intact_store_finds_nothing(filled: Driver) -> None:
    assert scrub(filled) == []
    assert passes_as_large(filled.store)
    filled.compact(200)
    filled.upkeep()
    assert scrub(filled) == []
    assert passes_as_large(filled.store)


@pytest.mark.tiny_limits
@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "place", "reason"),
    [
        (
            "UPDATE history SET value = x'00' WHERE id = 200 << 24",
            "revision 200.0",
            wording("store.row_checksum"),
        ),
        (
            "UPDATE history SET tail = x'00' WHERE id = 302 << 24",
            "revision 302.0",
            wording("store.row_checksum"),
        ),
        (
            "UPDATE history SET key = x'00' WHERE id = 302 << 24",
            "revision 302.0",
            wording("store.row_columns_differ"),
        ),
        (
            "UPDATE history SET version = 2 WHERE id = 200 << 24",
            "revision 200.0",
            wording("store.row_columns_differ"),
        ),
        (
            "UPDATE history SET lease = 9 WHERE id = 200 << 24",
            "revision 200.0",
            wording("store.row_columns_differ"),
        ),
        ("UPDATE kv SET size = size + 1 WHERE key = CAST('key250' AS BLOB)", "key b'key250'", "it"),
        (
            "UPDATE kv SET id = id + 1 WHERE key = CAST('key250' AS BLOB)",
            "key b'key250'",
            wording("store.row_link_wrong"),
        ),
        (
            "UPDATE history SET key = 'text' WHERE id = 302 << 24",
            "revision 302.0",
            wording("store.row_type"),
        ),
        (
            "UPDATE history SET lease = 'x' WHERE id = 200 << 24",
            "revision 200.0",
            wording("store.row_type"),
        ),
        *(
            (
                f"UPDATE kv SET {column} = 7 WHERE id = 252 << 24",
                "key b'key250'",
                wording("store.row_link_wrong"),
            )
            for column in ("create_id", "version", "lease")
        ),
        (
            "DELETE FROM history WHERE id = 252 << 24",
            "key b'key250'",
            wording("store.row_link_wrong"),
        ),
        ("DELETE FROM kv WHERE id = 200 << 24", "revision 200.0", wording("store.row_unlinked")),
        (
            "DELETE FROM ended WHERE delete_id = 302 << 24",
            "revision 302.0",
            wording("store.row_unlinked"),
        ),
        ("INSERT INTO ended VALUES (x'7a', 5, 6)", "key b'z'", wording("store.row_ended_wrong")),
        (
            "INSERT INTO kv SELECT key, id, id, 1, 0, length(head) + length(value) FROM history"
            " WHERE id = 2 << 24",
            "key b'key000'",
            wording("store.row_link_wrong"),
        ),
    ],
)
def test_scrub_names_changed_row(filled: Driver, change: str, place: str, reason: str) -> None:
    writer = filled.store.backend.writer
    writer.run(change)
    assert writer.changes() == 1
    assert not passes_as_large(filled.store)
    faults = scrub(filled)
    assert any(fault.location.startswith(place) for fault in faults)
    assert says(" ".join(fault.reason for fault in faults), reason)


@pytest.mark.tiny_limits
def test_store_is_not_readable_if_its_last_key_names_another_version(filled: Driver) -> None:
    with filled.store.read() as view:
        assert is_readable(view)
    filled.store.backend.writer.run("UPDATE kv SET create_id = 1 WHERE key = ?", (b"key299",))
    filled.reopen()
    with filled.store.read() as view:
        assert not is_readable(view)


def test_check_of_a_large_store_reads_all_runs_at_any_pace(
    filled: Driver, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(page_check, "RUN_BYTES", 4096)
    monkeypatch.setattr(page_check._Runs, "on_walked", lambda _: None)
    assert passes_as_large(filled.store)


def test_scrub_finds_a_lease_whose_ttl_is_not_a_number(driver: Driver) -> None:
    driver.put(b"key")
    driver.store.backend.writer.run("INSERT INTO leases VALUES (9, 'x', 0)")
    assert [fault.location for fault in scrub(driver)] == ["the small tables"]


def test_scrub_finds_a_compaction_that_is_past_the_compact_revision(driver: Driver) -> None:
    """Hashes and long lists would fail as if their revision were compacted."""
    for _ in range(3):
        driver.put(b"key")
    driver.compact(3)
    driver.upkeep()
    assert scrub(driver) == []
    driver.store.backend.writer.run("UPDATE state SET compact_cursor = compact_cursor + 1")
    assert [fault.location for fault in scrub(driver)] == ["the small tables"]


@pytest.mark.tiny_limits
def test_scrub_finds_flipped_bit(filled: Driver) -> None:
    filled.close()
    data = bytearray(filled.path.read_bytes())
    at = data.index(b"value 200" * 2) + 30
    data[at] ^= 1
    filled.path.write_bytes(data)
    filled.reopen_after_damage()
    faults = scrub(filled)
    assert [fault.location for fault in faults] == ["revision 202.0 of key b'key200'"]


def test_overwritten_page_is_found_by_sqlite_or_scrub(filled: Driver) -> None:
    filled.close()
    data = bytearray(filled.path.read_bytes())
    page = data.index(b"value 200" * 2) // 4096
    data[page * 4096 : page * 4096 + 4096] = b"\xaa" * 4096
    Path(filled.path).write_bytes(data)
    filled.reopen_after_damage()
    assert len(scrub(filled)) == 1


@pytest.mark.long
def test_scrub_between_writes_and_compaction_slices_ends_and_finds_nothing(
    filled: Driver, seed: int
) -> None:
    rng, running, passes = random.Random(seed), Scrub(filled.store), 0
    while passes < 5:
        for _ in range(4):
            filled.txn(
                *[("put", b"key%03d" % each, b"v", each % 2) for each in rng.sample(range(300), 10)]
            )
        first = rng.randrange(300)
        filled.delete(b"key%03d" % first, b"key%03d" % (first + 20))
        filled.compact(filled.store.revision - rng.randrange(20))
        filled.store.run_upkeep()
        assert running.step() == []
        if running.finished:
            running, passes = Scrub(filled.store), passes + 1


def test_scrub_step_ends_after_a_few_large_values(driver: Driver) -> None:
    for _ in range(6):
        driver.put(b"large", bytes(STEP_BYTES // 4))
    running = Scrub(driver.store)
    while not running.versions_total:
        running.step()
    assert running.versions_total == 4


def test_cancelled_scrub_leaves_its_long_read_and_finds_no_damage(driver: Driver) -> None:
    with driver.store.write() as batch:
        txn = batch.begin()
        for number in range(3000):
            txn.put(b"%d" % number, b"", 0)
        txn.finish()
    running = Scrub(driver.store)
    running.cancel()
    with pytest.raises(StorageError):
        running.step()
    assert not driver.store.backend.gate.copying
