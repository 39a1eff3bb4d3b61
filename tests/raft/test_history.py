"""The one comparison of histories: it never proves what is false, and proves what it can."""

from random import Random

import pytest

from raft.history import EntryMark, Evidence, HistoryVerdict, compare_histories
from raft.types import Entry


def marks(text: str) -> list[EntryMark]:
    """`3/2:a` is entry 3 of term 2 with data, `3/2:` is empty, and `3/2` has no checksum."""
    found = []
    for word in text.split():
        position, is_known, data = word.partition(":")
        index, term = map(int, position.split("/"))
        found.append(
            EntryMark.of(Entry(index, term, data.encode())) if is_known else EntryMark(index, term)
        )
    return found


@pytest.mark.parametrize(
    ("one", "other", "verdict"),
    [
        ("3/2:a", "3/2:a", HistoryVerdict.SAME),
        ("3/2:a 4/3:", "3/2:a 4/3:", HistoryVerdict.SAME),
        ("3/2", "3/2", HistoryVerdict.UNKNOWN),
        ("3/2:a", "3/2", HistoryVerdict.UNKNOWN),
        ("4/3:", "4/3:", HistoryVerdict.UNKNOWN),
        ("2/2:a 4/3:", "2/2:a 4/3:", HistoryVerdict.UNKNOWN),
        ("3/2:a", "9/2:b", HistoryVerdict.UNKNOWN),
        ("3/2:a", "3/2:", HistoryVerdict.FORKED),
        ("3/2:a 4/3:", "3/2:b 4/3:", HistoryVerdict.FORKED),
        ("3/2", "3/3", HistoryVerdict.FORKED),
        ("3/3", "9/2", HistoryVerdict.FORKED),
    ],
)
def test_verdict_on_committed_entries(one: str, other: str, verdict: HistoryVerdict) -> None:
    assert compare_histories(Evidence(marks(one)), Evidence(marks(other))).verdict is verdict


def test_uncommitted_entry_may_differ_in_its_term_but_not_only_in_its_data() -> None:
    own = Evidence(marks("3/2:a"), committed=2)
    assert not compare_histories(own, Evidence(marks("3/3:b"))).is_forked
    assert compare_histories(own, Evidence(marks("3/2:b"))).is_forked


def test_shorter_history_is_a_fork_only_if_it_must_be_complete() -> None:
    own, shorter = Evidence(marks("3/2:a 4/2:b")), marks("3/2:a")
    found = compare_histories(own, Evidence(shorter))
    assert (found.is_same_through(3), found.is_same_through(4)) == (True, False)
    assert compare_histories(own, Evidence(shorter, end=3)).is_forked


def continued(log: list[EntryMark], random: Random) -> list[EntryMark]:
    """After some elections and writes. Two continuations of one log use the same terms."""
    log = list(log)
    for _ in range(random.randrange(5)):
        term = log[-1].term
        term, data = random.choice(((term + 1, b""), (term, random.randbytes(8))))
        log.append(EntryMark.of(Entry(len(log) + 1, term, data)))
    return log


def some_of(log: list[EntryMark], random: Random) -> Evidence:
    known = random.sample(log, random.randint(0, len(log)))
    known = [random.choice((each, each, EntryMark(each.index, each.term))) for each in known]
    return Evidence(known, random.choice((None, random.randint(0, len(log)))))


def test_verdicts_on_random_histories_are_true_symmetric_and_complete(seed: int) -> None:
    random, seen = Random(seed), set()
    for _ in range(3_000):
        image = continued(marks("1/1:a"), random)
        one, other = continued(image, random), continued(image, random)
        shared = min(len(one), len(other))
        truth = HistoryVerdict.SAME if one[:shared] == other[:shared] else HistoryVerdict.FORKED
        assert compare_histories(Evidence(one), Evidence(other)).verdict is truth

        ours, theirs = some_of(one, random), some_of(other, random)
        found = compare_histories(ours, theirs)
        assert found == compare_histories(theirs, ours)
        assert found.is_forked == (one[: found.index] != other[: found.index])
        seen.add(found.verdict)
    assert seen == set(HistoryVerdict)
