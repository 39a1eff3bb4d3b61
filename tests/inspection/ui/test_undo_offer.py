"""The page's undo commands work, and begin where a removal began."""

import shlex
from contextlib import closing

import pytest
import yaml

from kvshim.cli.main import main
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.ui.one_object import OneObject
from kvshim.inspection.ui.parameters import Parameters
from tests.inspection.kubernetes.stored import as_json
from tests.inspection.support import k8s, write_store
from tests.inspection.ui.incidents import (
    CLOSING,
    ENDING,
    OPENED,
    SHOP,
    config,
    deleted,
    removed_namespace,
)
from tests.inspection.ui.support import namespace


@pytest.fixture
def follow(tmp_path, monkeypatch, capsys):
    """Runs what is offered for the write at an index. Returns its manifests by name, or None."""
    monkeypatch.chdir(tmp_path)

    def run(writes, index):
        data_dir = write_store(tmp_path / f"data{index}", writes)
        asked = {"key": writes[index][0].decode(), "change": str(index % len(writes) + 2)}
        with closing(Inspector(StoreSource.of_data_dir(data_dir))) as inspector:
            page = OneObject(inspector, ["--force", "--data-dir", str(data_dir)])
            if (undo := page.answer(Parameters(asked))["undo"]) is None:
                assert page.undo(Parameters(asked))["obstacles"]
                return None
        assert main(shlex.split(undo["command"])[1:]) == 0, capsys.readouterr().err
        manifests = yaml.safe_load_all((tmp_path / f"undo-{asked['change']}.yaml").read_text())
        return {each["metadata"]["name"]: each for each in manifests}

    return run


@pytest.mark.parametrize(
    "writes",
    [
        [config("a"), CLOSING, *deleted(config("a")), CLOSING],
        [config("a", data={"a": value}) for value in "121"],
        [(b"/registry/secrets/shop/a", b"k8s:enc:aesgcm:v1:k1:%40d" % n) for n in range(3)],
    ],
    ids=["stuck namespace", "already reverted", "encrypted"],
)
def test_a_command_that_would_fail_is_not_offered(follow, writes):
    assert follow([OPENED, *writes], -2) is None


@pytest.mark.parametrize(
    ("path", "kind", "owner"),
    [
        ("ranges/servicenodeports", "RangeAllocation", None),
        ("events/shop/a", "Event", None),
        ("pods/shop/a", "Pod", {"apiVersion": "apps/v1", "kind": "ReplicaSet"}),
        ("secrets/shop/sh.helm.release.v1.web.v1", "Secret", None),
    ],
)
def test_what_kubernetes_or_helm_manages_is_not_reverted_alone(follow, path, kind, owner):
    def version(label):
        metadata = {"labels": {"a": label}, "ownerReferences": [owner] if owner else []}
        content = k8s("v1", kind, "shop", path.rpartition("/")[2], metadata=metadata)
        return f"/registry/{path}".encode(), as_json(content)

    assert follow([OPENED, version("1"), version("2")], -1) is None


def test_the_undo_of_a_namespaces_label_reverts_it_and_nothing_in_it(follow):
    labelled = [(SHOP, namespace("shop", labels={"team": team})) for team in "abc"]
    for index, team in [(2, "a"), (3, "b")]:
        back = follow([config("a"), *labelled, *deleted(config("a"))], index)
        assert list(back) == ["shop"]
        assert back["shop"]["metadata"]["labels"] == {"team": team}


def test_an_offer_says_that_it_replaces_an_object_that_was_created_again(tmp_path):
    old, new = (config("a", data={"a": uid}, metadata={"uid": uid}) for uid in "12")
    write_store(tmp_path, [OPENED, old, *deleted(old), new])
    with closing(Inspector(StoreSource.of_data_dir(tmp_path))) as inspector:
        found = OneObject(inspector, []).undo(Parameters({"key": old[0].decode(), "change": "4"}))
    assert found["undo"]["kind"] == "replace"


def test_an_undo_from_backups_is_planned_only_on_request(tmp_path):
    write_store(tmp_path, [OPENED, config("a"), *deleted(config("a"))])
    asked = {"key": config("a")[0].decode(), "change": "4"}
    with closing(StoreSource.of_data_dir(tmp_path)) as source:
        near, far = (OneObject(Inspector(store, lambda: source), []) for store in (source, None))
        assert near.undo(Parameters(asked | {"quick": "1"}))["undo"]
        assert far.undo(Parameters(asked | {"quick": "1"}))["is_deferred"]
        assert far.undo(Parameters(asked))["undo"]


def test_an_object_returns_with_its_definition(follow):
    def definition(**metadata):
        spec = {"group": "example.com", "scope": "Namespaced"}
        spec["names"] = {"plural": "tasks", "kind": "Task"}
        spec["versions"] = [{"name": "v1", "served": True, "storage": True}]
        spec["validation"] = {"openAPIV3Schema": {"type": "object"}}
        head = ("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", "", "tasks.example.com")
        key = b"/registry/apiextensions.k8s.io/customresourcedefinitions/tasks.example.com"
        return key, as_json(k8s(*head, metadata=metadata, spec=spec))

    task = (
        b"/registry/example.com/tasks/shop/a",
        as_json(k8s("example.com/v1", "Task", "shop", "a")),
    )
    writes = [OPENED, definition(), task, definition(**ENDING), *deleted(task, definition())]
    for index in (-3, -2, -1):
        assert list(follow(writes, index)) == ["tasks.example.com", "a"]


@pytest.mark.parametrize("keeps_history", [False, True])
def test_every_write_of_an_uninstall_leads_to_the_whole_release(follow, keeps_history):
    def record(status):
        labels = {"owner": "helm", "status": status}
        return config("sh.helm.release.v1.web.v1", metadata={"labels": labels})

    release = {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"}
    owner = config("owner", metadata={"uid": "owner", "annotations": release})
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "owner"}
    owned = config("owned", metadata={"ownerReferences": [reference]})
    writes = [OPENED, record("deployed"), owner, owned, record("uninstalling")]
    end = [record("uninstalled")] if keeps_history else deleted(record(""))
    writes += [*deleted(owner), *end, *deleted(owned)]
    for index in range(4, len(writes)):
        back = follow(writes, index)
        assert back.pop("sh.helm.release.v1.web.v1")["metadata"]["labels"]["status"] == "deployed"
        assert set(back) == {"owner", "owned"}


def test_deletions_before_that_of_the_namespace_are_undone_from_the_first(follow):
    a, b = config("a"), config("b")
    writes = [OPENED, a, b, *deleted(a, b), CLOSING, *deleted(OPENED)]
    assert set(follow(writes, 4)) == {"shop", "a", "b"}


def test_the_first_of_two_removals_is_undone_from_its_own_start(follow):
    assert set(follow(removed_namespace("ab") + removed_namespace("c"), 5)) == {"shop", "a", "b"}


def test_a_command_in_an_obstacle_reads_the_same_source(tmp_path):
    write_store(tmp_path, [config("a"), *deleted(config("a"))])  # without its namespace
    asked = Parameters({"key": config("a")[0].decode(), "change": "3"})
    with closing(Inspector(StoreSource.of_data_dir(tmp_path))) as inspector:
        (obstacle,) = OneObject(inspector, ["--from", "my.db"]).undo(asked)["obstacles"]
    assert "`kvshim history namespaces/shop --from my.db`" in obstacle


def test_a_helm_record_advises_the_undo_of_its_upgrade(tmp_path, monkeypatch, capsys):
    def record(number, status):
        labels = {"owner": "helm", "status": status}
        return config(f"sh.helm.release.v1.web.v{number}", metadata={"labels": labels})

    def advice(index):
        asked = Parameters({"key": writes[index][0].decode(), "change": str(index + 2)})
        with closing(Inspector(StoreSource.of_data_dir(data_dir))) as inspector:
            page = OneObject(inspector, ["--data-dir", str(data_dir)])
            (obstacle,) = page.undo(asked)["obstacles"]
        assert "rollback" not in obstacle  # it would create a deleted claim again, empty
        return [shlex.split(command) for command in obstacle.split("`")[1::2]]

    release = {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"}
    good, bad = (config("a", data={"a": v}, metadata={"annotations": release}) for v in "12")
    writes = [OPENED, record(1, "pending-install"), good, record(1, "deployed")]
    writes += [record(2, "pending-upgrade"), bad, record(1, "superseded"), record(2, "deployed")]
    data_dir = write_store(tmp_path / "data", writes)
    monkeypatch.chdir(tmp_path)

    assert advice(3) == []  # an install is no upgrade
    for index in (6, 7):
        (command,) = advice(index)
        assert main(command[1:]) == 0, capsys.readouterr().err
        manifests = yaml.safe_load_all((tmp_path / command[command.index("-o") + 1]).read_text())
        back = {each["metadata"]["name"]: each for each in manifests}
        assert back["a"]["data"] == {"a": "1"}
        assert back["sh.helm.release.v1.web.v1"]["metadata"]["labels"]["status"] == "deployed"
