"""Before K3s starts, only the leases that provably were this machine's are released."""

import json
import socket
import uuid

import pytest

from kvshim.machine.services import k3s_hooks
from kvshim.serving.transport.client.grpcio_client import EtcdSource

LEASES = b"/registry/leases/kube-system/"
HOST = socket.gethostname()


def hold(cluster, name, holder):
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease"}
    lease["spec"] = {"holderIdentity": holder}
    cluster.client.put(LEASES + name, json.dumps(lease).encode())


def left(cluster):
    k3s_hooks.before_start(cluster.server("one").operator)
    return {key.removeprefix(LEASES) for key in cluster.values(LEASES)} - {b"apiserver-a"}


@pytest.fixture(autouse=True)
def _own_lease(cluster):
    hold(cluster, b"apiserver-a", "apiserver-a")
    hold(cluster, b"kube-controller-manager", f"{HOST}_{uuid.uuid4()}")


def test_only_the_elections_of_this_hostname_are_released(cluster):
    hold(cluster, b"kube-scheduler", f"{HOST}_2_{uuid.uuid4()}")
    hold(cluster, b"k3s-cloud-controller-manager", f"other{HOST}_{uuid.uuid4()}")
    hold(cluster, b"cilium-operator", f"{HOST}_{uuid.uuid4()}")
    assert left(cluster) == {b"kube-scheduler", b"k3s-cloud-controller-manager", b"cilium-operator"}


def test_nothing_is_released_if_two_servers_may_share_the_hostname(cluster, monkeypatch):
    monkeypatch.setattr(EtcdSource, "peer_urls", lambda _: ["one", "two"])
    assert left(cluster) == {b"kube-controller-manager"}


def test_lease_that_another_server_has_just_taken_stays(cluster, monkeypatch):
    txn = EtcdSource.txn

    def late(server, request):
        hold(cluster, b"kube-controller-manager", f"other_{uuid.uuid4()}")
        return txn(server, request)

    monkeypatch.setattr(EtcdSource, "txn", late)
    assert left(cluster) == {b"kube-controller-manager"}
