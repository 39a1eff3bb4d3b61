"""`kvshim undo` on a stopped store: the moment that it chooses, its refusals, and its file."""

import os
import shlex
import sys
from contextlib import closing
from unittest.mock import Mock

import pytest
import yaml

from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes import definitions
from kvshim.inspection.kubernetes import plan as plans
from kvshim.inspection.store_source import StoreSource
from kvshim.inspection.undo import CannotUndo, plan_undo
from tests.inspection.kubernetes.stored import as_json, as_protobuf
from tests.inspection.support import files_in, k8s, secret, write_store
from tests.store.exchange.support import compact, open_store
from tests.support.messages import pattern, says, wording

SHOP, WEB = b"/registry/namespaces/shop", b"/registry/deployments/shop/web"
SECRET = b"/registry/secrets/shop/db"
TERMINATING = {"deletionTimestamp": "2026-01-02T03:04:05Z"}


def namespace(**metadata):
    return as_protobuf(k8s("v1", "Namespace", "", "shop", metadata=metadata))


def web(replicas, ready=0, **metadata):
    fields = {"spec": {"replicas": replicas}, "status": {"readyReplicas": ready}}
    return as_protobuf(k8s("apps/v1", "Deployment", "shop", "web", metadata=metadata, **fields))


CHANGES = {
    2: (SHOP, namespace()),
    3: (SECRET, secret("hunter2")),
    4: (WEB, web(1)),
    5: (WEB, web(2)),
    6: (WEB, web(2, ready=2, annotations={"deployment.kubernetes.io/revision": "2"})),
    7: (SHOP, namespace(**TERMINATING)),
    8: (SECRET, None),
    9: (WEB, web(2, **TERMINATING)),
    10: (WEB, None),
    11: (SHOP, namespace(**TERMINATING, labels={"a": "b"})),
    12: (SHOP, None),
}


@pytest.fixture
def store(tmp_path, monkeypatch):
    """Writes the changes up to a revision, and then further ones."""
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)

    def write(through, *more):
        first = [change for revision, change in CHANGES.items() if revision <= through]
        return write_store(tmp_path / "data", [*first, *more])

    return write


def kinds(text):
    return [manifest["kind"] for manifest in yaml.safe_load_all(text)]


def commands(done):
    return [shlex.split(line) for line in done.err.splitlines() if line.startswith("  kubectl")]


@pytest.mark.parametrize("name", [["ns/shop"], ["-n", "shop"]])
def test_a_namespace_returns_to_before_its_deletion_began(store, kvshim, tmp_path, name):
    data_dir = store(12)
    before = files_in(data_dir)
    done = kvshim("undo", *name, "-o", "my shop.yaml")

    file = tmp_path / "my shop.yaml"
    assert done.code == 0
    assert kinds(file.read_text()) == ["Namespace", "Secret", "Deployment"]
    assert "aHVudGVyMg==" in file.read_text()
    assert file.stat().st_mode & 0o777 == 0o600
    assert "revision 6" in done.err
    create, patch = commands(done)
    assert create == ["kubectl", "create", "-f", "my shop.yaml"]
    assert "--patch-file=my shop.yaml.d/1-fields.json" in patch
    assert not says(done.out + done.err, "hunter2", "aHVudGVyMg==")
    assert files_in(data_dir) == before


def test_a_namespace_that_was_created_again_gets_what_it_lacks(store, kvshim):
    store(12, (SHOP, namespace(labels={"new": "one"})), (SHOP, namespace()), (WEB, web(9)))
    assert kinds(kvshim("undo", "ns/shop").out) == ["Secret"]


def test_objects_deleted_in_a_living_namespace_come_back_as_of_a_moment(store, kvshim):
    store(6, (WEB, None), (SECRET, None))
    assert kinds(kvshim("undo", "-n", "shop", "--revision=6").out) == ["Secret", "Deployment"]
    assert kinds(kvshim("undo", "deploy", "-n", "shop", "--revision=6").out) == ["Deployment"]


def test_a_deleted_object_returns_as_it_was_before_its_finalizers_ran(store, kvshim):
    store(6, (WEB, web(0, **TERMINATING)), (WEB, None))
    done = kvshim("undo", "deploy/web", "-n", "shop")
    assert yaml.safe_load(done.out)["spec"]["replicas"] == 2
    assert commands(done)[0][1] == "create"


def test_a_changed_object_returns_to_before_its_last_change_beside_the_status(store, kvshim):
    store(6)
    done = kvshim("undo", "deployments/shop/web")
    assert yaml.safe_load(done.out)["spec"]["replicas"] == 1
    assert {"  -  replicas: 2", "  +  replicas: 1"} <= set(done.err.splitlines())
    assert commands(done)[0][1] == "replace"


@pytest.mark.parametrize("first", ["secrets/shop/db", "ns/shop deploy/shop/web --revision=3"])
def test_the_advice_of_a_refusal_reads_the_same_source(store, kvshim, tmp_path, first):
    moved = store(12).rename(tmp_path / "old data")
    refused = kvshim("undo", *first.split(), "--from", str(moved))
    assert kvshim(*shlex.split(refused.err.split("`")[1])[1:]).code == 0


def test_a_source_from_before_the_deletion_needs_include_existing(store, kvshim):
    store(6)
    done = kvshim("undo", "ns/shop", "--include-existing")
    assert kinds(done.out) == ["Namespace", "Secret", "Deployment"]


@pytest.mark.parametrize(
    ("through", "arguments", "message"),
    [
        (11, "ns/shop", wording("undo.terminating", name="namespaces/shop")),
        (8, "secrets/shop/db", wording("undo.terminating", name="namespaces/shop")),
        (12, "secrets/shop/db", wording("undo.no_namespace", name="shop")),
        (6, "ns/shop", wording("undo.not_deleted")),
        (6, "ns/shpo", wording("undo.no_deletion")),
        (6, "secrets/shop/db", wording("undo.not_changed")),
        (6, "deploy/shop/web --revision=3", wording("undo.did_not_exist")),
        (6, "deploy/shop/web --revision=5", wording("undo.same")),
        (6, "ranges/serviceips --revision=3", "only the API server"),
        (6, "deploy", wording("undo.not_single")),
        (6, "/service/leader", wording("undo.raw_key")),
        (12, "ns/shop -o yaml", wording("undo.format")),
        (12, "ns/shop -o /dev/null --force", wording("undo.not_regular")),
    ],
)
def test_what_cannot_be_undone_is_said_and_nothing_is_printed(
    store, kvshim, through, arguments, message
):
    store(through)
    done = kvshim("undo", *arguments.split())
    assert (bool(done.code), done.out) == (True, "")
    assert says(done.err, message)


def test_a_deletion_that_began_before_the_history_is_not_shown_as_complete(store, kvshim):
    with closing(open_store(store(12) / "kv-1.db")) as opened:
        compact(opened, 8)
    assert says(kvshim("undo", "ns/shop").err, wording("undo.no_deletion"))
    rest = kvshim("undo", "ns/shop", "--revision=8")
    assert (rest.code, kinds(rest.out)) == (1, ["Namespace", "Deployment"])


class EveryTwentySeconds:
    def time_of(self, revision):
        return revision * 20_000

    def revision_at(self, time_ms):
        return time_ms // 20_000


def plan_from(source, name):
    with closing(Inspector(source)) as inspector:
        return plan_undo(inspector, inspector.select(name)).plan


def test_objects_deleted_in_the_minute_before_their_namespace_are_named(store):
    meanwhile = [(b"other", b"")] * 3
    deletion = [(SHOP, namespace(**TERMINATING)), (SHOP, None)]
    data_dir = store(6, (SECRET, None), *meanwhile, (WEB, None), *deletion)
    (warning,) = plan_from(
        StoreSource(data_dir / "kv-1.db", EveryTwentySeconds()), "ns/shop"
    ).warnings
    named = wording("undo.just_before", names="deployments/shop/web", revision=10)
    assert says(warning, named)


def test_a_deletion_in_a_gap_does_not_bring_back_an_older_version(store):
    class WithGap(StoreSource):
        def changes(self, *arguments):
            return (change for change in super().changes(*arguments) if change.revision < 6)

    with pytest.raises(CannotUndo, match=pattern(wording("undo.gap"))):
        plan_from(WithGap(store(6, (WEB, None)) / "kv-1.db"), "deploy/shop/web")


def test_an_encrypted_secret_is_named_and_the_rest_is_printed(store, kvshim):
    deletion = [change for revision, change in CHANGES.items() if revision > 6]
    store(6, (SECRET, b"k8s:enc:aesgcm:v1:k1:0123"), *deletion)
    done = kvshim("undo", "ns/shop")
    assert (done.code, kinds(done.out)) == (1, ["Namespace", "Deployment"])
    assert "secrets/shop/db" in done.err


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
@pytest.mark.parametrize("command", ["undo ns/shop", "select deployments -n shop"])
def test_files_belong_to_the_user_who_ran_sudo(store, kvshim, tmp_path, monkeypatch, command):
    store(12 if command.startswith("undo") else 6)
    monkeypatch.setenv("SUDO_UID", "1234")
    monkeypatch.setenv("SUDO_GID", "5678")
    assert kvshim(*command.split(), "-o", "out.yaml").code == 0
    written = [path.stat() for path in (*tmp_path.glob("out*"), *tmp_path.glob("out*/*"))]
    assert {(each.st_uid, each.st_gid, each.st_mode & 0o077) for each in written} == {
        (1234, 5678, 0)
    }


def test_a_file_is_overwritten_only_with_force(store, kvshim, tmp_path):
    store(12)
    file = tmp_path / "shop.yaml"
    file.write_text("mine")
    assert kvshim("undo", "ns/shop", "-o", "shop.yaml").code == 1
    assert file.read_text() == "mine"
    assert kvshim("undo", "ns/shop", "-o", "shop.yaml", "--force").code == 0
    assert (len(kinds(file.read_text())), file.stat().st_mode & 0o777) == (3, 0o600)


def test_secrets_reach_a_terminal_only_on_request(store, kvshim, monkeypatch):
    store(12)
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    refused = kvshim("undo", "ns/shop")
    assert (refused.code, refused.out) == (2, "")
    assert "Secret" in kinds(kvshim("undo", "ns/shop", "-o", "-").out)


def test_an_undo_reads_a_definition_and_renders_a_manifest_only_once(kvshim, tmp_path, monkeypatch):
    spec = {"versions": [{"name": "v1", "served": True, "storage": True}]}
    name = "things.example.com"
    definition = k8s("apiextensions.k8s.io/v1", "CustomResourceDefinition", "", name, spec=spec)
    writes = [
        (f"/registry/apiextensions.k8s.io/customresourcedefinitions/{name}", definition),
        ("/registry/namespaces/shop", k8s("v1", "Namespace", "", "shop")),
        *(
            (f"/registry/example.com/things/shop/{n}", k8s("example.com/v1", "Thing", "shop", n))
            for n in "abcde"
        ),
    ]
    data_dir = write_store(tmp_path / "data", [(k.encode(), as_json(v)) for k, v in writes])
    monkeypatch.setattr(definitions, "essence", read := Mock(wraps=definitions.essence))
    monkeypatch.setattr(plans, "to_yaml", rendered := Mock(wraps=plans.to_yaml))
    options = "--include-existing", "-o", tmp_path / "undo.yaml", "--data-dir", data_dir
    assert kvshim("undo", "namespaces/shop", *options).code == 0
    assert (read.call_count, rendered.call_count) == (1, 6)
