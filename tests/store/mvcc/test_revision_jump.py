"""The first revision after going back, over long sequences: docs/restoring.md's guarantees."""

import random
from datetime import UTC, datetime

import pytest

from kvshim.base.errors import StorageError
from kvshim.store.backend.version_ids import REVISION_MAX
from kvshim.store.mvcc.revision_jump import first_revision
from tests.support.messages import pattern, wording

BILLION = 1_000_000_000
DAY_MS = 86_400_000


def year_ms(year):
    return int(datetime(year, 1, 1, tzinfo=UTC).timestamp() * 1000)


NOW = year_ms(2027)


@pytest.fixture
def rng(seed: int):
    return random.Random(seed)


def test_revision_of_a_date_never_changes():
    assert first_revision(1, year_ms(2026)) == 20 * BILLION
    assert first_revision(19 * BILLION, year_ms(2026) + DAY_MS) == 20 * BILLION + 500 * 86_400
    assert first_revision(1, year_ms(2050) - 1) < 399 * BILLION


def test_no_revision_repeats_whichever_earlier_state_is_restored(rng):
    now, highest = NOW, 3 * BILLION
    sources = [1, highest]
    for _ in range(20_000):
        first = first_revision(rng.choice(rng.choice([sources, sources[-2:]])), now)
        assert first > highest
        lived_ms = rng.choice([2, rng.randrange(2, 1000), rng.randrange(2, DAY_MS)])
        most = lived_ms // 2 - 1
        highest = first + rng.choice([0, most, rng.randint(0, most)])
        sources += [rng.randint(first, highest), highest]
        now += lived_ms
    assert highest <= first_revision(1, now), "the restores themselves use up nothing"


def test_wrong_clocks_leave_room_for_75_restores(rng):
    clocks = [-DAY_MS, 0, year_ms(2025), NOW, year_ms(2049), year_ms(2100), year_ms(9999)]
    for _ in range(100):
        known = first_revision(1, year_ms(2050) - 1)
        for _ in range(75):
            first = first_revision(known, rng.choice(clocks) + rng.randrange(300 * DAY_MS))
            assert known + BILLION <= first < known + 2 * BILLION
            known = first


@pytest.mark.parametrize("year", [1970, 2025, 2050, 2100])
def test_implausible_clock_costs_at_most_two_billion(year):
    assert BILLION <= first_revision(5, year_ms(year)) - 5 < 2 * BILLION


@pytest.mark.parametrize(("known", "year"), [(5, 1970), (5, 2100), (300 * BILLION, 2027)])
def test_second_restore_starts_higher_without_a_usable_date(known, year):
    now = year_ms(year)
    assert first_revision(known, now + 1000) == first_revision(known, now) + 500


def test_store_that_has_reached_the_date_gets_the_fixed_margin():
    known = first_revision(1, NOW)
    assert first_revision(known, NOW) >= known + BILLION


def test_store_without_revisions_left_is_refused():
    with pytest.raises(StorageError, match=pattern(wording("restore.revisions_exhausted"))):
        first_revision(REVISION_MAX - 1000, NOW)
