"""Real members notice that Kubernetes has stopped writing, and one of them says so."""

import threading
from contextlib import contextmanager, suppress

import grpc
import pytest

from tests.support.verdicts import wait_for_verdict
from tests.support.waiting import wait_until
from tests.system.cluster.clients import client
from tests.system.cluster.cluster import Cluster

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@contextmanager
def control_plane(member):
    """Renews a lease during the block, and for more looks than a commit takes."""
    stopped, renewals = threading.Event(), []

    def renew():
        with client(member.target) as etcd:
            while not stopped.wait(0.1):
                with suppress(grpc.RpcError):
                    renewals.append(etcd.put(b"/registry/leases/kube-node-lease/one", b"x"))

    (thread := threading.Thread(target=renew)).start()
    try:
        wait_until(lambda: len(renewals) > 30, 60)
        yield
    finally:
        stopped.set()
        thread.join()


def test_one_message_tells_of_a_stopped_control_plane_and_one_of_its_return(receiver, tmp_path):
    flags = "--setup-for=k3s", "--kubernetes-down-after=4s", *receiver.flags("3s")
    with Cluster(3, tmp_path, *flags) as cluster:
        leader = cluster.start()

        def all_say(*codes):
            return [wait_for_verdict(each.data_dir, 1, *codes) for each in cluster.members]

        with control_plane(leader):
            all_say()
        assert [len(causes) for causes in all_say("kubernetes-down")] == [1, 1, 1]
        assert "journalctl -u k3s" in receiver.wait("problem", "[kubernetes-down]").body
        with control_plane(leader):
            all_say()
            receiver.wait("resolved", "[kubernetes-down]")
        assert len(receiver.of("problem", "[kubernetes-down]")) == 1

        all_say("kubernetes-down")
        for member in cluster.members:  # as advised after a deliberate stop
            member.stop()
            cluster.restart(member)
            cluster.wait_leader(everyone=True)
        all_say()
