"""The rules by which objects become manifests. conformance/undo applies them to a real cluster."""

import json

import pytest

from kvshim.inspection.kubernetes.plan import KnownObjects, LeftOut
from kvshim.inspection.kubernetes.steps import steps_of
from kvshim.inspection.kubernetes.undo import Incident, plan_incident
from tests.inspection.kubernetes.objects import CLAIM, VOLUME, crd, definition, shop, value
from tests.inspection.kubernetes.stored import as_protobuf, field
from tests.support.messages import says, wording


def owned_by(kind, api_version="apps/v1"):
    return {
        "metadata": {"ownerReferences": [{"apiVersion": api_version, "kind": kind, "name": "o"}]}
    }


def plan(past, present=(), named=()):
    present = {crd(n.resource): definition() for n in past if "." in n.resource} | dict(present)
    past, present = ({n: value(each) for n, each in dict(d).items()} for d in (past, present))
    return plan_incident(Incident(past, present, named=named), KnownObjects(present.get))


def plan_replace(name, old, now):
    return plan_incident(
        Incident({name: old}, {name: now}, named=[name]), KnownObjects({name: now}.get)
    )


def manifest(resource, content):
    (made,) = plan({shop(resource): content}).manifests.values()
    return {name: each for name, each in made.items() if name not in ("apiVersion", "kind")}


@pytest.mark.parametrize(
    ("name", "content", "reason"),
    [
        (shop("pods"), owned_by("ReplicaSet"), LeftOut.RECREATED),
        (shop("replicasets"), owned_by("Deployment"), LeftOut.RECREATED),
        (shop("jobs"), owned_by("CronJob", "batch/v1"), LeftOut.RECREATED),
        (shop("ciliumendpoints.cilium.io"), owned_by("Pod", "v1"), LeftOut.RECREATED),
        (shop("serviceaccounts", "default"), {}, LeftOut.RECREATED),
        (shop("configmaps", "kube-root-ca.crt"), {}, LeftOut.RECREATED),
        (
            shop("jobs"),
            {"status": {"conditions": [{"type": "Failed", "status": "True"}]}},
            LeftOut.FINISHED,
        ),
        (shop("pods"), {"status": {"phase": "Succeeded"}}, LeftOut.FINISHED),
        (shop("secrets"), {"metadata": {"deletionTimestamp": "x"}}, LeftOut.TERMINATING),
        (shop("pods"), {"status": {"phase": "Running"}}, None),
        (shop("pods"), owned_by("StatefulSet", "apps.kruise.io/v1"), None),
        (shop("persistentvolumeclaims"), owned_by("StatefulSet"), None),
        (shop("jobs"), {"status": {"conditions": [{"type": "Suspended", "status": "True"}]}}, None),
    ],
)
def test_what_kubernetes_makes_again_or_has_finished_is_left_out(name, content, reason):
    made = plan({name: content})
    assert made.left_out == ({name: reason} if reason else {})
    assert list(made.manifests) == ([] if reason else [name])
    assert list(plan({name: content}, named=[name]).manifests) == [name]


def test_existing_objects_are_left_out():
    made = plan({shop("secrets"): {}}, {shop("secrets"): {}})
    assert (made.manifests, made.left_out) == ({}, {shop("secrets"): LeftOut.EXISTS})


def test_endpoints_come_back_only_if_their_service_has_no_selector():
    past = {shop(resource, name): {} for resource in ("endpoints", "services") for name in "ab"}
    past[shop("services", "a")] = {"spec": {"selector": {"app": "web"}}}
    assert [name.name for name in plan(past).manifests if name.resource == "endpoints"] == ["b"]


def test_objects_come_after_what_they_need():
    order = ["namespaces", "serviceaccounts", "secrets", "configmaps", "persistentvolumeclaims"]
    order += ["services", "deployments", "pods", "resourcequotas"]
    made = plan({shop(resource): {} for resource in sorted(order)})
    assert [name.resource for name in made.manifests] == order


def test_system_fields_are_removed_and_a_lost_owner_is_named():
    kept = {"name": "a", "namespace": "shop", "labels": {"a": "b"}}
    system = {"uid": "1", "generation": 2, "creationTimestamp": "x", "finalizers": ["orphan"]}
    system |= {"managedFields": [{}], "annotations": {"deployment.kubernetes.io/revision": "3"}}
    content = {"metadata": kept | system | owned_by("Widget")["metadata"], "spec": 1, "status": 2}
    assert manifest("deployments", content) == {"metadata": kept, "spec": 1}
    (note,) = plan({shop("deployments"): content}).notes
    assert says(note, wording("undo.without_owner", name="deployments/shop/a", owners="Widget o"))


def test_a_job_loses_its_generated_selector_but_not_a_manual_one():
    labels = {"controller-uid": "1", "batch.kubernetes.io/controller-uid": "1", "app": "a"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}}
    left = {"metadata": {"labels": {"app": "a"}}}
    generated = manifest("jobs", {"metadata": {"labels": labels}, "spec": spec})
    assert generated == left | {"spec": {"template": left}}
    manual = spec | {"manualSelector": True}
    assert manifest("jobs", {"spec": manual})["spec"] == manual


def test_a_pod_keeps_its_node_only_if_its_author_chose_it():
    spec = {"nodeName": "n", "ephemeralContainers": [{}], "hostname": "h"}
    chosen = {"managedFields": [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]}
    assert manifest("pods", {"spec": spec})["spec"] == {"hostname": "h"}
    assert manifest("pods", {"spec": spec, "metadata": chosen})["spec"]["nodeName"] == "n"


def test_the_token_of_an_account_is_issued_again():
    token = {"type": "kubernetes.io/service-account-token"}
    old = {"annotations": {"kubernetes.io/service-account.uid": "1", "a": "b"}}
    made = manifest("secrets", token | {"metadata": old, "data": {"token": "eA=="}})
    assert made == token | {"metadata": {"annotations": {"a": "b"}}}


def test_settings_of_the_default_account_are_patched_in_afterwards():
    settings = {"imagePullSecrets": [{"name": "registry"}]}
    content = settings | {"metadata": {"name": "default", "uid": "1"}}
    _, command = plan({shop("serviceaccounts", "default"): content}).after
    assert json.loads(command[-1]) == settings
    assert plan({shop("serviceaccounts", "default"): {"metadata": {"name": "default"}}}).after == []


def plan_claim(volume):
    bound = {"annotations": {"pv.kubernetes.io/bind-completed": "yes"}}
    claim = {"metadata": bound, "spec": {"volumeName": "pv", "storageClassName": "fast"}}
    return plan({CLAIM: claim}, {VOLUME: {"spec": volume}} if volume else {})


def test_a_released_volume_is_freed_before_its_claim_is_created():
    reference = {"namespace": "shop", "name": "data", "uid": "old"}
    made = plan_claim({"claimRef": reference, "persistentVolumeReclaimPolicy": "Retain"})
    assert made.manifests[CLAIM]["metadata"] == {}
    assert made.manifests[CLAIM]["spec"]["volumeName"] == "pv"
    patch, create = steps_of(made, "f").commands
    assert [step["op"] for step in json.loads(patch[-1])] == ["test", "remove"]
    assert create == ["kubectl", "create", "-f", "f"]
    assert not made.warnings


@pytest.mark.parametrize(
    "volume", [None, {"claimRef": {"namespace": "b", "name": "c", "uid": "1"}}]
)
def test_the_data_of_a_deleted_or_taken_volume_is_said_to_be_lost(volume):
    made = plan_claim(volume)
    assert says(made.warnings[0], wording("undo.data_lost", name=CLAIM, volume="pv"))
    assert made.manifests[CLAIM]["spec"] == {"storageClassName": "fast"}
    assert made.before == []


def test_what_cannot_be_printed_in_full_is_a_problem():
    newer = as_protobuf({"apiVersion": "v1", "kind": "ConfigMap"}, extra=field(99, 1))
    past = {shop("secrets"): b"k8s:enc:kms:v2:a:b", shop("configmaps"): newer, shop("roles"): b"x"}
    made = plan(past | {shop("customresourcedefinitions"): {}})
    assert list(made.manifests) == [shop("configmaps")]
    assert len(made.problems) == 4


def test_a_replaced_object_keeps_its_present_owners_and_its_diff_hides_secrets():
    kept = {"finalizers": ["f"], **owned_by("Widget")["metadata"]}
    old = value({"kind": "Secret", "data": {"p": "b2xk"}})
    now = value({"kind": "Secret", "data": {"p": "bmV3"}, "metadata": kept})
    made = plan_replace(shop("secrets"), old, now)
    assert made.manifests[shop("secrets")] == old.content | {"metadata": kept}
    assert made.diff
    assert not {"b2xk", "bmV3"} & set(" ".join(made.diff).split())
    assert plan_replace(shop("secrets"), old, old).manifests == {}
