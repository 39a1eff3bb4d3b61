"""A damaged `state.db` is imported with the right keys, or refused with a way on."""

import random
from pathlib import Path

import pytest

from kvshim.store.backend.kine import KineDatabase
from tests.support.importing import ACCEPT, ImportOutcome, try_import
from tests.support.kine_file import NAME_INDEXES, PAGE_BYTES, KineFile, bytes_read
from tests.support.messages import says, wording

pytestmark = [pytest.mark.long, pytest.mark.ci]

SKIP = "--skip-hash-check"
CHANGED, DELETED = "/a/changed", "/a/deleted"
both_checks = pytest.mark.parametrize("flags", [[], [SKIP]], ids=["full check", "checked earlier"])


@pytest.fixture
def kine(tmp_path: Path) -> KineFile:
    file = KineFile(tmp_path / "k3s/state.db")
    file.write((CHANGED, b"old"), (DELETED, b"old"))
    file.churn(random.Random(1), 300, names=100, sizes=(300,))
    return file


def write_and_move_on(kine: KineFile) -> tuple[bytes, int]:
    """Returns the file before a change and a deletion, and the table's page that has both."""
    full = kine.pages("kine")
    while kine.pages("kine") == full:
        kine.write(("/z", bytes(300)))
    before, page = kine.path.read_bytes(), kine.pages("kine")[-1]
    kine.write((CHANGED, b"new"), (DELETED, None))
    assert kine.pages("kine")[-1] == page
    kine.write(*[("/z", bytes(300))] * 20)
    return before, page


def assert_passes(done: ImportOutcome, kine: KineFile) -> None:
    assert (done.keys, done.stderr) == (kine.keys, "")
    assert says(done.stdout, wording("import.kine_harmless_damage"))


def assert_refused(done: ImportOutcome) -> None:
    assert done.keys is None
    assert says(done.stderr, wording("import.kine_damaged"))
    assert says(done.stderr, wording("import.accept_loss", option=ACCEPT))


def test_leaked_pages_do_not_stop_the_import(kine, tmp_path):
    kine.leak(2)
    assert_passes(try_import(tmp_path / "new", kine.path), kine)


@both_checks
@pytest.mark.parametrize("index", NAME_INDEXES)
def test_stale_index_page_gives_no_old_value_and_no_deleted_key(kine, tmp_path, index, flags):
    before, _ = write_and_move_on(kine)
    kine.put_page(kine.pages(index)[0], before)
    kine.leak(200)  # more findings than SQLite reports by default
    assert_passes(try_import(tmp_path / "new", kine.path, *flags), kine)


@both_checks
def test_unreadable_index_does_not_stop_the_import(kine, tmp_path, flags):
    kine.put_page(kine.pages(NAME_INDEXES[0])[1])
    assert_passes(try_import(tmp_path / "new", kine.path, *flags), kine)


def test_table_that_no_index_confirms_is_refused(kine, tmp_path):
    before, _ = write_and_move_on(kine)
    for page in [kine.pages(index)[0] for index in NAME_INDEXES]:
        kine.put_page(page, before)
    assert_refused(try_import(tmp_path / "refused", kine.path))
    assert try_import(tmp_path / "accepted", kine.path, ACCEPT).keys == kine.keys


@both_checks
@pytest.mark.parametrize("stale_indexes", [0, 1, 2])
def test_stale_table_page_is_refused_even_if_an_index_agrees(kine, tmp_path, stale_indexes, flags):
    before, table_page = write_and_move_on(kine)
    for page in [table_page, *(kine.pages(each)[0] for each in NAME_INDEXES[:stale_indexes])]:
        kine.put_page(page, before)
    assert_refused(try_import(tmp_path / "refused", kine.path, *flags))

    accepted = try_import(tmp_path / "accepted", kine.path, ACCEPT, *flags)
    assert accepted.keys == kine.keys | {CHANGED.encode(): b"old", DELETED.encode(): b"old"}
    assert f"{CHANGED}, {DELETED}" in accepted.stderr


def test_lost_page_of_history_is_refused_and_costs_no_key_if_accepted(kine, tmp_path):
    kine.write(*[("/busy", bytes(1000))] * 40)
    kine.put_page(kine.pages("kine")[-5])
    assert_refused(try_import(tmp_path / "refused", kine.path))
    assert try_import(tmp_path / "accepted", kine.path, ACCEPT).keys == kine.keys


def test_lost_last_page_does_not_lower_the_revision(kine, tmp_path):
    with KineDatabase.open(kine.path) as database:
        revision = database.revision()
    kine.put_page(kine.pages("kine")[-1])
    assert_refused(try_import(tmp_path / "refused", kine.path))
    assert try_import(tmp_path / "accepted", kine.path, ACCEPT).keys
    with KineDatabase.open(kine.path) as database:
        assert database.checked_keys().revision == revision


def test_value_that_leads_into_another_is_refused_although_all_indexes_agree(kine, tmp_path):
    kine.write(("/first", b"1" * 10_000), ("/second", b"2" * 10_000))
    first, _, _, last_of_second = kine.pages("kine", "overflow")
    with kine.path.open("r+b") as file:
        file.seek((first - 1) * PAGE_BYTES)
        file.write(last_of_second.to_bytes(4))
    assert_refused(try_import(tmp_path / "new", kine.path))


@pytest.mark.parametrize("seed", range(4))
def test_stale_pages_of_a_compacted_file_never_give_wrong_keys_in_silence(tmp_path, seed):
    """Values fit into their rows here: nothing can reveal a stale last page of a longer one."""
    chance, kine = random.Random(seed), KineFile(tmp_path / "state.db")
    states = []
    for count in (400, 100, 10):
        states.append(kine.path.read_bytes())
        kine.compact()
        kine.churn(chance, count, names=150, sizes=(100, 900))
    intact, pages = kine.path.read_bytes(), [*kine.pages("kine")]
    pages += [page for index in NAME_INDEXES for page in kine.pages(index)] * 5
    verdicts = set()
    for _ in range(40):
        kine.path.write_bytes(intact)
        for page in (stale := chance.sample(pages, chance.choice((1, 2, 3)))):
            kine.put_page(page, chance.choice(states))
        with KineDatabase.open(kine.path) as database:
            for keys in (database.checked_keys(), database.indexed_keys()):
                found = {row.key: row.value for row in database.rows(keys)}
                assert found == kine.keys or not keys.is_certain, stale
                verdicts.add(keys.is_certain)
    assert verdicts == {False, True}


def test_history_is_read_by_one_check_and_not_at_all_without_it(kine, tmp_path):
    kine.churn(random.Random(2), 8000, names=40, sizes=(2000,))
    read = []
    for flags in ([], [SKIP]):
        before = bytes_read()
        assert try_import(tmp_path / str(len(flags)), kine.path, *flags).keys == kine.keys
        read.append((bytes_read() - before) / kine.path.stat().st_size)
    assert read[0] < 3
    assert read[1] < 0.2
