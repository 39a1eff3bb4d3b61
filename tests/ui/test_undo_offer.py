"""The page's undo commands work, and begin where a removal began."""

import shlex
from contextlib import closing

import pytest
import yaml

from kvshim.cli.main import main
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.store_source import StoreSource
from kvshim.ui.one_object import OneObject
from kvshim.ui.parameters import Parameters
from tests.inspection.support import k8s, write_store
from tests.kubernetes.stored import as_json
from tests.ui.incidents import CLOSING, ENDING, OPENED, SHOP, config, deleted, removed_namespace
from tests.ui.support import namespace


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
        manifests = yaml.safe_load_all((tmp_path / "undo.yaml").read_text())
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


def test_the_undo_of_a_namespaces_label_reverts_it(follow):
    writes = [(SHOP, namespace("shop", labels={"team": team})) for team in "ab"]
    assert follow(writes, -1)["shop"]["metadata"]["labels"] == {"team": "a"}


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


def test_every_write_of_an_uninstall_leads_to_the_whole_release(follow):
    def record(status):
        labels = {"owner": "helm", "status": status}
        return config("sh.helm.release.v1.web.v1", metadata={"labels": labels})

    release = {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "shop"}
    owner = config("owner", metadata={"uid": "owner", "annotations": release})
    reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": "owner"}
    owned = config("owned", metadata={"ownerReferences": [reference]})
    writes = [OPENED, record("deployed"), owner, owned, record("uninstalling")]
    writes += deleted(owner, record(""), owned)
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
