"""Refusals show member IDs in hexadecimal, as etcdctl and `kvshim status` do."""

from random import Random

import pytest

from raft.core import (
    ChangeKind,
    ConfChange,
    ConfChangeRefused,
    CoreOptions,
    Membership,
    Node,
    StartState,
)
from tests.raft.core.memory_log import MemoryLog

VOTER, UNKNOWN = 0x8E9E05C52164694D, 0xABC123


@pytest.mark.parametrize(
    ("kind", "member"),
    [
        (ChangeKind.ADD_VOTER, VOTER),
        (ChangeKind.PROMOTE, VOTER),
        (ChangeKind.DEMOTE, UNKNOWN),
        (ChangeKind.REMOVE, UNKNOWN),
        (ChangeKind.REMOVE, VOTER),
    ],
)
def test_refused_membership_change_shows_the_id_in_hex(kind, member):
    with pytest.raises(ConfChangeRefused, match=rf"\b{member:x}\b"):
        Membership.of([VOTER]).after(ConfChange(kind, member))


def test_refused_leadership_transfer_shows_the_id_in_hex():
    start = StartState(membership=Membership.of([VOTER]))
    node = Node(CoreOptions(VOTER), MemoryLog(), start, Random(0))
    node.campaign()
    node.persisted(node.ready().number)
    with pytest.raises(ConfChangeRefused, match=rf"\b{UNKNOWN:x}\b"):
        node.transfer_leadership(UNKNOWN)
