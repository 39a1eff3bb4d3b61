"""Members in the replicated state: changes, refusals, and removed members that never return."""

import pytest

from kvshim.base.errors import (
    MemberExists,
    MemberNotFound,
    MemberNotLearner,
    MemberRefused,
    PeerURLExists,
)
from kvshim.pb.kvshim.member_pb2 import (
    Member,
    MemberAttributesRequest,
    MemberUpdateRequest,
    SpareRequest,
)
from kvshim.store.apply.members import (
    apply_attributes,
    apply_spare,
    apply_update,
    members_of,
    membership_of,
    removed_of,
    store_members,
)
from kvshim.store.apply.outcome import MembersChanged
from raft.types import ChangeKind, Membership
from tests.store.apply.member_changes import Meta, change, url


@pytest.fixture
def batch():
    meta = Meta()
    store_members(meta, [Member(id=1, name="a", peer_urls=[url(1)])])
    return meta


def test_learner_is_added_promoted_and_removed(batch):
    change(batch, ChangeKind.ADD_LEARNER, 2, peer_urls=[url(2)])
    assert membership_of(batch) == Membership.of([1], [2])
    change(batch, ChangeKind.PROMOTE, 2)
    assert membership_of(batch) == Membership.of([1, 2])
    assert list(members_of(batch)[1].peer_urls) == [url(2)]
    change(batch, ChangeKind.DEMOTE, 2)
    assert membership_of(batch) == Membership.of([1], [2])
    change(batch, ChangeKind.REMOVE, 2)
    assert membership_of(batch) == Membership.of([1])
    assert removed_of(batch) == {2}


def test_member_change_returns_all_members(batch):
    applied = change(batch, ChangeKind.ADD_VOTER, 2, peer_urls=[url(2)])
    assert [member.id for member in applied.response.members] == [1, 2]
    (effect,) = applied.effects
    assert effect == MembersChanged(tuple(members_of(batch)))


@pytest.mark.parametrize(
    ("kind", "member_id", "error"),
    [
        (ChangeKind.ADD_LEARNER, 1, MemberExists),
        (ChangeKind.ADD_VOTER, 1, MemberExists),
        (ChangeKind.PROMOTE, 1, MemberNotLearner),
        (ChangeKind.PROMOTE, 9, MemberNotFound),
        (ChangeKind.REMOVE, 9, MemberNotFound),
        (ChangeKind.REMOVE, 1, MemberRefused),
        (ChangeKind.DEMOTE, 1, MemberRefused),
    ],
)
def test_outdated_member_change_is_refused(batch, kind, member_id, error):
    change(batch, ChangeKind.ADD_LEARNER, 2, peer_urls=[url(2)])
    before = dict(batch.values)
    applied = change(batch, kind, member_id)
    assert type(applied.response) is error
    assert applied.effects == ()
    assert batch.values == before


def test_removed_member_id_is_never_reused(batch):
    change(batch, ChangeKind.ADD_VOTER, 2, peer_urls=[url(2)])
    change(batch, ChangeKind.REMOVE, 2)
    applied = change(batch, ChangeKind.ADD_LEARNER, 2, peer_urls=[url(2)])
    assert isinstance(applied.response, MemberNotFound)
    assert membership_of(batch) == Membership.of([1])


def test_member_attributes_and_addresses_are_updated(batch):
    change(batch, ChangeKind.ADD_VOTER, 2, peer_urls=[url(2)])
    change(batch, ChangeKind.REMOVE, 1)
    apply_attributes(batch, MemberAttributesRequest(id=2, name="b", client_urls=["http://b:2379"]))
    apply_update(batch, MemberUpdateRequest(id=2, peer_urls=[url(3)]))
    expected = Member(id=2, name="b", client_urls=["http://b:2379"], peer_urls=[url(3)])
    assert members_of(batch) == [expected]
    assert removed_of(batch) == {1}


def test_member_update_refuses_address_of_another_member(batch):
    change(batch, ChangeKind.ADD_VOTER, 2, peer_urls=[url(2)])
    with pytest.raises(MemberNotFound):
        apply_update(batch, MemberUpdateRequest(id=9, peer_urls=[url(9)]))
    with pytest.raises(PeerURLExists):
        apply_update(batch, MemberUpdateRequest(id=2, peer_urls=[url(1)]))
    apply_update(batch, MemberUpdateRequest(id=2, peer_urls=[url(2)]))


def spare(batch, number, **fields):
    member = Member(id=number, peer_urls=[url(number)], managed=True, **fields)
    return apply_spare(batch, SpareRequest(add=member))


def test_spare_is_listed_and_not_in_raft_membership(batch):
    applied = spare(batch, 2, name="b")
    assert [member.id for member in applied.response.members] == [1, 2]
    assert members_of(batch)[1].spare
    assert members_of(batch)[1].learner, "it has no vote, as clients see it"
    assert membership_of(batch) == Membership.of([1])


def test_spare_keeps_attributes_when_its_role_changes(batch):
    spare(batch, 2, name="b", failure_domain="rack")
    change(batch, ChangeKind.ADD_LEARNER, 2, name="of the past", peer_urls=[url(9)])
    assert membership_of(batch) == Membership.of([1], [2])
    standby = members_of(batch)[1]
    assert (standby.name, standby.spare, standby.managed) == ("b", False, True)
    assert list(standby.peer_urls) == [url(2)]
    change(batch, ChangeKind.REMOVE, 2, spare=True)
    assert membership_of(batch) == Membership.of([1])
    assert members_of(batch)[1].failure_domain == "rack"
    assert members_of(batch)[1].spare
    assert removed_of(batch) == set(), "its id is still its own"


def test_removed_spare_never_returns(batch):
    spare(batch, 2)
    apply_spare(batch, SpareRequest(remove=2))
    assert [member.id for member in members_of(batch)] == [1]
    with pytest.raises(MemberExists):
        spare(batch, 2)
    change(batch, ChangeKind.ADD_LEARNER, 2)
    assert membership_of(batch) == Membership.of([1])


def test_spare_change_is_refused(batch):
    with pytest.raises(MemberExists):
        spare(batch, 1)
    with pytest.raises(PeerURLExists):
        apply_spare(batch, SpareRequest(add=Member(id=2, peer_urls=[url(1)])))
    with pytest.raises(MemberNotFound):
        apply_spare(batch, SpareRequest(remove=9))
    with pytest.raises(MemberRefused):
        apply_spare(batch, SpareRequest(remove=1))


def test_failure_domain_is_kept_when_attributes_name_none(batch):
    request = MemberAttributesRequest(id=1, name="a", failure_domain="rack")
    apply_attributes(batch, request)
    apply_attributes(batch, MemberAttributesRequest(id=1, name="new"))
    assert (members_of(batch)[0].name, members_of(batch)[0].failure_domain) == ("new", "rack")
