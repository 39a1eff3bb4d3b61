"""`kvshim status` on a node whose store fills up, and its advice."""

import json
import os
import re
from contextlib import closing

import grpc
import pytest

from kvshim.logs import LogEvent
from tests.support.datastore import ETCDCTL, Datastore, Kind
from tests.support.grpc_client import EtcdClient
from tests.support.terminal import paste, steps_in
from tests.support.waiting import wait_until
from tests.system.cluster.joined_nodes import run

pytestmark = pytest.mark.long

QUOTA = "--quota-backend-bytes=4MiB"


def cause_naming(node: Datastore, name: str) -> dict[str, str]:
    def look() -> list[dict[str, str]]:
        status = json.loads(run("status", "-o", "json", f"--data-dir={node.data_dir}").stdout)
        return [cause for cause in status["causes"] if name in cause["text"]]

    return wait_until(look, 90, node.tail)[0]


def test_history_that_nobody_compacts_is_cured_by_the_advised_flag(tmp_path):
    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node:
        with closing(EtcdClient(node.target)) as etcd:
            for _ in range(34):
                etcd.put(b"/service/db/status", b"x" * 100_000)
        (flag,) = re.findall(r"--auto\S+=1h", cause_naming(node, "/service/")["advice"])
        node.flags = [QUOTA, flag.replace("1h", "1s")]
        node.restart()
        wait_until(lambda: node.metric("etcd_mvcc_db_total_size_in_use_in_bytes") < 1 << 20, 60)
        run("status", "--check", f"--data-dir={node.data_dir}")


def test_refused_resource_is_a_warning_on_the_node_and_from_elsewhere(tmp_path):
    def fill() -> None:
        for number in range(100):
            etcd.put(b"/registry/pods/shop/%d" % number, b"x" * 100_000)

    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node:
        with closing(EtcdClient(node.target)) as etcd, pytest.raises(grpc.RpcError):
            fill()
        assert cause_naming(node, "shop")["code"] == "quota-refusing"
        run("status", "--check", f"--data-dir={node.data_dir}", code=5)
        run("status", "--check", f"--endpoints={node.target}", code=5)


@pytest.mark.skipif(not ETCDCTL.exists(), reason="needs etcdctl")
def test_store_that_is_rightly_full_has_no_runaway_and_is_cured_by_a_larger_quota(tmp_path):
    metadata = {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}
    value = json.dumps({"metadata": metadata, "spec": "x" * 100_000}).encode()
    with Datastore(Kind.KVSHIM, tmp_path, [QUOTA]) as node:
        with closing(EtcdClient(node.target)) as etcd:
            for number in range(34):
                etcd.put(b"/registry/argoproj.io/applications/argocd/%d" % number, value)
        node.restart()
        cause = cause_naming(node, "34 applications.argoproj.io")
        assert "kubectl" not in cause["advice"]
        status = json.loads(run("status", "-o", "json", f"--data-dir={node.data_dir}").stdout)
        assert status["space"]["culprit"] is None

        quota, snapshot, look = steps_in(cause)
        path = f"{ETCDCTL.parent}{os.pathsep}{os.environ['PATH']}"
        paste(snapshot.command, env={"PATH": path, "ETCDCTL_ENDPOINTS": node.client_url})
        assert "argocd" in paste(look.command).stdout
        node.flags = [quota.line.split()[-1]]
        node.restart()
        run("status", "--check", f"--data-dir={node.data_dir}")
        assert "applications" in run("du", "--from", snapshot.command.split()[-1]).stdout
        assert LogEvent.FOREIGN_FILES not in node.log.read_text()
