"""Merged ranges agree with a check of every single key."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvshim.auth.permission_ranges import MergedRanges
from kvshim.base.types import KeyRange

pytestmark = [pytest.mark.long, pytest.mark.ci]

BORDERS = [b"", b"\x00", b"a", b"a\x00", b"b", b"b\x00", b"c", b"d", b"\xff", b"\xff\xff"]
KEYS = sorted({border + tail for border in BORDERS for tail in (b"", b"\x00", b"\x00\x00")})

ranges = st.builds(
    KeyRange, st.sampled_from(BORDERS), st.one_of(st.none(), st.sampled_from(BORDERS))
)


def proper(keys: KeyRange) -> bool:
    """Ranges that may be granted: neither empty nor reversed."""
    return not keys.is_empty


@given(st.lists(ranges.filter(proper)), ranges.filter(proper))
def test_merged_ranges_cover_a_range_when_they_cover_each_key(
    granted: list[KeyRange], asked: KeyRange
):
    inside = [key for key in KEYS if asked.contains(key)]
    each = all(any(one.contains(key) for one in granted) for key in inside)
    bounded = asked.end is not None or any(one.end is None for one in granted)
    assert MergedRanges(granted).cover(asked) == (each and bounded)


@given(st.lists(ranges.filter(proper)), ranges.filter(lambda keys: keys.is_empty))
def test_merged_ranges_treat_empty_range_as_its_first_key(granted: list[KeyRange], asked: KeyRange):
    expected = any(one.contains(asked.start) for one in granted)
    assert MergedRanges(granted).cover(asked) == expected


def test_merged_ranges_without_grants_cover_nothing():
    assert not MergedRanges([]).cover(KeyRange.of(b"a", b""))
