"""Moments: which entry was committed when."""

from itertools import pairwise

from kvshim.backup.layout.changes import TimeMark
from kvshim.backup.layout.markers import Gap
from kvshim.backup.sending.moments import GAPS_MAX, MOMENTS_MAX, Moments


def test_moments_without_new_entries_are_dropped():
    moments = Moments()
    for second, index in enumerate([5, 5, 5, 8, 8, 9]):
        moments.note(1000 * second, index)
    assert moments.between(0, 9) == [TimeMark(0, 5), TimeMark(3000, 8), TimeMark(5000, 9)]
    assert moments.between(5, 8) == [TimeMark(3000, 8)]


def test_moments_that_were_sent_are_forgotten_and_leave_a_gap_if_sent_again():
    moments = Moments()
    for index in range(20):
        moments.note(index * 1000, index)
    moments.forget(16, 16_000)
    assert [moment.index for moment in moments.between(0, 99)] == [17, 18, 19]
    assert moments.gaps(16_000, 19_000) == []
    assert moments.gaps(3_000, 19_000) == [Gap(16, 3_000, 16_000)]


def test_entries_that_are_sent_again_have_a_moment_by_the_end_of_their_gap():
    moments = Moments()
    for second, index in enumerate([5, 6, 7, 7, 7, 7, 7, 7, 7, 8]):
        moments.note(1000 * second, index)
    moments.forget(7, 8000)
    assert moments.gaps(0, 9000) == [Gap(7, 0, 8000)]
    assert moments.to_upload(5, 8) == [TimeMark(2000, 7), TimeMark(9000, 8)]
    assert moments.to_upload(7, 8) == [TimeMark(9000, 8)]
    assert moments.first_after(0) == TimeMark(9000, 8)


def test_forgotten_moment_is_not_later_than_the_end_of_its_gap():
    moments = Moments()
    moments.note(30_000, 7)
    moments.note(10_000, 7)  # the clock went back a little
    moments.forget(7, 10_000)
    assert moments.to_upload(5, 7) == [TimeMark(10_000, 7)]


def test_time_before_the_first_moment_and_long_pauses_are_gaps():
    moments = Moments()
    for second, index in {100: 1, 101: 1, 105: 2, 120: 2, 121: 3}.items():
        moments.note(second * 1000, index)
    assert moments.gaps(50_000, 121_000) == [Gap(1, 50_000, 100_000), Gap(2, 105_000, 120_000)]
    assert moments.gaps(97_000, 105_000) == []


def test_moments_and_gaps_of_a_long_outage_are_bounded():
    moments = Moments()
    for index in range(MOMENTS_MAX + 10):
        moments.note(index * 6000, index)
    kept = moments.between(-1, 1 << 40)
    assert len(kept) <= MOMENTS_MAX
    gaps = moments.gaps(0, kept[-1].time_ms)
    assert len(gaps) <= GAPS_MAX + 1
    assert (gaps[0].from_ms, gaps[-1].to_ms) == (0, kept[-1].time_ms)
    assert all(before.to_ms >= after.from_ms for before, after in pairwise(gaps))


def test_moments_before_a_clock_went_back_are_dropped():
    moments = Moments()
    moments.note(899_000, 4)
    moments.forget(4, 899_000)
    moments.note(900_000, 5)
    moments.note(100_000, 6)
    assert moments.between(0, 99) == moments.to_upload(0, 99) == [TimeMark(100_000, 6)]
