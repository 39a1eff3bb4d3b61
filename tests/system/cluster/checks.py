"""What tests check of a running cluster."""

import time

from tests.system.cluster.clients import Traffic
from tests.system.cluster.cluster import Cluster
from tests.system.cluster.member import Member


def check_when_whole(cluster: Cluster, traffic: Traffic) -> None:
    """Wait until all members serve and more writes pass. Then check clients and stores."""
    cluster.start_all()
    cluster.wait_leader(everyone=True)
    traffic.wait_writes(20, 30)
    traffic.stop_clients()
    revision = cluster.wait_same_revision()
    assert len(set(cluster.hashes(revision))) == 1
    traffic.check(cluster.wait_leader().target)


STEADY_SECONDS_MIN = 20.0
LOOK_SECONDS = 1.0


def terms(cluster: Cluster) -> set[int]:
    """The terms of all members that answer."""
    return {status.raftTerm for member in cluster.members if (status := member.status())}


def check_steady_leader(cluster: Cluster, traffic: Traffic, seconds: float) -> None:
    """Check under load that no member sees another term, and that writes go on."""
    before = terms(cluster)
    assert len(before) == 1
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        traffic.wait_writes(1, 40)
        assert terms(cluster) <= before, f"an election under load:\n{cluster.log_tails()}"
        time.sleep(LOOK_SECONDS)
    cluster.wait_leader(everyone=True)
    assert terms(cluster) == before, f"an election under load:\n{cluster.log_tails()}"


END_SECONDS_MAX = 30.0


def exit_code_of(member: Member) -> int:
    """Wait for the end of the process. Returns the exit code."""
    assert member.process is not None
    return member.process.wait(END_SECONDS_MAX)
