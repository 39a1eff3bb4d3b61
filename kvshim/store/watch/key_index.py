"""Finds the watchers of a key: single keys in a dict, ranges in an interval tree.

Watchers of the same range form a group and share one node. The tree is a treap ordered by range, in
which each node knows the highest end below it (Cormen et al., "Interval trees"). Adding or removing
a range takes O(log n), and a lookup O(log n) for each group that it finds.
There are no locks: an index belongs to its creator (the hub's to the event loop).
"""

import random
from collections.abc import Iterator
from typing import Final

from kvshim.base.types import KeyRange

type Group[T] = dict[T, None]
"""The members of one range, in the order in which they were added."""

_PRIORITIES: Final = random.Random()
"""They decide the shape of a tree, and never the order of results."""


class _Node[T]:
    """A range and its members. An end of None is above all keys."""

    __slots__ = ("end", "highest_end", "left", "members", "priority", "right", "start")

    def __init__(self, keys: KeyRange) -> None:
        self.start = keys.start
        self.end = keys.end
        self.members: Group[T] = {}
        self.priority = _PRIORITIES.random()
        self.left: _Node[T] | None = None
        self.right: _Node[T] | None = None
        self.highest_end = keys.end

    def precedes(self, other: _Node[T]) -> bool:
        if self.start != other.start:
            return self.start < other.start
        return _is_lower(self.end, other.end)

    def measure(self) -> None:
        """Set `highest_end` after a change of the children."""
        highest = self.end
        if self.left is not None and _is_lower(highest, self.left.highest_end):
            highest = self.left.highest_end
        if self.right is not None and _is_lower(highest, self.right.highest_end):
            highest = self.right.highest_end
        self.highest_end = highest


class KeyIndex[T]:
    """A set of (range, member) pairs. Finds the groups whose ranges contain a key."""

    __slots__ = ("_ranges", "_root", "_singles", "_size")

    def __init__(self) -> None:
        self._singles: dict[bytes, Group[T]] = {}
        self._ranges: dict[KeyRange, _Node[T]] = {}
        self._root: _Node[T] | None = None
        self._size = 0

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[T]:
        groups = [*self._singles.values(), *[node.members for node in self._ranges.values()]]
        for group in groups:
            yield from group

    def add(self, keys: KeyRange, member: T) -> None:
        """Add a new member under its range."""
        if keys.is_single:
            self._singles.setdefault(keys.start, {})[member] = None
        else:
            node = self._ranges.get(keys)
            if node is None:
                node = _Node(keys)
                self._ranges[keys] = node
                self._root = _with(self._root, node)
            node.members[member] = None
        self._size += 1

    def remove(self, keys: KeyRange, member: T) -> None:
        """Remove a member that was added under the same range."""
        if keys.is_single:
            members = self._singles[keys.start]
            del members[member]
            if not members:
                del self._singles[keys.start]
        else:
            node = self._ranges[keys]
            del node.members[member]
            if not node.members:
                del self._ranges[keys]
                self._root = _without(self._root, node)
        self._size -= 1

    def groups(self, key: bytes) -> list[Group[T]]:
        """The groups whose range contains the key.

        A group is the index's own object: it changes with the index, and is the same for every key.
        """
        found: list[Group[T]] = []
        if (members := self._singles.get(key)) is not None:
            found.append(members)
        _collect(self._root, key, found)
        return found


def _is_lower(end: bytes | None, other: bytes | None) -> bool:
    return end is not None and (other is None or end < other)


def _collect[T](tree: _Node[T] | None, key: bytes, found: list[Group[T]]) -> None:
    """Append the groups of the tree whose range contains the key, in order."""
    while tree is not None and (tree.highest_end is None or key < tree.highest_end):
        if key < tree.start:
            tree = tree.left
            continue
        _collect(tree.left, key, found)
        if tree.end is None or key < tree.end:
            found.append(tree.members)
        tree = tree.right


def _with[T](tree: _Node[T] | None, node: _Node[T]) -> _Node[T]:
    """Insert a node, rotate it up to its priority, and return the root."""
    if tree is None:
        return node
    if node.precedes(tree):
        child = _with(tree.left, node)
        if child.priority > tree.priority:
            tree.left = child.right
            child.right = tree
        else:
            tree.left = child
    else:
        child = _with(tree.right, node)
        if child.priority > tree.priority:
            tree.right = child.left
            child.left = tree
        else:
            tree.right = child
    if child.priority > tree.priority:
        tree.measure()
        child.measure()
        return child
    if _is_lower(tree.highest_end, node.end):
        tree.highest_end = node.end
    return tree


def _without[T](tree: _Node[T] | None, node: _Node[T]) -> _Node[T] | None:
    """Remove a node of the tree, and return the root."""
    assert tree is not None
    if tree is node:
        return _joined(tree.left, tree.right)
    if node.precedes(tree):
        tree.left = _without(tree.left, node)
    else:
        tree.right = _without(tree.right, node)
    if tree.highest_end == node.end:
        tree.measure()
    return tree


def _joined[T](left: _Node[T] | None, right: _Node[T] | None) -> _Node[T] | None:
    """One tree of two. All ranges of `left` precede those of `right`."""
    if left is None:
        return right
    if right is None:
        return left
    if left.priority > right.priority:
        left.right = _joined(left.right, right)
        left.measure()
        return left
    right.left = _joined(left, right.left)
    right.measure()
    return right
