"""Real pairs with a bucket as their tie-breaker. `pytest -s` prints each pause."""

import time
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from conformance.backup.stores import GOFAKES3, KINDS, cloud_variables
from conformance.pair.bucket import RelayedBucket, relayed_bucket
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.member import Member
from tests.system.cluster.namespaces import permitted
from tests.system.pair.load import Pauses, checked_load, serves
from tests.system.pair.pair import SECONDS_MAX, Pair
from tests.system.pair.series import CLAIM_SECONDS

pytestmark = pytest.mark.timeout(300)

NIGHTLY = pytest.mark.nightly(part="pairs")


@pytest.fixture
def store() -> str:
    return GOFAKES3.name


@pytest.fixture
def bucket(store: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[RelayedBucket]:
    for name in cloud_variables():
        monkeypatch.delenv(name)
    with relayed_bucket(KINDS[store], tmp_path) as relayed:
        yield relayed


@pytest.fixture
def network() -> NetworkKind:
    return NetworkKind.LOOPBACK


@pytest.fixture
def pair(bucket: RelayedBucket, network: NetworkKind, tmp_path: Path) -> Iterator[Pair]:
    if network is NetworkKind.NAMESPACES and not permitted():
        pytest.skip("needs network namespaces")
    with Pair(tmp_path, bucket.url, network=network) as formed:
        bucket.turn_on(formed)
        yield formed


def use_the_api(member: Member) -> None:
    with client(member.target) as etcd, etcd.watch_stream() as watch:
        watch.create(b"key")
        lease = etcd.grant(60).ID
        for _ in range(3):
            etcd.put(b"key", lease=lease)
            etcd.range(b"key")
            etcd.keep_alive(lease)
            etcd.delete(b"key")
        watch.events(6)
        etcd.members()
        etcd.status()
    assert member.page("/readyz")[0] == member.page("/health")[0] == 200


def test_clients_cause_no_request_to_the_tie_breaker(pair: Pair, bucket: RelayedBucket) -> None:
    def causes_none() -> bool:
        """A periodic check may fall into an attempt."""
        before = len(bucket.requests)
        for member in pair.members:
            if member.running:
                use_the_api(member)
        return not bucket.count(before)

    assert bucket.count()
    wait_until(causes_none, SECONDS_MAX, lambda: bucket.requests[-20:], ignoring=grpc.RpcError)

    leader, follower = pair.leader_and_follower()
    pair.wait_tolerates(1)
    follower.kill()
    pair.wait_writable(leader)
    wait_until(causes_none, SECONDS_MAX, lambda: bucket.requests[-20:], ignoring=grpc.RpcError)


@NIGHTLY
def test_bucket_that_hangs_costs_only_a_warning(
    pair: Pair, bucket: RelayedBucket, seed: int
) -> None:
    with checked_load(pair, seed), Pauses(pair) as pauses, bucket.down():
        pair.wait_tolerates(0)
        for member in pair.members:
            pauses.show(member, "bucket hangs")


@NIGHTLY
@pytest.mark.parametrize(("store", "network"), [("rclone", NetworkKind.NAMESPACES)])
def test_store_that_ignores_conditions_has_at_most_one_winner(
    pair: Pair, bucket: RelayedBucket, seed: int
) -> None:
    with checked_load(pair, seed):
        leader, follower = pair.leader_and_follower()
        with Pauses(pair) as pauses:
            leader.kill()
            pauses.show(follower, "kill of the leader, conditions ignored")
        pair.restart(leader)

        for _ in range(3):  # both claim when the bucket returns
            pair.wait_tolerates(1)
            with bucket.down():
                pair.isolate(leader)
                time.sleep(CLAIM_SECONDS)
            serving = [each.name for each in pair.members if serves(each, CLAIM_SECONDS)]
            print(f"simultaneous claims, conditions ignored: {len(serving)} won")
            assert len(serving) <= 1
            pair.heal()
