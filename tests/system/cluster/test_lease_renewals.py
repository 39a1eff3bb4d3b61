"""One stream renews many leases although the members are far apart, also between versions."""

import time
from pathlib import Path

import pytest

from tests.support.previous_versions import PREVIOUS_RELEASE, RELEASES, NoHistory, previous_version
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.links import Rule
from tests.system.cluster.member import Member
from tests.system.cluster.versions import set_version

ROUND_TRIP_SECONDS = 0.050
UNKNOWN = 1


def renew(member: Member, count: int) -> float:
    """Send this many renewals on one stream and check their answers; returns the seconds."""
    with client(member.target) as etcd:
        ttls = {etcd.grant(ttl).ID: ttl for ttl in range(100, 109)} | {UNKNOWN: 0}
        expected = list(ttls.items()) * (count // len(ttls))
        began = time.monotonic()
        answers = etcd.keep_alive(*(lease for lease, _ in expected), seconds=60)
        seconds = time.monotonic() - began
    assert [(answer.ID, answer.TTL) for answer in answers] == expected
    return seconds


@pytest.mark.nightly(part="clusters")
def test_renewals_of_one_stream_do_not_wait_for_each_other(form: FormCluster) -> None:
    cluster = form(3, network=NetworkKind.PROXIES)
    cluster.degrade(Rule(delay_seconds=ROUND_TRIP_SECONDS / 2))
    for member in (cluster.wait_leader(), cluster.followers()[0]):
        assert renew(member, 1_000) < 1_000 * ROUND_TRIP_SECONDS / 3


def test_renewals_pass_between_releases(form: FormCluster, tmp_path: Path) -> None:
    try:
        previous = previous_version(tmp_path, RELEASES[PREVIOUS_RELEASE])
    except NoHistory as reason:
        pytest.skip(str(reason))
    cluster = form(3, prepare=lambda member: set_version(member, previous))
    new = cluster.followers()[0]
    new.stop()
    set_version(new, None)
    cluster.restart(new)
    old = cluster.wait_leader(everyone=True)
    assert old is not new
    renew(new, 500)
    cluster.move_leader(new)
    assert cluster.wait_leader(everyone=True) is new
    renew(old, 100)
