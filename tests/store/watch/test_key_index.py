"""The key index agrees with a scan over all ranges."""

import random
from collections.abc import Callable

import pytest

from kvshim.base.types import KeyRange
from kvshim.store.watch import key_index
from kvshim.store.watch.key_index import KeyIndex
from tests.support.seeds import seeds

pytestmark = pytest.mark.ci


def some_key(rng: random.Random) -> bytes:
    return bytes(rng.choice(b"\x00ab\xff") for _ in range(rng.randrange(4)))


def matching(index: KeyIndex[int], key: bytes) -> list[int]:
    return [member for group in index.groups(key) for member in group]


def some_range(rng: random.Random) -> KeyRange:
    start = some_key(rng)
    match rng.randrange(4):
        case 0:
            return KeyRange(start, None)
        case 1:
            return KeyRange.of(start or b"a", b"")
        case _:
            return KeyRange(start, start + some_key(rng) + b"\x00")


@pytest.mark.parametrize("seed", seeds(20))
def test_key_index_agrees_with_a_scan(seed: int) -> None:
    rng = random.Random(seed)
    index: KeyIndex[int] = KeyIndex()
    members: dict[int, KeyRange] = {}
    for step in range(1500):
        growing = step % 1000 < 700
        if members and rng.random() < (0.2 if growing else 0.9):
            member = rng.choice(list(members))
            index.remove(members.pop(member), member)
        else:
            members[step] = some_range(rng)
            index.add(members[step], step)
        assert len(index) == len(members)
        if step % 10 == 0:
            key = some_key(rng)
            expected = sorted(m for m, keys in members.items() if keys.contains(key))
            assert sorted(matching(index, key)) == expected, f"seed {seed}, step {step}"
    assert sorted(index) == sorted(members)
    for member, keys in members.items():
        index.remove(keys, member)
    assert index._root is None
    assert not index._ranges
    assert not index._singles


class CountingKey(bytes):
    """A key that counts how often it is compared."""

    comparisons = 0

    def __lt__(self, other: bytes) -> bool:
        CountingKey.comparisons += 1
        return bytes.__lt__(self, other)

    def __ge__(self, other: bytes) -> bool:
        return not self < other

    def __le__(self, other: bytes) -> bool:
        CountingKey.comparisons += 1
        return bytes.__le__(self, other)

    def __gt__(self, other: bytes) -> bool:
        return not self <= other

    __hash__ = bytes.__hash__


def at(number: int) -> bytes:
    return CountingKey(b"/%07d" % number)


SHAPES: dict[str, Callable[[int], KeyRange]] = {
    "disjoint": lambda n: KeyRange(at(n), at(n + 1)),
    "overlapping": lambda n: KeyRange(at(n), at(n + 4)),
    "nested": lambda n: KeyRange(at(n - n % 4), at(n + 1)),
    "few wide": lambda n: KeyRange(at(n), None if n % 5000 == 0 else at(n + 1)),
}


@pytest.mark.long
@pytest.mark.parametrize("shape", SHAPES)
def test_work_per_key_does_not_grow_with_other_watchers(shape: str) -> None:
    """A lookup, while one watcher goes and comes again, among 200 ranges and among 20,000."""

    def comparisons(count: int) -> int:
        key_index._PRIORITIES.seed(count)
        index: KeyIndex[int] = KeyIndex()
        for number in range(count):
            index.add(SHAPES[shape](number), number)
        CountingKey.comparisons = 0
        for number in range(0, count, count // 200):
            keys = SHAPES[shape](number)
            index.remove(keys, number)
            index.add(keys, number)
            assert number in matching(index, at(number))
        return CountingKey.comparisons

    assert comparisons(20_000) < 3.5 * comparisons(200)
