"""`kvshim select` lists what the user has chosen, and nothing else."""

import json
import tracemalloc
from pathlib import Path

import pytest

from kvshim.base.errors import Outdated
from kvshim.base.kubernetes_folders import folder_of_resource
from kvshim.inspection.choice import NEVER_IN_BULK, Chosen, Exclusion
from kvshim.inspection.kubernetes.table import table
from kvshim.inspection.kubernetes.values import Decoder
from tests.inspection.kubernetes.stored import as_json, as_protobuf, field
from tests.inspection.support import k8s, write_store
from tests.support.messages import says, wording
from tests.support.terminal import steps_in

SEALED = b"k8s:enc:aesgcm:v1:key1:unreadable"
FILE = Path("chosen.json")


def stored(phase="", **metadata):
    """Its content names another object, which no reference may follow."""
    return as_json(k8s("v1", "Namespace", "", "prod", metadata=metadata, status={"phase": phase}))


@pytest.fixture
def fill(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    return lambda objects: write_store(
        tmp_path / "data", [(f"/registry/{path}".encode(), v) for path, v in objects.items()]
    )


def references():
    return list(map(json.loads, FILE.read_text().splitlines())) if FILE.exists() else []


def names():
    return ["{namespace}/{name}".format(**each["metadata"]) for each in references()]


@pytest.mark.parametrize(
    ("options", "chosen"),
    [
        ("-n ci", ["ci/db"]),
        ("--namespace-prefix ci-", ["ci-1/web-a", "ci-2/sealed"]),
        ("--name-prefix web- -n prod", ["prod/web-b"]),
        ("-A -l app=web", ["ci-1/web-a", "prod/web-b"]),
        ("-l app!=web", ["ci/db"]),
        ("-l app=web --field-selector status.phase=Failed", ["ci-1/web-a"]),
    ],
)
def test_objects_must_match_every_option(fill, kvshim, options, chosen):
    web = {"app": "web"}
    fill(
        {
            "pods/ci/db": stored(),
            "pods/ci-1/web-a": stored("Failed", labels=web),
            "pods/ci-2/sealed": SEALED,
            "pods/prod/web-b": stored("Running", labels=web),
        }
    )
    done = kvshim("select", "po", *options.split(), "-o", FILE)
    assert names() == chosen
    assert (Exclusion.UNREADABLE in done.err) == ("-l" in options)
    (deletion,) = [step for step in steps_in(done.err) if step.command]
    assert deletion.loses
    assert "--interactive" in deletion.command
    assert says(deletion.line, wording("inspect.answer_kubectl"))
    assert says(done.err, wording("inspect.space_returns_later"))


@pytest.mark.parametrize(
    "words",
    [
        ["secrets"],
        ["secrets", "-A"],
        ["secrets", "--terminating"],
        ["secrets", "-l", ""],
        ["secrets", "-n", "prod", "--name-prefix", ""],
        ["secrets", "--field-selector", "tpye!=a"],
        ["secrets/db", "-n", "prod"],
        ["", "-n", "prod"],
        ["clusterroles", "-n", "prod"],
        *([each, "-l", "app=web"] for each in ("ns", "no", "crd", "pv", "pvc")),
    ],
    ids=" ".join,
)
def test_no_list_without_a_choice_or_of_objects_that_hold_data(fill, kvshim, words):
    fill({"secrets/prod/db": stored(), "namespaces/prod": stored(labels={"app": "web"})})
    assert kvshim("select", *words, "-o", FILE).code == 2
    assert not FILE.exists()


def test_groups_are_shown_without_a_command(fill, kvshim):
    old = stored(creationTimestamp="2020-01-01T00:00:00Z")
    fill({"secrets/shop/web.v1": old, "secrets/shop/web.v2": SEALED, "secrets/shop/db": SEALED})
    done = kvshim("select", "secrets")
    *group, _, _, oldest, newest = done.out.splitlines()[1].split()
    assert (group, oldest[-1], newest) == (["shop", "web.*", "2"], "d", "-")
    assert not any(step.command for step in steps_in(done.err))


@pytest.mark.parametrize(
    ("folder", "option", "count"),
    [
        ("secrets/kube-system", "--name-prefix=a", 0),
        ("secrets/kube-system", "-l!keep", 0),
        ("clusterrolebindings", "--name-prefix=a", 0),
        ("secrets/kube-system", "-lapp=scan", 1),
        ("events/kube-system", "-A", 1),
        ("certificatesigningrequests", "--name-prefix=a", 1),
        ("pods", "-lapp=scan", 0),
        ("clusterroles/shop", "-lapp=scan", 0),
    ],
)
def test_objects_of_kubernetes_and_misplaced_keys_are_left_out(fill, kvshim, folder, option, count):
    fill({f"{folder}/a": stored(labels={"app": "scan"})})
    done = kvshim("select", folder.partition("/")[0], option, "-o", FILE)
    assert (len(names()), done.code) == (count, 1 - count)


def test_any_name_stays_text(fill, kvshim):
    odd = sorted(["e\nv1 Namespace none prod", 'a","name":"b', "007", "\x1b[2J\u2028`id`", "--all"])
    fill({f"events/team/{name}": stored() for name in odd})
    done = kvshim("select", "events", "-n", "team", "-o", "-")
    assert list(map(json.loads, done.out.splitlines())) == [
        k8s("v1", "Event", "team", n) for n in odd
    ]
    assert "\x1b" not in done.out + done.err


def test_every_built_in_resource_has_a_kind_even_if_it_is_encrypted(fill, kvshim):
    resources = [each for each in table().resources.values() if each.plural not in NEVER_IN_BULK]
    fill({f"{folder_of_resource(each.plural)}/shop/a": SEALED for each in resources})
    for each in resources:
        kvshim("select", each.plural, "--name-prefix=a", "-o", FILE, "--force")
        assert [found["kind"] for found in references()] == [each.kind] * each.namespaced


def test_custom_resource_gets_a_served_version(fill, kvshim):
    versions = [{"name": "v1", "storage": True}, {"name": "v2", "served": True}]
    spec = {"group": "x.io", "names": {"plural": "things", "kind": "Thing"}, "versions": versions}
    definition = as_json(k8s("v1", "CustomResourceDefinition", "", "", spec=spec))
    fill(
        {
            "apiextensions.k8s.io/customresourcedefinitions/things.x.io": definition,
            "x.io/things/kube-system/a": SEALED,
        }
    )
    kvshim("select", "things", "-A", "-o", FILE)
    assert references() == [k8s("x.io/v2", "Thing", "kube-system", "a")]


def test_terminating_spares_live_objects_and_finalizers_of_kubernetes(fill, kvshim):
    def deleted(*more):
        return stored(deletionTimestamp="2026-01-01T00:00:00Z", finalizers=["x.io/keep", *more])

    fill(
        {
            "pods/a/live": stored(finalizers=["x.io/keep"]),
            "pods/a/stuck": deleted(),
            "pods/a/orphan": deleted("orphan"),
            "pods/a/job": deleted("batch.kubernetes.io/job-tracking"),
        }
    )
    done = kvshim("select", "pods", "-n", "a", "--terminating", "-o", FILE)
    assert names() == ["a/stuck"]
    assert "kubectl" not in done.err


def test_one_of_several_api_servers_must_be_named(fill, kvshim):
    markers = "namespaces/kube-system", "beta/namespaces/kube-system"
    fill(dict.fromkeys([*markers, "pods/a/outer", "beta/pods/a/inner"], stored()))
    words = "select", "pods", "-n", "a", "-o", FILE
    refused = kvshim(*words)
    assert (refused.code, "/registry/beta" in refused.err) == (2, True)
    assert "/registry/beta" in kvshim(*words, "--etcd-prefix=/registry/beta").err
    assert names() == ["a/inner"]


def test_force_replaces_only_an_earlier_list_and_leaves_no_stale_one(fill, kvshim):
    store = fill({"pods/a/b": stored()}) / "kv-1.db"
    assert kvshim("select", "pods", "-n", "a", "-o", store, "--force").code == 1
    assert kvshim("select", "pods", "-n", "a", "-o", FILE).code == 0
    assert kvshim("select", "pods", "-n", "a", "-o", FILE).code == 1
    assert kvshim("select", "pods", "-n", "typo", "-o", FILE, "--force").code == 1
    assert not FILE.exists()


def test_search_that_a_compaction_interrupts_lists_each_object_once(fill, kvshim, monkeypatch):
    errors, objects = [Outdated("compacted")], Chosen.objects

    def interrupted(self):
        yield from objects(self)
        if errors:
            raise errors.pop()

    monkeypatch.setattr(Chosen, "objects", interrupted)
    fill({"pods/a/b": stored()})
    kvshim("select", "pods", "-n", "a", "-o", FILE)
    assert (names(), errors) == (["a/b"], [])


def test_objects_are_not_kept_in_memory(fill, kvshim):
    large = stored(labels={"app": "scan"}, annotations={"a": "x" * 200_000})
    fill({f"pods/a/p{number}": large for number in range(100)})
    kvshim("select", "pods")  # loads the modules
    tracemalloc.start()
    try:
        kvshim("select", "pods", "-l", "app=scan", "-o", FILE)
        assert tracemalloc.get_traced_memory()[1] < 20 * len(large)
    finally:
        tracemalloc.stop()
    assert len(names()) == 100


def test_a_label_rules_objects_out_undecoded_but_chooses_no_damaged_one(
    kvshim, tmp_path, monkeypatch
):
    def labelled(name, app, extra=b""):
        content = k8s("v1", "Pod", "shop", name, metadata={"labels": {"app": app}})
        return f"/registry/pods/shop/{name}".encode(), as_protobuf(content, extra)

    writes = [labelled("a", "web"), labelled("b", "db"), labelled("c", "web", field(2, b"\xff"))]
    decode, decoded = Decoder.decode, set()
    monkeypatch.setattr(Decoder, "decode", lambda *it: decoded.add(it[1]) or decode(*it))
    data_dir = write_store(tmp_path, writes)
    done = kvshim("select", "pods", "-l", "app=web", "-o", "-", "--data-dir", data_dir)
    assert done.json["metadata"]["name"] == "a"
    assert writes[1][0] not in decoded
