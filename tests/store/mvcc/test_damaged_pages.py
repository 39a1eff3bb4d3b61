"""Damages a store page by page: the damage is found, and salvaged. `-s` prints the lists."""

import random
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import apsw
import pytest

from kvshim.base.errors import StartupError
from kvshim.base.types import KeyRange
from kvshim.recovery.offline.salvage_draft import loss_line
from kvshim.store.backend.files import remove_database
from kvshim.store.backend.options import SCRATCH
from kvshim.store.mvcc.hashing import hash_kv, hash_small_tables
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.ranges import execute_range
from kvshim.store.mvcc.records import LeaseRecord
from kvshim.store.mvcc.view import ReadView
from kvshim.store.salvage.report import Grade, LossKind, Unsalvageable
from tests.store.mvcc.conftest import Driver, seen
from tests.store.mvcc.large_stores import passes_as_large
from tests.support.damaged_store import Contents, Original, Outcome, busy_store, unreadable
from tests.support.messages import says, wording
from tests.support.page_damage import PAGE_BYTES, damaged_pages
from tests.support.plain_requests import ranged
from tests.support.seeds import seeds
from tests.system.damaged_pages.printed_price import price_in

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
            is_in_small_table = damage.startswith(("the small tables", "the current revision"))
            assert is_in_small_table or not passes_as_large(store), damage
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


ALONE, BY_COMMAND, IMPOSSIBLE = "healed alone", "healed by the command", "impossible"
UNNOTICED = "small table changed unnoticed"
NO_SECOND_WITNESS = (*SMALL_TABLES, "meta", "sqlite_schema")
NIGHTLY = pytest.mark.nightly(part="simulation")


def all_damages(original: Original, at: int, rng: random.Random) -> Iterator[tuple[str, bytes]]:
    size = original.page_bytes
    page = original.images[-1][at : at + size]
    yield from damaged_pages(original.images, at, rng, size)
    bit = rng.randrange(8 * 16)
    yield "header bit", page[: bit // 8] + bytes([page[bit // 8] ^ 1 << bit % 8])
    yield "half garbage", page[: size // 2] + rng.randbytes(size // 2)
    yield "EIO", page


def passes_the_check(path: Path) -> bool:
    try:
        with opened_store(path, SCRATCH) as store:
            return not find_damage(store)
    except StartupError:
        return False


def assert_nothing_unnamed(original: Original, outcome: Outcome) -> None:
    """For all but keys, which `Original.salvaged` compares."""
    old, new, report = original.expected, outcome.contents, outcome.report
    assert new.auth.enabled
    assert new.auth.has_role("root", "root")
    assert new.auth.users == old.auth.users or LossKind.USER in report.counts
    assert new.auth.roles == old.auth.roles or LossKind.ROLE in report.counts
    if report.grade >= Grade.INFERRED:
        assert replace(new, history=()) == replace(old, history=())
        assert report.loses_history or new.history == old.history
    if report.grade is Grade.WHOLE:
        assert new == old


def has_one_misnumbered_version(old: Contents, new: Contents) -> bool:
    """A known limit: no checksum covers a sub-revision, and `kv` names no old version."""
    (old_hash, old_rows), (new_hash, new_rows) = old.history, new.history
    lost, gained = set(old_rows) - set(new_rows), set(new_rows) - set(old_rows)
    if old_hash != new_hash or len(lost) != 1 or len(gained) != 1:
        return False
    (before,), (after,) = lost, gained
    return before[1:-1] == after[1:-1]  # all but the id and the sub-revision


def end_of(original: Original, tree: str, kind: str, at: int) -> tuple[str, set[bytes]]:
    """How the damage ends, and the keys that differ from the original's then."""
    try:
        with unreadable(original.path, at if kind == "EIO" else -1) as vfs:
            outcome = original.salvaged(options=replace(original.options, vfs=vfs))
        old, new = original.expected, outcome.contents
        if (tree, kind) == ("history", "flipped bit") and has_one_misnumbered_version(old, new):
            outcome.contents = replace(new, history=old.history)
        assert_nothing_unnamed(original, outcome)
    except (AssertionError, Unsalvageable) as error:
        if isinstance(error, Unsalvageable) and tree == "sqlite_schema":
            return IMPOSSIBLE, set()
        # A valid row with another content: no check finds it, so no salvage would begin.
        if tree in NO_SECOND_WITNESS and kind != "EIO" and passes_the_check(original.path):
            return UNNOTICED, set()
        raise
    return ALONE if outcome.report.grade >= Grade.PROVEN else BY_COMMAND, outcome.differing


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("page_bytes", "keys", "tail", "levels"),
    [
        pytest.param(4096, 70, 10, 2, marks=pytest.mark.long),
        pytest.param(4096, 150, 0, 2, marks=NIGHTLY),
        pytest.param(512, 70, 10, 3, marks=NIGHTLY),
    ],
)
def test_damaged_page_costs_at_most_its_keys(tmp_path, seed, *, page_bytes, keys, tail, levels):
    rng = random.Random(seed)
    original = busy_store(Original(tmp_path, page_bytes), rng, keys=keys, tail=tail)
    trees = dict(original.query("SELECT pageno, name FROM dbstat"))
    ways = original.query("SELECT path FROM dbstat WHERE name = 'history'")
    assert max(way.count("/") for (way,) in ways) == levels
    keys_on = original.present_keys_by_page()

    ends, lost = Counter[str](), Counter[str]()
    for number, at in enumerate(range(0, len(original.images[-1]), page_bytes), 1):
        tree = trees.get(number, "")
        for kind, page in all_damages(original, at, rng):
            print(f"page {number:3} {tree:13} {kind:13}", end=" ")
            original.damage({at: page})
            end, differing = end_of(original, tree, kind, at)
            print(f"{end}, {len(differing)} keys lost")
            if not (tail and tree in NO_SECOND_WITNESS):  # these decide what the tail does
                assert differing <= keys_on[number]
            if tree in ("", "history_life", "kv_lease", "ended", "wal_mark"):
                assert end == ALONE
            if tree == "history" and not keys_on[number]:
                assert end == ALONE
            ends[end] += 1
            lost.update(cases=bool(differing), keys=len(differing))

    print(f"{number} pages, {ends.total()} damages: {dict(ends)}; lost: {dict(lost)}")
    assert ends.keys() >= {ALONE, BY_COMMAND, IMPOSSIBLE}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    "cases", [pytest.param(30, marks=pytest.mark.long), pytest.param(600, marks=NIGHTLY)]
)
def test_several_damaged_pages_change_no_key_unnamed(tmp_path, seed, cases):
    """Any number of dead pages, or a dead one and an outdated one."""
    rng, size = random.Random(seed), 1024
    original = busy_store(Original(tmp_path, size), rng, keys=70, tail=10)
    trees = dict(original.query("SELECT pgoffset, name FROM dbstat"))
    by_tree = {tree: [at for at in trees if trees[at] == tree] for tree in trees.values()}
    witnesses = ["kv", "kv", "history", "history", "history_life", "ended"]
    for _ in range(cases):
        chosen = rng.choices(witnesses, k=rng.choice((2, 2, 4, 8)))
        offsets = [rng.choice(by_tree[tree]) for tree in chosen]
        pages = dict.fromkeys(offsets, bytes(size))
        if len(offsets) == 2:
            pages[offsets[0]] = rng.choice(original.images[:-1])[offsets[0] :][:size]
        print("pages of", chosen, "at", offsets)
        original.damage(pages)
        assert_nothing_unnamed(original, original.salvaged())


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("leaves_kept", [1, 100])
def test_outdated_root_of_kv_hides_no_key_unnamed(tmp_path, seed, leaves_kept):
    """Its bounds misplace the gap. If its children are gone, no row contradicts those bounds."""
    size = 1024
    original = busy_store(Original(tmp_path, size), random.Random(seed), keys=70, tail=0)
    roots = dict(original.query("SELECT name, pgoffset FROM dbstat WHERE path = '/'"))
    leaves = original.query("SELECT pgoffset FROM dbstat WHERE name = 'kv' AND pagetype = 'leaf'")
    dead = dict.fromkeys((roots["history"], *(at for (at,) in leaves[leaves_kept:])), bytes(size))
    for image in original.images[:-1]:
        original.damage(dead | {roots["kv"]: image[roots["kv"] :][:size]})
        outcome = original.salvaged()
        printed = price_in("\n".join(f"  {loss_line(loss)}" for loss in outcome.report.losses))
        assert all(map(printed.names, outcome.differing))
        if len(outcome.differing) > outcome.report.counts.get(LossKind.KEY, 0):
            assert says(outcome.report.summary(), wording("salvage_price.uncertain"))
