"""In a pod of the Helm chart, advice is kubectl commands, and following it works."""

from contextlib import closing

import pytest

from tests.support.grpc_client import EtcdClient
from tests.support.terminal import steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.chart_pods import ChartPods

pytestmark = pytest.mark.nightly(part="clusters")


def put(member):
    with closing(EtcdClient(member.target)) as etcd:
        etcd.put(b"k", b"kept")


def stored(member):
    with closing(EtcdClient(member.target)) as etcd:
        return [kv.value for kv in etcd.range(b"k").kvs]


def status_with(pods, word):
    def look():
        output = pods.exec("db-0", "kvshim status", check=False)
        return output if word in output else None

    return wait_until(look, 60, pods.log_tails, every=0.5)


def test_status_leads_back_from_too_few_replicas(tmp_path):
    with ChartPods(3, tmp_path) as pods:
        put(pods.start())
        for member in pods.members[1:]:
            member.kill()

        first = steps_in(status_with(pods, "[no-quorum]"))[0]

        assert not first.loses
        pods.run(first.command)
        assert stored(pods.wait_leader(everyone=True)) == [b"kept"]
