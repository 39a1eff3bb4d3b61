"""The retention of backups belongs to the cluster: the longest explicit setting counts."""

import pytest

from kvshim.config.settings import Settings
from kvshim.pb.kvshim.member_pb2 import (
    BackupRetention,
    Member,
    MemberAttributesRequest,
    SpareRequest,
)
from kvshim.store.apply.backup_retention import ClusterRetention, retention_of
from kvshim.store.apply.members import apply_attributes, apply_spare, keep_only, store_members
from kvshim.store.apply.versions import RETENTION_VERSION
from raft.types import ChangeKind
from tests.store.apply.member_changes import Meta, change, url

KEEP = Settings().seconds("backup-keep") * 1000
DAILY = Settings().seconds("backup-keep-daily") * 1000


@pytest.fixture
def batch():
    meta = Meta()
    store_members(meta, [Member(id=1, name="n1"), Member(id=2, name="n2"), Member(id=0xAB)])
    meta.format_version = RETENTION_VERSION
    return meta


def publish(batch, *members, **flags):
    for member in members:
        retention = BackupRetention(**flags)
        request = MemberAttributesRequest(id=member, name=f"n{member}", retention=retention)
        apply_attributes(batch, MemberAttributesRequest.FromString(request.SerializeToString()))


def test_members_are_unpublished_until_they_publish(batch):
    assert retention_of(batch) == ClusterRetention(KEEP, DAILY, ("ab", "n1", "n2"))
    publish(batch, 1, 0xAB)
    apply_attributes(batch, MemberAttributesRequest(id=2, name="old"))
    assert retention_of(batch).unpublished == ("old",)
    publish(batch, 2)
    assert retention_of(batch) == ClusterRetention(KEEP, DAILY, ())


def test_longest_explicit_setting_of_each_flag_counts(batch):
    publish(batch, 1, keep_ms=90, keep_daily_ms=0)
    assert retention_of(batch).keep_daily_ms == 0
    publish(batch, 2, keep_ms=30, keep_daily_ms=400)
    publish(batch, 0xAB)
    assert retention_of(batch) == ClusterRetention(90, 400, ())


def test_retention_falls_once_all_members_with_the_flag_have_lowered_it(batch):
    publish(batch, 1, 2, keep_ms=90)
    publish(batch, 1, keep_ms=10)
    assert retention_of(batch).keep_ms == 90
    publish(batch, 2, keep_ms=10)
    assert retention_of(batch).keep_ms == 10


@pytest.mark.parametrize(
    "lose",
    [
        lambda batch: publish(batch, 2),
        lambda batch: change(batch, ChangeKind.REMOVE, 2),
        lambda batch: keep_only(batch, 1),
    ],
    ids=["restart without the flag", "removal", "recover"],
)
def test_last_explicit_setting_stays_in_force(batch, lose):
    publish(batch, 0xAB)
    publish(batch, 1, keep_daily_ms=5)
    publish(batch, 2, keep_ms=90, keep_daily_ms=400)
    lose(batch)
    assert retention_of(batch) == ClusterRetention(90, 5, ())


def test_added_member_that_never_starts_blocks_nothing(batch):
    publish(batch, 1, 2, 0xAB, keep_ms=90)
    change(batch, ChangeKind.ADD_VOTER, 4, peer_urls=[url(4)])
    change(batch, ChangeKind.ADD_LEARNER, 5, peer_urls=[url(5)], name="joiner")
    apply_spare(batch, SpareRequest(add=Member(id=6, peer_urls=[url(6)])))
    assert retention_of(batch) == ClusterRetention(90, DAILY, ())


def test_spare_of_an_older_version_stays_unpublished_when_it_becomes_a_standby(batch):
    publish(batch, 1, 2, 0xAB)
    batch.format_version = RETENTION_VERSION - 1
    apply_spare(batch, SpareRequest(add=Member(id=6, name="spare", peer_urls=[url(6)])))
    batch.format_version = RETENTION_VERSION
    change(batch, ChangeKind.ADD_LEARNER, 6)
    assert retention_of(batch).unpublished == ("spare",)


def test_retention_is_not_stored_while_older_programs_apply_the_log(batch):
    batch.format_version = RETENTION_VERSION - 1
    before = dict(batch.values)
    publish(batch, 1, keep_ms=90)
    assert batch.values == before
