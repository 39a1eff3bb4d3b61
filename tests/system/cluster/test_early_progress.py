"""Early progress on members that do not lead, and under load."""

from tests.support.early_progress import require_early_progress, require_progress_after_request
from tests.support.waiting import wait_until
from tests.system.cluster.clients import Traffic, client
from tests.system.cluster.conftest import FormCluster
from tests.system.cluster.joined_nodes import join_all, wait_on_nodes
from tests.system.cluster.roles import NodeMaker, first, node, own_id, served_by

__all__ = ["node"]


def test_follower_sends_early_progress(form: FormCluster) -> None:
    cluster = form(3)
    leader, follower = cluster.wait_leader(), cluster.followers()[0]
    with client(follower.target) as reader, client(leader.target) as writer:
        require_early_progress(reader, writer, b"/registry/pods")
        require_progress_after_request(reader, writer, b"/registry/nodes")


def test_standby_sends_early_progress(node: NodeMaker) -> None:
    a, b = first(node), node("b")
    join_all(a, [b])
    assert a.roles() == {"voter": 1, "standby": 1}
    wait_on_nodes(lambda: served_by(b) == own_id(b, a), "the standby does not serve by itself")
    with client(f"127.0.0.1:{b.client}") as reader, client(f"127.0.0.1:{a.client}") as writer:
        require_early_progress(reader, writer, b"/registry/pods")
        require_progress_after_request(reader, writer, b"/registry/nodes")


def test_early_progress_overtakes_no_event_under_load(form: FormCluster, seed: int) -> None:
    cluster = form(3)
    targets = [member.target for member in cluster.members]
    with Traffic(targets, seed, clients=6, pause_seconds=0.0) as traffic:
        wait_until(lambda: all(watcher.promises >= 30 for watcher in traffic.watching), 60)
        assert traffic.check(targets[0])


def test_progress_after_a_request_overtakes_no_event_under_load(
    form: FormCluster, seed: int
) -> None:
    """No client reads, so only a request can cause a notification."""
    cluster = form(3)
    targets = [member.target for member in cluster.members]
    with (
        Traffic(targets, seed, clients=6, writes=1.0, pause_seconds=0.0) as traffic,
        client(targets[0]) as writer,
    ):
        silent, *requesting = traffic.watching

        def are_notified() -> bool:
            writer.put(b"/other")
            return all(watcher.promises >= 30 for watcher in requesting)

        wait_until(are_notified, 60, every=0.001)
        assert traffic.check(targets[0])
        assert silent.promises == 0
