"""The hunks of a unified diff, which mark only the lines that changed.

difflib's own search takes quadratic time, and ignores frequent lines. This is Myers' search for the
fewest edits ("An O(ND) Difference Algorithm"), whose time depends on their number. Where there are
too many, lines that each side has only once divide the texts, as in a patience diff.
"""

from bisect import bisect
from collections import Counter
from collections.abc import Iterator, Sequence
from difflib import Match, SequenceMatcher
from typing import Final, override

_EDITS_MAX: Final = 500
"""Of one search. Lines that the other side lacks do not count."""

_Pair = tuple[int, int]
"""The positions of one line in the old and the new text."""
type _Runs = tuple[range, int, _Runs] | None
"""A path's last run of equal lines in `old`, its diagonal, and the runs before it."""


def hunks(old: list[str], new: list[str]) -> Iterator[str]:
    """With three lines of context. Nothing for equal texts."""
    for group in _Matcher(old, new).get_grouped_opcodes() if old != new else ():
        (_, old_start, _, new_start, _), (_, _, old_end, _, new_end) = group[0], group[-1]
        yield f"@@ -{_range(old_start, old_end)} +{_range(new_start, new_end)} @@"
        for tag, old_start, old_end, new_start, new_end in group:
            mark = " " if tag == "equal" else "-"
            yield from (mark + line for line in old[old_start:old_end])
            if tag != "equal":
                yield from ("+" + line for line in new[new_start:new_end])


def _range(start: int, end: int) -> str:
    return f"{start + (end > start)},{end - start}"


class _Matcher(SequenceMatcher[str]):
    """difflib only groups the matches into hunks."""

    def __init__(self, old: list[str], new: list[str]) -> None:
        super().__init__()
        self._old, self._new = old, new

    @override
    def get_matching_blocks(self) -> list[Match]:
        blocks: list[list[int]] = []
        following = None
        for i, j in _kept(self._old, self._new):
            if (i, j) != following:
                blocks.append([i, j, 0])
            blocks[-1][2] += 1
            following = i + 1, j + 1
        return [*map(Match._make, blocks), Match(len(self._old), len(self._new), 0)]


def _kept(old: Sequence[str], new: Sequence[str]) -> list[_Pair]:
    """The unchanged lines, in order."""
    shared = set(old) & set(new)
    left, right = ([i for i, line in enumerate(each) if line in shared] for each in (old, new))
    old, new = [old[i] for i in left], [new[j] for j in right]
    pairs = _with_fewest_edits(old, new)
    return [(left[i], right[j]) for i, j in (_around_anchors(old, new) if pairs is None else pairs)]


def _with_fewest_edits(old: Sequence[str], new: Sequence[str]) -> list[_Pair] | None:
    """None if it takes more than `_EDITS_MAX`.

    A diagonal is a position in `old` minus that in `new`. Each has how far its path gets in `old`.
    """
    paths: dict[int, tuple[int, _Runs]] = {1: (0, None)}
    for edits in range(_EDITS_MAX + 1):
        for diagonal in range(-edits, edits + 1, 2):
            start, runs = paths.get(diagonal + 1, (-1, None))
            if diagonal > -edits and paths[diagonal - 1][0] >= start:
                start, runs = paths[diagonal - 1][0] + 1, paths[diagonal - 1][1]
            i, end = start, min(len(old), len(new) + diagonal)
            while i < end and old[i] == new[i - diagonal]:
                i += 1
            if i > start:
                runs = range(start, i), diagonal, runs
            if i >= len(old) and i - diagonal >= len(new):
                pairs: list[_Pair] = []
                while runs:
                    run, offset, runs = runs
                    pairs += ((each, each - offset) for each in reversed(run))
                return pairs[::-1]
            paths[diagonal] = i, runs
    return None


def _around_anchors(old: Sequence[str], new: Sequence[str]) -> Iterator[_Pair]:
    if not (anchors := _anchors(old, new)):
        return
    left = right = 0
    for i, j in (*anchors, (len(old), len(new))):
        yield from ((left + a, right + b) for a, b in _kept(old[left:i], new[right:j]))
        if i < len(old):
            yield i, j
        left, right = i + 1, j + 1


def _anchors(old: Sequence[str], new: Sequence[str]) -> list[_Pair]:
    """The longest series of lines that are unique on both sides, and in the same order."""
    counts, places = Counter([*old, *new]), {line: j for j, line in enumerate(new)}
    unique = {places[line]: i for i, line in enumerate(old) if counts[line] == 2}
    ends: list[int] = []  # for each length of a series, the lowest place at which one ends
    previous: dict[int, int | None] = {}
    for j in unique:
        length = bisect(ends, j)
        previous[j] = ends[length - 1] if length else None
        ends[length : length + 1] = [j]
    series, last = [], ends[-1] if ends else None
    while last is not None:
        series.append((unique[last], last))
        last = previous[last]
    return series[::-1]
