"""A version's position, (main revision, sub-revision), as one integer in the database.

`id = revision << 24 | sub`. As the INTEGER PRIMARY KEY of `history` it clusters versions in the
order of their creation, and it makes "the newest up to revision R" one comparison. 24 bits hold
16.7 million changes in one revision; the other 39 hold 549 thousand million revisions.
"""

from typing import Final

from kvshim.base.types import Revision

SUB_BITS: Final = 24
SUB_MAX: Final = (1 << SUB_BITS) - 1

REVISION_MAX: Final = (1 << 63 - SUB_BITS) - 1
"""The highest main revision that an id can hold."""


def first_id(revision: int) -> int:
    """The id of the first change of a revision."""
    return revision << SUB_BITS


def last_id(revision: int) -> int:
    """The highest id that a change of a revision can have."""
    return (revision << SUB_BITS) | SUB_MAX


def revision_of(version_id: int) -> Revision:
    """The main revision of an id."""
    return Revision(version_id >> SUB_BITS)


def sub_of(version_id: int) -> int:
    """The sub-revision of an id."""
    return version_id & SUB_MAX
