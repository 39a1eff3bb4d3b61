"""Damages a store page by page: the damage is found, or changes no answer. `-s` prints the list."""

from __future__ import annotations

import random
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StartupError
from kvshim.base.types import KeyRange
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.hashing import hash_kv, hash_small_tables
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.view import ReadView
from tests.store.mvcc.conftest import Driver, seen
from tests.support.plain_requests import ranged
from tests.support.seeds import seeds

PAGE_BYTES = 4096
KEYS = [b"/registry/pods/default/%s-%03d" % (b"x" * 40, number) for number in range(150)]
LEASES = range(1, 6)
SMALL_TABLES = ("state", "leases", "alarms", "auth", "auth_users", "auth_roles")
HARMLESS, MISSED = "no answer changed", "MISSED"


def images_of_a_life(path: Path, rng: random.Random) -> list[bytes]:
    """The file after each of several rounds of writes."""
    driver, images = Driver(path), []
    for number in LEASES:
        with driver.store.write() as batch:
            batch.lease_put(LeaseRecord(number, 60, 0))
            batch.alarm_put(number, 1)
            batch.auth_put(0, number)
            batch.auth_user_put(f"user{number}", rng.randbytes(40))
            batch.auth_role_put(f"role{number}", rng.randbytes(40))
        for key in rng.choices(KEYS, k=120):
            if rng.random() < 0.3:
                driver.delete(key)
            else:
                size = 9000 if rng.random() < 0.02 else rng.randrange(200)
                driver.put(key, rng.randbytes(size), rng.randrange(number + 1))
        if number % 2 == 0:
            driver.compact(driver.store.revision - 150)
            driver.upkeep()
        driver.reopen()
        images.append(path.read_bytes())
    driver.close()
    return images


def damaged_pages(images: list[bytes], at: int, rng: random.Random) -> Iterator[tuple[str, bytes]]:
    page = images[-1][at : at + PAGE_BYTES]
    used = [offset for offset, byte in enumerate(page) if byte] or [0]
    for offset in (rng.randrange(PAGE_BYTES), rng.choice(used)):
        flipped = bytearray(page)
        flipped[offset] ^= 1 << rng.randrange(8)
        yield "flipped bit", bytes(flipped)
    yield "zeros", bytes(PAGE_BYTES)
    for older in sorted({image[at : at + PAGE_BYTES] for image in images} - {page, b""}):
        yield "older version", older
    other = rng.choice([each for each in range(0, len(images[-1]), PAGE_BYTES) if each != at])
    yield "another page", images[-1][other : other + PAGE_BYTES]


def answers(view: ReadView) -> list[object]:
    first, last = view.compact_revision, view.revision
    requests = [ranged(key=key, revision=at) for key in KEYS for at in (0, first)]
    requests += [
        ranged(key=b"\0", range_end=b"\0", revision=at, **form)
        for at in (0, *range(first, last, 25))
        for form in ({}, {"keys_only": True}, {"count_only": True})
    ]
    watched = [KeyRange(b"", None), *(KeyRange.of(key, b"") for key in KEYS)]
    return [
        [execute_range(view, request).encode(b"") for request in requests],
        [list(map(seen, view.history(keys, first, last, 1 << 30)[0])) for keys in watched],
        [view.lease_keys(lease) for lease in LEASES],
        (hash_kv(view, 0), view.leases(), view.alarms(), view.auth()),
    ]


def finder(path: Path, expected: list[object], small_hash: int | None) -> str:
    """What finds the damage. `small_hash` is another member's, for a page of the small tables."""
    try:
        opened = opened_store(path, SCRATCH)
    except StartupError:
        return "opening the store"
    with opened as store:
        if damage := find_damage(store):
            return re.sub(r"\d+", "N", damage.split(": ")[1])
        with store.read() as view:
            if small_hash not in (None, hash_small_tables(view)):
                return "comparing the small tables"
            return HARMLESS if answers(view) == expected else MISSED


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(1))
def test_damaged_page_is_found_or_changes_no_answer(tmp_path: Path, seed: int) -> None:
    rng, path = random.Random(seed), tmp_path / "kv-1.db"
    images = images_of_a_life(path, rng)
    whole = images[-1]
    with opened_store(path) as store, store.read() as view:
        assert find_damage(store) == ""
        expected, small_hash = answers(view), hash_small_tables(view)
    with closing(apsw.Connection(str(path))) as db:
        roots = dict(db.execute("SELECT rootpage, name FROM sqlite_schema"))

    found = Counter[tuple[str, str]]()
    for number, at in enumerate(range(0, len(whole), PAGE_BYTES), 1):
        for kind, page in damaged_pages(images, at, rng):
            remove_database(path)
            path.write_bytes(whole[:at] + page + whole[at + PAGE_BYTES :])
            by = finder(path, expected, small_hash if roots.get(number) in SMALL_TABLES else None)
            print(f"page {number:3} {roots.get(number, ''):12} {kind:13} {by}")
            found[kind, by] += 1

    print(f"{len(whole) // PAGE_BYTES} pages, {found.total()} damages")
    for (kind, by), count in sorted(found.items()):
        print(f"{count:4} {kind:13} {by}")
    assert [kind for kind, by in found if by == MISSED] == []
    assert len({kind for kind, by in found if by != HARMLESS}) == 4
