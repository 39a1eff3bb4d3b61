"""The history checker finds each fault that is planted in a right history."""

from collections.abc import Callable

import pytest

from tests.system.cluster.history_checker import Event, Op, Record


def correct_history() -> tuple[Record, list[Event]]:
    """Two puts, a compare, gets between them, and one write that succeeded without an answer."""
    ops = [
        Op(1, "put", b"k", b"1", begin=1, end=2, revision=2),
        Op(2, "get", b"k", b"1", begin=3, end=4, revision=2, mod_revision=2),
        Op(1, "cas", b"c", b"2", begin=3, end=5, revision=3),
        Op(1, "put", b"k", b"3", begin=6, error="DEADLINE_EXCEEDED"),
        Op(2, "get", b"k", b"3", begin=7, end=8, revision=4, mod_revision=4),
        Op(1, "put", b"k", b"5", begin=9, end=10, revision=5),
    ]
    history = [Event(2, b"k", b"1"), Event(3, b"c", b"2"), Event(4, b"k", b"3")]
    return Record(ops), [*history, Event(5, b"k", b"5")]


def test_history_checker_accepts_a_right_history() -> None:
    record, history = correct_history()
    record.check(history)


def lose_a_write(record: Record, history: list[Event]) -> None:
    del history[-1]


def apply_twice(record: Record, history: list[Event]) -> None:
    history.append(Event(6, b"k", b"3"))


def add_unsent_write(record: Record, history: list[Event]) -> None:
    history.append(Event(6, b"k", b"nobody's"))


def read_stale(record: Record, history: list[Event]) -> None:
    record.ops.append(Op(3, "get", b"k", b"1", begin=9, end=11, revision=2, mod_revision=2))


def read_wrong(record: Record, history: list[Event]) -> None:
    record.ops[4].value = b"1"


def break_the_compare(record: Record, history: list[Event]) -> None:
    record.ops[2].expected = 7


def reorder(record: Record, history: list[Event]) -> None:
    record.ops[0].begin, record.ops[0].end = 11, 12


def answer_another_revision(record: Record, history: list[Event]) -> None:
    record.ops[0].revision = 3


@pytest.mark.parametrize(
    ("plant", "violation"),
    [
        (lose_a_write, "acknowledged and lost"),
        (apply_twice, "applied twice"),
        (add_unsent_write, "nobody sent"),
        (read_stale, "stale: "),
        (read_wrong, "should show"),
        (break_the_compare, "the compare did not hold"),
        (reorder, "began after revision"),
        (answer_another_revision, "was applied as"),
    ],
)
def test_history_checker_finds_each_planted_fault(
    plant: Callable[[Record, list[Event]], None], violation: str
) -> None:
    record, history = correct_history()
    plant(record, history)
    with pytest.raises(AssertionError, match=violation):
        record.check(history)
