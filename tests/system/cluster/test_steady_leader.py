"""Under full load, the first leader stays the leader, in the same term."""

import pytest

from tests.system.cluster.checks import STEADY_SECONDS_MIN, check_steady_leader
from tests.system.cluster.clients import Traffic
from tests.system.cluster.conftest import FormCluster


@pytest.mark.nightly(part="clusters")
@pytest.mark.alone
def test_full_load_causes_no_election(form: FormCluster, trouble_seconds: float, seed: int) -> None:
    cluster = form(3)
    load = Traffic(cluster.targets(), seed, clients=8, watchers=3, pause_seconds=0.0)
    with load as traffic:
        check_steady_leader(cluster, traffic, max(trouble_seconds, STEADY_SECONDS_MIN))
        traffic.stop_clients()
        revision = cluster.wait_same_revision()
        assert len(set(cluster.hashes(revision))) == 1
        print(f"{len(traffic.record.acknowledged())} writes, no election")
