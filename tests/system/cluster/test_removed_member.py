"""A removed member says so, ends, and never starts again, while the others go on."""

import re

from kvshim.logs import LogEvent
from tests.support.messages import pattern, wording
from tests.system.cluster.checks import END_SECONDS_MAX, exit_code_of
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster, NetworkKind
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import command, wait_on_nodes
from tests.system.cluster.links import Rule
from tests.system.cluster.member import Member
from tests.system.cluster.member_changes import remove, retry_while_too_early
from tests.system.cluster.roles import NodeMaker, first, node  # noqa: F401 - a fixture
from tests.system.cluster.thin_links import wait_writes

REMOVED = LogEvent.MEMBER_REMOVED


def own_id(member: Member) -> int:
    status = member.status()
    assert status is not None, member.tail()
    return int(status.header.member_id)


def require_gone(cluster: Cluster, gone: Member) -> None:
    """Check that the member ends at its next start, and that the others write without it."""
    assert gone.log.read_text().count(REMOVED) == 1
    cluster.restart(gone)
    assert exit_code_of(gone) == 4
    last = gone.log.read_text().splitlines()[-1]
    assert re.match(
        pattern("kvshim: " + wording("peer.removed_permanently", data_dir=gone.data_dir)), last
    )
    cluster.members.remove(gone)
    cluster.wait_leader()
    with client(cluster.members[0].target) as etcd:
        retry_while_too_early(lambda: etcd.put(b"key", b"value"))


def test_removed_follower_ends_and_does_not_start_again(form: FormCluster) -> None:
    cluster = form(3)
    gone, other = cluster.followers()
    with client(other.target) as etcd:
        remove(etcd, own_id(gone))
    assert exit_code_of(gone) == 0
    require_gone(cluster, gone)


def test_removed_member_leaves_an_emptied_directory_empty(form: FormCluster) -> None:
    """`kubeadm reset` may empty it before the member has heard of its removal."""
    cluster = form(3)
    gone, other = cluster.followers()
    gone_id = own_id(gone)
    for path in gone.data_dir.iterdir():
        path.unlink()
    with client(other.target) as etcd:
        remove(etcd, gone_id)
    assert exit_code_of(gone) == 0
    assert list(gone.data_dir.iterdir()) == []


def test_removed_leader_ends_once_another_member_leads(form: FormCluster) -> None:
    cluster = form(2)
    gone = cluster.wait_leader()
    with client(gone.target) as etcd:
        remove(etcd, own_id(gone))
    assert exit_code_of(gone) == 0
    note = gone.data_dir / "member.json"
    note.write_text(note.read_text().replace('"removed": true', '"removed": false'))
    require_gone(cluster, gone)  # the store records the removal too: older versions write no note


def test_pair_survives_a_cut_right_after_the_removal_of_its_leader(form: FormCluster) -> None:
    cluster = form(2, network=NetworkKind.PROXIES)
    cluster.degrade(Rule(delay_seconds=0.1))
    gone, (stays,) = cluster.wait_leader(), cluster.followers()
    with client(gone.target) as etcd:
        remove(etcd, own_id(gone))
        cluster.isolate(gone)
    gone.kill()
    wait_writes([stays], 10)


def test_member_removed_while_it_was_away_serves_no_client(form: FormCluster) -> None:
    cluster = form(3)
    gone, other = cluster.followers()
    number = own_id(gone)
    gone.stop()
    with client(other.target) as etcd:
        remove(etcd, number)
    before = len(gone.log.read_text())
    cluster.restart(gone)
    assert exit_code_of(gone) == 0
    assert LogEvent.READY not in gone.log.read_text()[before:]
    require_gone(cluster, gone)


def test_spare_stays_a_member_until_it_is_removed(node: NodeMaker) -> None:  # noqa: F811
    a = first(node, "a", "--voters", "1", "--standbys", "1")
    b = node("b")
    b.join(a.join_line())
    wait_on_nodes(lambda: a.members_with_role("standby") == {"b"}, "it gets no data")
    command("roles", "--standbys", "0", "--data-dir", str(a.data))
    wait_on_nodes(lambda: a.members_with_role("spare") == {"b"}, "it is no spare")
    assert b.process is not None
    assert b.process.poll() is None
    command("remove-node", "b", "--data-dir", str(a.data))
    assert b.process.wait(END_SECONDS_MAX) == 0
    b.start()
    assert b.process.wait(END_SECONDS_MAX) == 4
