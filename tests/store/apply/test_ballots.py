"""Which entry last changed the ballots."""

from kvshim.pb.kvshim.member_pb2 import Member, TieBreakerRequest
from kvshim.store.apply import members
from raft.types import ChangeKind, ConfChange


class Meta(dict):
    format_version = 10
    meta, meta_put = dict.get, dict.__setitem__


def test_only_changes_of_ballots_and_a_new_cluster_move_the_index() -> None:
    members.store_members(batch := Meta(), [Member(id=1), Member(id=2)])
    assert members.ballots_changed_at(batch) == 0
    members.apply_tie_breaker(batch, TieBreakerRequest(enabled=True))
    assert members.ballots_changed_at(batch) == 0
    for index, change, expected in (
        (5, ConfChange(ChangeKind.OPEN_BALLOT, 77), 5),
        (6, ConfChange(ChangeKind.ADD_LEARNER, 3), 5),
        (7, ConfChange(ChangeKind.DEMOTE, 2), 7),
    ):
        members.apply_change(batch, change, index)
        assert members.ballots_changed_at(batch) == expected
    members.apply_tie_breaker(batch, TieBreakerRequest(enabled=False))
    assert members.ballots_changed_at(batch) == 7
    members.keep_only(batch, 1)
    assert members.ballots_changed_at(batch) == 0


def test_index_is_unknown_after_0_4_0_has_turned_the_tie_breaker_off() -> None:
    batch = Meta({members.TIE_BREAKER_NAME: b""})
    assert members.ballots_changed_at(batch) is None
    members.apply_tie_breaker(batch, TieBreakerRequest(enabled=True))
    assert members.ballots_changed_at(batch) is None
