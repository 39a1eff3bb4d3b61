"""Two followers reach the leader, but not each other, as behind a firewall rule for one address."""

import pytest

from tests.support.messages import says, wording
from tests.support.verdicts import wait_for_verdict
from tests.system.cluster.clients import put


@pytest.mark.timeout(300)
def test_no_voter_may_fail_until_the_followers_can_connect(form, cuttable_network):
    cluster = form(3, network=cuttable_network)
    leader = cluster.wait_leader(everyone=True)
    a, b = cluster.followers()
    b.stop()
    cluster.cut((a.name, b.name), (b.name, a.name))
    cluster.restart(b)

    for member in cluster.members:
        (cause,) = wait_for_verdict(member.data_dir, 0, "peer-unreachable")
        assert says(cause.advice, wording("links.allow", ends=f"{a.name} and {b.name}"))

    cluster.heal()  # as advised
    for member in cluster.members:
        wait_for_verdict(member.data_dir, 1)
    leader.kill()
    put(cluster.wait_leader(other_than=leader).target, b"after", b"x")
