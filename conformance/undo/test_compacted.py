"""A namespace is deleted under real controllers, and brought back.

kube-apiserver, kube-controller-manager and kube-scheduler run on one node with backups, and encrypt
Secrets. The Kubernetes node is simulated. Once the deletion has been compacted away, `kvshim
history` finds it in the backups, and the commands that `kvshim undo` prints are run as they are.
"""

import json
import shutil
import time
from pathlib import Path

import pytest

from conformance.kubernetes.client import ApiClient, Object
from conformance.undo.control_plane import SECONDS_MAX, Terminal, control_plane
from tests.support.datastore import Datastore
from tests.support.waiting import wait_until

GOAL_SECONDS = 60.0

WEB = "/apis/apps/v1/namespaces/shop/deployments/web"
COMPARED = {
    WEB: "spec",
    "/api/v1/namespaces/shop/secrets/db": "data",
    "/api/v1/namespaces/shop/configmaps/settings": "data",
    "/api/v1/namespaces/shop/configmaps/of-widget": "data",
    "/api/v1/namespaces/shop/services/web": "spec",
    "/api/v1/namespaces/shop/persistentvolumeclaims/data": "spec",
    "/api/v1/namespaces/shop/serviceaccounts/default": "imagePullSecrets",
    "/apis/example.com/v1/namespaces/shop/widgets/blue": "spec",
}
"""The part of each object that must come back unchanged."""


def wait_running(api: ApiClient) -> None:
    def is_rolled_out() -> bool:
        web = api.get(WEB)
        counts = [
            web["status"].get(name) for name in ("replicas", "updatedReplicas", "readyReplicas")
        ]
        is_seen = web["status"].get("observedGeneration") == web["metadata"]["generation"]
        return is_seen and counts == [2, 2, 2]

    wait_until(is_rolled_out, SECONDS_MAX, every=0.5)


def open_shop(terminal: Terminal, api: ApiClient) -> None:
    shutil.copy(Path(__file__).with_name("compacted.yaml"), terminal.directory / "cluster.yaml")
    terminal.run("kubectl apply -f cluster.yaml")
    wait_running(api)
    terminal.run("kubectl wait -n shop --for=condition=Complete job/migrate --timeout=120s")
    pull = json.dumps({"imagePullSecrets": [{"name": "registry"}]})
    terminal.run(f"kubectl patch -n shop serviceaccount default -p '{pull}'")
    head = {"apiVersion": "example.com/v1", "kind": "Widget"}
    widget = head | {"metadata": {"name": "blue"}, "spec": {"size": 3}}
    uid = api.create("/apis/example.com/v1/namespaces/shop/widgets", widget)["metadata"]["uid"]
    metadata = {"name": "of-widget", "ownerReferences": [head | {"name": "blue", "uid": uid}]}
    api.create("/api/v1/namespaces/shop/configmaps", {"metadata": metadata, "data": {"a": "b"}})
    terminal.show("kubectl get -n shop deploy,pods,jobs,svc,pvc,secrets,configmaps,widgets")


def contents(api: ApiClient) -> Object:
    return {path: api.get(path).get(part) for path, part in COMPARED.items()}


def revert_a_change(terminal: Terminal, api: ApiClient) -> None:
    before = contents(api)
    terminal.show("kubectl set image -n shop deploy/web web=web:broken")
    wait_running(api)
    terminal.show("kvshim history deploy/web -n shop")
    terminal.undo("deploy/web -n shop -o web.yaml")
    wait_running(api)
    assert contents(api) == before, "the Deployment was not put back"


def undo_the_deletion(terminal: Terminal, api: ApiClient, datastore: Datastore) -> None:
    before = contents(api)
    terminal.show("kubectl delete namespace shop")
    revision = int(api.get("/api/v1/namespaces")["metadata"]["resourceVersion"])
    compacted = "etcd_debugging_mvcc_compact_revision"
    wait_until(lambda: datastore.metric(compacted) > revision, SECONDS_MAX, every=1)
    print(f"\nKubernetes has compacted the store past revision {revision}: the shop has left it.")

    began = time.monotonic()
    assert "shop" in terminal.show("kvshim history namespaces --deleted --since 1h")
    terminal.undo("namespaces/shop -o shop.yaml")
    wait_running(api)
    seconds = time.monotonic() - began

    terminal.show("kubectl get -n shop deploy,pods,jobs,svc,pvc,secrets,configmaps,widgets")
    assert contents(api) == before, f"the objects differ: {contents(api)} != {before}"
    jobs = api.get("/apis/batch/v1/namespaces/shop/jobs")["items"]
    assert [job["metadata"]["name"] for job in jobs] == ["export"], "a finished Job ran again"
    assert api.get("/api/v1/persistentvolumes/pv-shop")["status"]["phase"] == "Bound"
    print(f"\nThe shop runs again on its old volume, {seconds:.1f} s after the first command.")
    assert seconds < GOAL_SECONDS, f"the goal is {GOAL_SECONDS:g} s"


@pytest.mark.nightly(part="users")
@pytest.mark.timeout(600)
def test_undo_brings_back_a_compacted_deletion(tmp_path: Path):
    with control_plane(tmp_path) as plane:
        open_shop(plane.terminal, plane.api)
        revert_a_change(plane.terminal, plane.api)
        undo_the_deletion(plane.terminal, plane.api, plane.datastore)
