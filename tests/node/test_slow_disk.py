"""A disk that is always slow is reported; one with single slow writes is not."""

from collections.abc import Iterable

from kvshim.node.slow_disk import PAUSE_SECONDS, WRITES, SlowDisk


def told(pace: SlowDisk, writes: Iterable[float]) -> list[float]:
    return [median for seconds in writes if (median := pace.slow_median(seconds)) is not None]


def test_slow_disk_is_reported_once_in_a_while() -> None:
    now = [0.0]
    pace = SlowDisk(lambda: now[0])
    assert told(pace, [0.030] * (WRITES - 1)) == []
    assert told(pace, [0.030]) == [0.030]
    assert told(pace, [0.030] * 10 * WRITES) == []
    now[0] += PAUSE_SECONDS
    assert told(pace, [0.030] * WRITES) == [0.030]


def test_slow_disk_ignores_single_spikes() -> None:
    assert told(SlowDisk(), [0.001, 0.001, 0.300] * 10 * WRITES) == []


def test_very_slow_disk_is_reported_after_three_writes() -> None:
    pace = SlowDisk()
    assert told(pace, [0.7, 0.7]) == []
    assert told(pace, [0.7] * 10) == [0.7]
    assert pace.recent_seconds == 0.7
    told(pace, [0.001] * 3)
    assert pace.recent_seconds == 0.001


def test_slow_disk_knows_the_last_write():
    pace = SlowDisk()
    told(pace, [0.001, 0.300])
    assert pace.newest_seconds == 0.300
