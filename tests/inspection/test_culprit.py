"""What fills a store is named, and the advice selects nothing else."""

import json
import re
import shlex
import subprocess
from dataclasses import replace

import pytest
import yaml

from kvshim.admin.space import CulpritQuery, SpaceReport
from kvshim.cluster.operator.culprit_advice import cure, describe
from kvshim.inspection.culprit import find_culprit
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import deployment, k8s, write_store


def report(writer="scanner", **metadata):
    metadata["managedFields"] = [{"manager": writer}]
    return json.dumps(k8s("example.com/v1", "Report", "", "", metadata=metadata)).encode()


def many(folder, value, count=50):
    return [(f"/registry/{folder}/n{number}".encode(), value) for number in range(count)]


def commands(culprit):
    advice = cure(SpaceReport(culprit=culprit), 42)
    return [shlex.split(line) for line in re.findall("`([^`]*)`", describe(culprit) + advice)]


def deleted(culprit):
    """The arguments that select what the advice deletes, after it has asked."""
    listing, deletion = commands(culprit)
    assert deletion[:5] == ["kubectl", "delete", "-f", listing[-1], "--interactive"]
    return listing[2 : listing.index("-o")]


@pytest.fixture
def find(tmp_path):
    def search(changes, **query):
        return find_culprit(CulpritQuery(str(write_store(tmp_path, changes) / "kv-1.db"), **query))

    return search


def test_failed_pods_are_told_from_the_running_ones_of_their_deployment(find):
    managers = [{"manager": "kubelet", "subresource": "status"}, {"manager": "operator"}]
    metadata = {"labels": {"app": "web"}, "managedFields": managers}
    failed, running = (
        as_protobuf(k8s("v1", "Pod", "shop", "web", metadata=metadata, status={"phase": phase}))
        for phase in ("Failed", "Running")
    )
    others = [*many("pods/shop", running, 2), *many("pods/default", running, 1)]
    culprit = find([*many("pods/shop", failed), *others])
    assert (culprit.keys, culprit.namespace_keys, culprit.writer) == (51, 50, "operator")
    scope = ["--namespace=shop", "--selector=app=web", "--field-selector=status.phase=Failed"]
    assert deleted(culprit) == ["pods", *scope]


def test_rewritten_object_is_named_and_nothing_is_deleted(find):
    key = b"/registry/deployments/shop/web"
    rewrites = [(key, deployment(f"web:{number}", "flux")) for number in range(40)]
    culprit = find([*many("deployments/shop", deployment("db", "helm"), 20), *rewrites])
    assert (culprit.is_history, culprit.rewritten, culprit.writer) == (True, "web", "flux")
    assert commands(culprit) == []


def test_advice_for_a_large_runaway_gives_the_memory_that_kubectl_needs(find):
    culprit = replace(find(many("pods/shop", report())), live_bytes=2 << 30)
    before_commands = cure(SpaceReport(culprit=culprit), 42).partition("`")[0]
    assert "16.0 GiB" in before_commands
    assert "docs/full-store.md#delete-with-little-memory" in before_commands


def test_deleted_objects_are_history(find):
    culprit = find([*many("pods/shop", report()), *many("pods/shop", None, 49)])
    assert (culprit.is_history, commands(culprit)) == (True, [])


@pytest.mark.parametrize(("grown_bytes", "resource"), [(2000, "events"), (90_000, "secrets")])
def test_resource_that_explains_the_growth_comes_before_the_largest(find, grown_bytes, resource):
    changes = [*many("secrets/shop", report()), *many("events/shop", report(), 10)]
    assert find(changes, grown_since=51, grown_bytes=grown_bytes).resource == resource


@pytest.mark.parametrize(
    ("folder", "scope"), [("example.com/reports", "--all-namespaces"), ("secrets", "--namespace=a")]
)
def test_built_in_objects_are_not_all_deleted_in_all_namespaces(find, folder, scope):
    sealed = b"k8s:enc:aesgcm:v1:key1:unreadable"
    culprit = find([*many(f"{folder}/a", sealed), *many(f"{folder}/b", sealed, 30)])
    assert not culprit.writer
    assert deleted(culprit) == [culprit.resource, scope]


@pytest.mark.parametrize("folder", ["namespaces", "persistentvolumeclaims/shop"])
def test_objects_that_hold_data_are_only_listed(find, folder):
    assert [words[1] for words in commands(find(many(folder, report())))] == ["get"]


@pytest.mark.parametrize(
    ("folder", "labels", "verbs"),
    [
        ("secrets/kube-system", {}, ["get"]),
        ("clusterrolebindings", {}, ["get"]),
        ("secrets/kube-system", {"app": "scan"}, ["get", "delete"]),
        ("events/kube-system", {}, ["get", "delete"]),
        ("example.com/reports/kube-system", {}, ["get", "delete"]),
        ("certificatesigningrequests", {}, ["get", "delete"]),
    ],
)
def test_objects_of_kubernetes_itself_are_not_deleted_with_a_runaway(find, folder, labels, verbs):
    assert [words[1] for words in commands(find(many(folder, report(labels=labels))))] == verbs


@pytest.mark.parametrize("finalizer", ["orphan", "batch.kubernetes.io/job-tracking"])
def test_finalizers_of_kubernetes_are_never_removed(find, finalizer):
    culprit = find(many("pods/shop", report(finalizers=["example.com/keep", finalizer])))
    assert [words[1] for words in commands(culprit)] == ["get", "delete"]


@pytest.mark.parametrize("folder", ["pods/shop", "pods/`id`", "--all/shop", "pods/a b"])
def test_names_stay_text(find, folder):
    odd = "`id` <b>\x1b$(id)"
    culprit = find(
        many(folder, report(odd, labels={odd: "a", "b": odd}, finalizers=[f"a.b/{odd}"]))
    )
    text = describe(culprit) + cure(SpaceReport(culprit=culprit), 42)
    assert not re.search(r"`id|<b>|\(id|\x1b", text)
    assert (culprit.resource, culprit.selector) == ("pods" if folder == "pods/shop" else "", "")


def test_finalizers_are_removed_only_from_deleted_objects_with_plain_names(find):
    *_, words = commands(find(many("pods/shop", report(finalizers=["example.com/keep"]))))
    assert words[words.index("-o") + 1].endswith(":metadata.deletionTimestamp")
    ends = ["007 2026", "kept <none>", "two words 2026", 'a","name":"b 2026', r"\x62 2026"]
    rows = "".join(f"v1 Pod shop {end}\n" for end in ends)
    printed = subprocess.check_output(["awk", words[words.index("awk") + 1]], input=rows, text=True)
    assert list(yaml.safe_load_all(printed)) == [k8s("v1", "Pod", "shop", "007")]


def test_other_prefix_of_an_api_server_is_recognized(find):
    culprit = find([(b"/k/namespaces/kube-system", b""), (b"/k/pods/shop/a", report())])
    assert (culprit.resource, culprit.namespace, culprit.writer) == ("pods", "shop", "scanner")
