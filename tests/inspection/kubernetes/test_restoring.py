"""How objects come back. conformance/undo runs the same commands against an API server."""

import json
import re

import pytest
import yaml

from kvshim.base.errors import KvshimError
from kvshim.cli.inspecting.undo_output import instructions, write_files
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import line
from kvshim.inspection.kubernetes.plan import KnownObjects
from kvshim.inspection.kubernetes.steps import steps_of
from kvshim.inspection.kubernetes.undo import Incident, plan_incident
from tests.inspection.kubernetes.objects import CLAIM, VOLUME, crd, definition, shop, value
from tests.support.messages import says, wording

WIDGET, WIDGETS = shop("widgets.example.com"), crd("widgets.example.com")
LAST_APPLIED = {"annotations": {"kubectl.kubernetes.io/last-applied-configuration": "hunter2"}}
APPLIED = {"managedFields": [{"manager": "helm", "operation": "Apply"}]}
HOOK = {"service": {"namespace": "shop", "name": "a"}}
CONVERSION = {
    "strategy": "Webhook",
    "webhookClientConfig": HOOK,
    "conversionReviewVersions": ["v1"],
}
BOUND = {"metadata": {"uid": "old"}, "spec": {"volumeName": "pv"}}


def plan(past, present=(), volumes=(), *, named=True, is_live=True):
    past, present, volumes = (
        {name: value(each) for name, each in dict(d).items()} for d in (past, present, volumes)
    )
    cluster = KnownObjects(present.get, volumes, present.items, is_live)
    return plan_incident(Incident(past, present, named=past if named else ()), cluster)


def lines(made):
    return list(map(line, steps_of(made, "f").commands))


def widget(version="v1", **fields):
    return {"apiVersion": f"example.com/{version}", **fields}


def volume(policy):
    reference = {"namespace": "shop", "name": "data", "uid": "old"}
    return {"spec": {"claimRef": reference, "persistentVolumeReclaimPolicy": policy}}


@pytest.mark.parametrize("present", [{}, {shop("secrets"): {"data": {"a": "b"}}}])
@pytest.mark.parametrize("metadata", [LAST_APPLIED, APPLIED, LAST_APPLIED | APPLIED])
def test_what_the_next_apply_needs_is_patched_in_from_a_file(metadata, present):
    made = plan({shop("secrets"): {"metadata": metadata}}, present)
    assert made.manifests[shop("secrets")]["metadata"] == {}
    assert json.loads(steps_of(made, "f").files["1-fields.json"]) == {"metadata": metadata}
    assert "--patch-file=f.d/1-fields.json" in lines(made)[-1]
    assert "hunter2" not in "".join(lines(made))


def test_a_mixed_plan_has_definitions_first_then_state_and_webhooks_last():
    hook = Name("validatingwebhookconfigurations", "", "a")
    past = {WIDGETS: definition(), WIDGET: widget(metadata=APPLIED), hook: {}, shop("secrets"): {}}
    made = plan(past | {shop("deployments"): {}}, {shop("deployments"): {"spec": {}}})
    steps = steps_of(made, "f")
    verbs = ["create", "wait", "wait", "create", "replace", "create", "patch", "create"]
    assert [command[1] for command in steps.commands] == verbs
    assert yaml.safe_load(steps.files["4-create.yaml"]) == made.manifests[WIDGET]
    printed = re.findall(
        r"kubectl (\w+)", "\n".join(instructions(made, steps_of(made, None), None))
    )
    assert printed == [each for each in verbs if each != "patch"]


def test_every_patch_from_a_snapshot_asks_who_created_the_object():
    owned = APPLIED | {"ownerReferences": [{"uid": "1"}]}
    past = {shop("secrets"): {"metadata": owned}, shop("services"): {"metadata": {"uid": "1"}}}
    past[shop("serviceaccounts", "default")] = {"imagePullSecrets": [{"name": "{{a}}"}]}
    made = plan(past, named=False, is_live=False)
    create, adopt, _, _, account = lines(made)
    (fields,) = steps_of(made, "f").files.values()
    creator = create.partition("--field-manager=")[2]
    assert all(f'(eq .manager "{creator}")' in each for each in (adopt, fields, account))
    assert "{{a}}" not in account


def test_a_definition_is_written_as_v1():
    columns = {"additionalPrinterColumns": [{"JSONPath": ".a"}]}
    stored = definition(version="v1", conversion=CONVERSION, subresources={"status": {}}, **columns)
    manifest = plan({WIDGETS: stored}).manifests[WIDGETS]
    version = stored["spec"]["versions"][0] | {"schema": stored["spec"]["validation"]}
    version |= {"subresources": {"status": {}}, "additionalPrinterColumns": [{"jsonPath": ".a"}]}
    webhook = {"clientConfig": HOOK, "conversionReviewVersions": ["v1"]}
    conversion = {"strategy": "Webhook", "webhook": webhook}
    assert manifest["apiVersion"] == "apiextensions.k8s.io/v1"
    assert manifest["spec"] == {"versions": [version], "conversion": conversion}


def test_an_object_without_its_definition_is_a_problem():
    made = plan({WIDGET: widget()})
    assert says(made.problems[0], wording("undo.definition_gone", command=WIDGETS))
    assert not made.has_commands


@pytest.mark.parametrize(
    ("is_served", "conversion", "services", "written"),
    [
        (True, {}, {}, "v0"),
        (False, {}, {}, "v1"),
        (True, CONVERSION, {shop("services"): {}}, "v0"),
        (True, CONVERSION, {}, None),
        (False, CONVERSION, {shop("services"): {}}, None),
    ],
)
def test_a_manifest_has_a_version_that_works(is_served, conversion, services, written):
    defined = definition(conversion=conversion)
    defined["spec"]["versions"].append({"name": "v0", "served": is_served})
    made = plan({WIDGET: widget("v0")}, {WIDGETS: defined} | services)
    versions = [each["apiVersion"] for each in made.manifests.values()]
    assert (versions, len(made.problems)) == (
        ([f"example.com/{written}"], 0) if written else ([], 1)
    )


def test_a_built_in_version_that_is_not_served_is_a_problem():
    past = {shop("cronjobs", each): {"apiVersion": f"batch/{each}"} for each in ("v1", "v1beta1")}
    made = plan(past, {Name("apiservices", "", each): {} for each in ("v1.", "v1.batch")})
    assert (list(made.manifests), len(made.problems)) == ([shop("cronjobs", "v1")], 1)


@pytest.mark.parametrize(("subresources", "kept"), [({}, [1, 2]), ({"status": {}}, [None, None])])
def test_a_status_that_is_not_a_subresource_is_kept(subresources, kept):
    past, present = {WIDGET: widget(status=1)}, {WIDGETS: definition(subresources=subresources)}
    plans = plan(past, present), plan(past, present | {WIDGET: widget(status=2, spec=1)})
    assert [each.manifests[WIDGET].get("status") for each in plans] == kept


def test_only_the_finalizers_of_kubernetes_are_dropped():
    kept = ["example.com/keep", "cluster.x-k8s.io"]
    finalizers = [*kept, "foregroundDeletion", "batch.kubernetes.io/job-tracking"]
    made = plan({shop("secrets"): {"metadata": {"finalizers": finalizers}}})
    assert made.manifests[shop("secrets")]["metadata"] == {"finalizers": kept}


@pytest.mark.parametrize(("where", "uid"), [("past", "1"), ("present", "1"), ("present", "2")])
def test_a_dependent_gets_an_owner_that_returns_or_has_survived(where, uid):
    reference = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "a", "uid": "1"}
    objects = {"past": {CLAIM: {"metadata": {"ownerReferences": [reference]}}}, "present": {}}
    objects[where][shop("statefulsets")] = {"metadata": {"uid": uid}}
    made = plan(**objects)
    assert made.manifests[CLAIM]["metadata"] == {}
    assert lines(made)[-1].startswith("kubectl get statefulsets/a ") == (uid == "1")


SCALED = {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}


@pytest.mark.parametrize(
    ("name", "old", "now"),
    [
        (shop("configmaps"), {"immutable": True, "data": {"a": "b"}}, {"immutable": True}),
        (shop("secrets"), {}, {"immutable": True}),
        (shop("deployments"), {"spec": {"selector": 1}}, {"spec": {"selector": 2}}),
        (shop("services"), {"spec": {"clusterIP": "None"}}, {"spec": {"clusterIP": "10.0.0.1"}}),
        (shop("pods"), {"spec": {"hostname": "a"}}, {"spec": {"hostname": "b"}}),
        (shop("statefulsets"), {"spec": SCALED | {"replicas": 1}}, {"spec": {"replicas": 2}}),
        (CLAIM, {"spec": {"resources": 1}}, {"spec": {"resources": 2}}),
        (WIDGET, widget(spec=1), widget(spec=2)),
        (WIDGETS, definition(), definition(versions=[]) | {"status": {"storedVersions": ["v2"]}}),
    ],
)
def test_no_replace_is_printed_that_would_fail_or_delete_claims(name, old, now):
    schema = {"properties": {"spec": {"x-kubernetes-validations": [{"rule": "self == oldSelf"}]}}}
    present = {WIDGETS: definition(validation={"openAPIV3Schema": schema}), name: now}
    made = plan({name: old}, present)
    assert (lines(made), len(made.problems)) == ([], 1)
    assert plan({name: now | {"metadata": {"labels": {"a": "b"}}}}, present).replaced == (
        set() if name == WIDGETS else {name}
    )


def test_a_service_gives_up_only_the_addresses_that_are_taken():
    address = {"clusterIP": "10.0.0.1", "clusterIPs": ["10.0.0.1"]}
    ports = [{"port": port, "nodePort": 30000 + port} for port in (1, 2)]
    other = {shop("services", "b"): {"spec": address | {"ports": ports[:1]}}}
    made = plan({shop("services"): {"spec": address | {"ports": ports}}}, other)
    assert made.manifests[shop("services")]["spec"] == {"ports": [{"port": 1}, ports[1]]}
    assert len(made.warnings) == 2


def test_retained_data_is_said_to_be_retained():
    (note,) = plan({CLAIM: BOUND}, {VOLUME: volume("Retain")}).notes
    assert says(note, wording("undo.data_retained", name=CLAIM, volume="pv"))


@pytest.mark.parametrize(
    ("policy", "is_live"), [("Delete", True), ("Delete", False), ("Retain", False)]
)
def test_a_volume_in_doubt_is_retained_first_and_freed_only_if_released(policy, is_live):
    made = plan({CLAIM: BOUND}, {VOLUME: volume(policy)}, is_live=is_live)
    first, *create_volume, free, _ = lines(made)
    assert all(each in first for each in ("--ignore-not-found", '"Retain"'))
    assert '(ne .status.phase "Bound")' in free
    assert bool(create_volume) == ("spec" in made.manifests[CLAIM]) == (policy == "Retain")
    assert str(CLAIM) in made.warnings[0]


@pytest.mark.parametrize(("policy", "back"), [("Retain", [VOLUME, CLAIM]), ("Delete", [CLAIM])])
def test_a_deleted_volume_comes_back_if_its_disk_was_retained(policy, back):
    assert list(plan({CLAIM: BOUND}, volumes={VOLUME: volume(policy)}).manifests) == back


def test_no_volume_gets_the_policy_delete_back():
    for present in ({}, {VOLUME: volume("Retain")}):
        assert "Delete" not in plan({VOLUME: volume("Delete")}, present).yaml()


@pytest.mark.parametrize("named", [True, False])
def test_a_claim_on_a_new_disk_stays_and_both_volumes_are_kept(named):
    present = {VOLUME: volume("Retain"), VOLUME._replace(name="new"): volume("Delete")}
    present[CLAIM] = {"metadata": {"uid": "new"}, "spec": {"volumeName": "new"}}
    protect, reserve = lines(plan({CLAIM: BOUND}, present, named=named))
    assert protect.startswith("kubectl get persistentvolumes/new ")
    assert reserve.startswith("kubectl patch persistentvolumes/pv ")


def test_the_folder_is_private_and_replaces_only_that_of_an_undo(tmp_path):
    made = plan({shop("secrets"): {"metadata": LAST_APPLIED}})
    file, folder = tmp_path / "f", tmp_path / "f.d"
    for _ in range(2):
        write_files(made, steps_of(made, str(file)), file, force=True)
    assert [each.stat().st_mode & 0o777 for each in (folder, *folder.iterdir())] == [
        0o700,
        0o600,
        0o600,
    ]
    (folder / "mine").touch()
    for refused in (file, tmp_path / "a,b"):
        with pytest.raises(KvshimError):
            write_files(made, steps_of(made, str(refused)), refused, force=True)
    assert len(list(folder.iterdir())) == 3


def test_an_earlier_volume_of_the_same_claim_is_named():
    volumes = {
        VOLUME._replace(name=name): volume("Retain") | {"metadata": {"creationTimestamp": time}}
        for name, time in (("pv-first", "2024"), ("pv", "2025"), ("pv-last", "2026"))
    }
    (warning,) = plan({CLAIM: BOUND}, volumes, volumes).warnings
    assert ("pv-first" in warning, "pv-last" in warning) == (True, False)


def test_a_volume_that_keeps_its_policy_is_listed():
    assert VOLUME in plan({VOLUME: volume("Delete")}, {VOLUME: volume("Retain")}).left_out


def test_a_newer_limit_cannot_refuse_a_claim():
    assert next(iter(plan({shop("limitranges"): {}, CLAIM: {}}).manifests)) == CLAIM
