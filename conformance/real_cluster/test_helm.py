"""The life of the Helm chart's cluster, by docs/helm.md, under a second API server."""

import base64
import json
import ssl
import time
from functools import wraps

import pytest

from conformance.real_cluster import addons, chart, hosted
from conformance.real_cluster.blocks import block
from conformance.real_cluster.chart import control_plane, enter, settle
from conformance.real_cluster.ready_pods import ReadyPods
from tests.support.terminal import steps_in
from tests.support.waiting import wait_until

PAUSE_SECONDS_MAX = 10
BACKUP_LAG_SECONDS_MAX = 10
FOUNDING_SECONDS = 15
"""Several times as long as running, empty pods take to found a cluster."""


def watched(step):
    """No second cluster may be ready, during this step or before it."""

    @wraps(step)
    def run(lab):
        if not hasattr(lab, "ready_pods"):
            lab.ready_pods = ReadyPods(lab)
        step(lab)
        lab.ready_pods.verify()

    return run


def processes(lab):
    return {(pod["metadata"]["uid"], hosted.restarts(pod)) for pod in hosted.pods(lab[1])}


def certificates(lab):
    listed = json.loads(lab[1].run("kubectl get secrets -l app.kubernetes.io/name=kvshim -o json"))
    return {each["metadata"]["name"]: each["data"]["tls.crt"] for each in listed["items"]}


def lose_volumes(lab, *numbers):
    """The members die at once, without a last backup or a handover."""
    pods = [f"kvshim-{number}" for number in numbers]
    claims = " ".join(f"data-{pod}" for pod in pods)
    containers = " ".join(
        pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        for pod in hosted.pods(lab[1])
        if pod["metadata"]["name"] in pods
    )
    lab[1].run(
        f"kubectl delete pvc {claims} --wait=false\n"
        f"kubectl delete pod {' '.join(pods)} & deletion=$!; sleep 1\n"
        f"for id in {containers}; do ctr -n k8s.io tasks kill -s KILL $id & done; wait $deletion"
    )


def assert_nobody_founds(lab):
    time.sleep(FOUNDING_SECONDS)
    pods = hosted.pods(lab[1])
    assert [(x["status"]["phase"], hosted.is_ready(x)) for x in pods] == [("Running", False)] * 3


def install(lab):
    assert "initialClusterState=auto-join" in enter(lab, block("helm-install"))
    settle(lab)
    lab[1].run("kubectl exec kvshim-0 -- etcdctl endpoint health --cluster")
    lab[1].wait("kubectl exec kvshim-0 -- kvshim status --check", 60)
    assert not any(map(hosted.restarts, hosted.pods(lab[1])))


def refuse_new_addresses_and_cas(lab):
    node = lab[1]
    assert "clusterDomain" in node.run(f"! {chart.SET} clusterDomain=other.local 2>&1")
    node.run("kubectl get secret kvshim-peer-ca -o yaml >ca.yaml; kubectl delete -f ca.yaml")
    assert "kvshim-peer-ca" in node.run(f"! {chart.SET} replicas=3 2>&1")
    node.run("kubectl create -f ca.yaml")


def api_server(lab):
    hosted.start_api_server(lab, hosted.api_server_pod(chart.api_server_flags()), writers=1)


@watched
def turn_on_backups(lab):
    before = certificates(lab)
    enter(lab, block("helm-backups"))
    settle(lab)
    lab[1].run("kubectl exec kvshim-1 -- kvshim backup verify")
    assert certificates(lab) == before


@watched
def lose_each_volume(lab):
    before = settle(lab)
    for number in range(3):
        lose_volumes(lab, number)
        after = settle(lab)
        assert [name for name in after if after[name] != before[name]] == [f"kvshim-{number}"]
        before = after


@watched
def lose_two_volumes(lab):
    """The leader survives, so it has every write."""
    status = hosted.status(lab[1])
    (name,) = (each["name"] for each in status["members"] if each["id"] == status["leader_id"])
    survivor = int(name.removeprefix("kvshim-"))
    lose_volumes(lab, *{0, 1, 2} - {survivor})
    chart.status_without_quorum(lab, survivor, "kubectl")
    assert_nobody_founds(lab)
    chart.stop(lab, survivor)
    enter(lab, block("helm-compare", {"kvshim-0": name}))
    enter(lab, block("helm-recover", {"kvshim-0": name}))
    chart.start(lab, survivor)
    settle(lab)


@watched
def lose_all_volumes(lab):
    """Founding is still allowed, so only the backups prevent it. The operator follows status."""
    lab[1].wait("kubectl exec kvshim-0 -- kvshim backup verify --max-age 10s")
    since = time.time() - BACKUP_LAG_SECONDS_MAX
    lose_volumes(lab, 0, 1, 2)
    lab.ledgers["hosted"].allow_loss(since)
    advice = chart.status_without_quorum(lab, 0, "kvshim restore")
    assert_nobody_founds(lab)
    for step in steps_in(advice):
        if step.command:
            enter(lab, step.command)
    settle(lab)


@watched
def grow_to_five(lab):
    before = processes(lab)
    enter(lab, block("helm-grow"))
    settle(lab, 5)
    assert before < processes(lab)


@watched
def lose_two_of_five(lab):
    lose_volumes(lab, 0, 3)
    settle(lab, 5)


@watched
def shrink_to_three(lab):
    enter(lab, block("helm-shrink"))
    settle(lab)


@watched
def lower_too_far(lab):
    before = settle(lab)
    assert "replicas=3" in lab[1].run(f"{chart.SET} replicas=1")
    assert "auto-join" in lab[1].run("kubectl get configmap kvshim -o jsonpath={.data}")
    chart.status_without_quorum(lab, 0, "--reuse-values --set replicas=3")
    enter(lab, block("helm-grow", {"5": "3"}))
    assert settle(lab) == before


@watched
def shrink_to_one(lab):
    values = {"kvshim-4": "kvshim-2", "kvshim-3": "kvshim-1", "replicas=3": "replicas=1"}
    enter(lab, block("helm-shrink", values))
    settle(lab, 1)


@watched
def grow_to_three(lab):
    before = processes(lab)
    enter(lab, block("helm-forbid-founding"))
    enter(lab, block("helm-grow", {"5": "3"}))
    settle(lab)
    assert before < processes(lab)


@watched
def renew_certificates(lab):
    running, before = processes(lab), certificates(lab)
    enter(lab, block("helm-renew"))
    after = certificates(lab)
    assert {x for x in after if after[x] == before[x]} == {"kvshim-peer-ca", "kvshim-client-ca"}
    new = ssl.PEM_cert_to_DER_cert(base64.b64decode(after["kvshim-server"]).decode())
    addresses = [pod["status"]["podIP"] for pod in hosted.pods(lab[1])]
    served = lab.ready_pods.served_certificate
    wait_until(lambda: set(map(served, addresses)) == {new}, 180, every=2)
    assert processes(lab) == running


@watched
def failed_upgrade(lab):
    """The disruption budget protects the two members that still run."""
    node = lab[1]
    node.run(f"{chart.SET} image.repository=localhost/busybox --set-string image.tag=1")
    wait_until(lambda: any(map(hosted.restarts, hosted.pods(node)[2:])), 120, every=2)
    assert not hosted.evict(node, "kvshim-0")
    enter(lab, block("helm-rollback"))
    settle(lab)


@watched
def upgrade(lab):
    """To the same program under a new tag, while DNS keeps old addresses for 30 seconds."""
    node, ledger, image = lab[1], lab.ledgers["hosted"], "localhost/kvshim/etcd"
    node.run(f"ctr -n k8s.io images tag --force {image}:{lab.current.version} {image}:next")
    node.run(f"sed -i 's/^appVersion:.*/appVersion: next/' {chart.FOLDER}/Chart.yaml")
    addons.start_dns(node, cache_seconds=30)
    before, began = (settle(lab), certificates(lab)), time.time()
    enter(lab, block("helm-upgrade"))
    assert (settle(lab), certificates(lab)) == before
    assert {pod["spec"]["containers"][0]["image"] for pod in hosted.pods(node)} == {f"{image}:next"}
    ledger.wait_for_write()
    addons.start_dns(node)
    assert ledger.longest_pause(began) < PAUSE_SECONDS_MAX


@watched
def restore_to_a_time(lab):
    ledger, moment = lab.ledgers["hosted"], int(time.time())
    for number in range(3):
        chart.stop(lab, number)
    ledger.allow_loss(moment - 1)
    enter(lab, block("helm-restore", {"--replace": f"--replace --at @{moment}"}))
    chart.start(lab, 0)
    for number in (1, 2):
        enter(lab, block("helm-delete-volume", {"kvshim-1": f"kvshim-{number}"}))
        chart.start(lab, number)
    settle(lab)
    assert ledger.verify(), "the later writes are still there"


@watched
def reinstall(lab):
    before = settle(lab)
    lab[1].run("helm get values kvshim -o yaml >values.yaml")
    enter(lab, block("helm-uninstall"))
    enter(lab, f"helm install kvshim {chart.FOLDER} --wait -f values.yaml")
    assert settle(lab) == before


@pytest.mark.nightly(part="real-cluster-helm")
def test_helm(story):
    story.run(
        control_plane,
        install,
        refuse_new_addresses_and_cas,
        api_server,
        turn_on_backups,
        lose_each_volume,
        lose_two_volumes,
        lose_all_volumes,
        grow_to_five,
        lose_two_of_five,
        shrink_to_three,
        lower_too_far,
        shrink_to_one,
        grow_to_three,
        renew_certificates,
        failed_upgrade,
        upgrade,
        restore_to_a_time,
        reinstall,
    )
