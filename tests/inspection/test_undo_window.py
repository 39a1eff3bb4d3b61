"""`kvshim undo --since`: what it reverts, what it only lists, and what it refuses."""

import gzip
import json
import re
import subprocess
from base64 import b64decode, b64encode
from contextlib import closing

import pytest
import yaml

from kvshim.inspection.kubernetes.plan import LeftOut
from tests.inspection.kubernetes.stored import as_protobuf
from tests.inspection.support import k8s, secret, write_store
from tests.store.exchange.support import compact, open_store
from tests.support.messages import says, wording

SECRET = b"/registry/secrets/shop/db"
RELEASE = {"meta.helm.sh/release-name": "shop", "meta.helm.sh/release-namespace": "shop"}
RECORD = "sh.helm.release.v1.shop.v"


def put(kind, path, api_version="v1", **fields):
    namespace, _, name = path.rpartition("/")
    fields["metadata"] = {"uid": name, **fields.get("metadata", {})}
    content = k8s(api_version, kind, namespace, name, **fields)
    return f"/registry/{kind.lower()}s/{path}".encode(), as_protobuf(content)


def config(name, text="", **metadata):
    return put("ConfigMap", f"shop/{name}", data={"text": text}, metadata=metadata)


def web(replicas, ready=0):
    fields = {"spec": {"replicas": replicas}, "status": {"readyReplicas": ready}}
    metadata = {"labels": {"app": "web"}, "annotations": RELEASE}
    return put("Deployment", "shop/web", "apps/v1", metadata=metadata, **fields)


def record(number, status, **fields):
    labels = {"owner": "helm", "status": status}
    return put("Secret", f"shop/{RECORD}{number}", metadata={"labels": labels}, **fields)


def gone(change):
    return change[0], None


OF_WEB = {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "uid": "web"}]}
GOOD = [
    put("Namespace", "shop"),
    *(web(1), config("prices"), config("owned", **OF_WEB), (SECRET, secret("first"))),
    record(1, "deployed"),
    put("PersistentVolume", "disk"),
    (b"/registry/ranges/serviceips", b"none"),
]
BAD = [
    *(web(9), gone(config("prices")), config("debug"), (SECRET, secret("second"))),
    *(record(1, "superseded"), record(2, "deployed")),
    put("ReplicaSet", "shop/web-9", "apps/v1", metadata=OF_WEB),
    put("PersistentVolumeClaim", "shop/cache"),
    put("PersistentVolume", "disk", spec={"claimRef": {"uid": "cache"}}),
    (b"/registry/ranges/serviceips", b"one"),
]
SINCE, UNTIL = f"--since-revision={1 + len(GOOD)}", f"--until-revision={1 + len(GOOD + BAD)}"
REVERTED = {"web", "prices", "db", f"{RECORD}1"}


@pytest.fixture(autouse=True)
def data_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("ETCD_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    return write_store(tmp_path / "data", GOOD + BAD)


def manifests(done):
    return {each["metadata"]["name"]: each for each in yaml.safe_load_all(done.out)}


def left_out(done, reason):
    return set(re.findall(rf"(?m)^  \S+/(\S+): {reason}$", done.err))


@pytest.mark.parametrize("selection", ["-A", "-nshop", "ns/shop"])
def test_undo_of_a_deploy_reverts_and_only_lists_what_was_created(kvshim, selection):
    found = manifests(kvshim("undo", selection, SINCE))
    assert (found.keys(), found["web"]["spec"]["replicas"]) == (REVERTED, 1)

    done = kvshim("undo", selection, SINCE, "-o", "undo.yaml")
    assert done.code == 0, done.err
    assert left_out(done, LeftOut.CREATED) == {"debug", "cache", f"{RECORD}2"}
    assert says(done.err, wording("undo.window_helm", names=f"secrets/shop/{RECORD}2"))
    assert says(done.err, wording("undo.window_data", names="persistentvolumeclaims/shop/cache"))
    for unwanted in ("kubectl delete", found["db"]["data"]["password"], "second"):
        assert unwanted not in done.err


@pytest.mark.parametrize(
    ("options", "names"),
    [
        ("-l app=web", {"web"}),
        ("--release shop", {"web", f"{RECORD}1", f"{RECORD}2"}),
        ("cm", {"prices", "debug"}),
        ("cm --exclude cm/debug", {"prices"}),
    ],
)
def test_undo_and_diff_select_the_same_objects(kvshim, options, names):
    words = *options.split(), "-nshop", SINCE
    assert {each["name"] for each in kvshim("diff", *words, "-ojson").json["changes"]} == names
    done = kvshim("undo", *words)
    assert manifests(done).keys() | left_out(done, LeftOut.CREATED) == names
    assert "--exclude" not in done.err


@pytest.mark.parametrize(
    ("later", "name"),
    [
        (web(5), "deployments/shop/web"),
        (gone(web(9)), "deployments/shop/web"),
        ((SECRET, secret("third")), "secrets/shop/db"),
        (config("prices", "new", uid="another"), "configmaps/shop/prices"),
        (record(2, "superseded"), f"secrets/shop/{RECORD}1"),
    ],
    ids=["changed", "deleted", "secret", "created", "upgraded"],
)
def test_a_change_after_the_period_is_reverted_only_by_name(data_dir, kvshim, later, name):
    write_store(data_dir, [later])
    short = name.rpartition("/")[2]

    done = kvshim("undo", SINCE, UNTIL)
    assert (done.code, manifests(done).keys()) == (1, REVERTED - {short})
    assert says(done.err, wording("undo.window_conflict", name=name))

    assert kvshim("undo", SINCE, UNTIL, "--exclude", name, "-o", "undo.yaml").code == 0
    named = kvshim("undo", SINCE, UNTIL, name)
    assert manifests(named).keys() == {short}
    assert RECORD in name or says(named.err, wording("undo.window_overwrites", names=name))


def test_later_status_repairs_and_other_objects_do_not_conflict(data_dir, kvshim):
    repaired = (SECRET, secret("first")), gone(config("debug"))
    write_store(data_dir, [web(9, ready=9), gone(config("owned")), *repaired])
    done = kvshim("undo", SINCE, UNTIL)
    assert manifests(done).keys() == REVERTED - {"db"}
    assert not left_out(done, LeftOut.CHANGED_LATER)
    assert "debug" not in done.err


def test_an_encrypted_object_that_may_have_the_labels_is_a_problem(data_dir, kvshim):
    write_store(
        data_dir, [(SECRET, b"k8s:enc:kms:v2:a:1"), (SECRET, b"k8s:enc:kms:v2:a:2"), web(3)]
    )
    done = kvshim("undo", "-l", "app=web", f"--since-revision={2 + len(GOOD + BAD)}")
    assert (done.code, "secrets/shop/db" in done.err) == (1, True)


def test_undo_refuses_a_period_that_was_partly_compacted(data_dir, kvshim):
    with closing(open_store(data_dir / "kv-1.db")) as store:
        compact(store, 2 + len(GOOD))
    done = kvshim("undo", SINCE)
    assert (done.code, done.out) == (1, "")
    advised = re.search(r"--since-revision \d+", done.err)[0].split()
    assert manifests(kvshim("undo", *advised)).keys() == REVERTED - {"web"}


@pytest.mark.parametrize(
    "options",
    [
        [UNTIL],
        [SINCE, "--revision=3"],
        [SINCE, "--include-existing"],
        [SINCE, "--until-revision=3"],
    ],
)
def test_undo_refuses_options_that_make_no_period(kvshim, options):
    done = kvshim("undo", "-nshop", *options)
    assert (done.code, done.out, "--since" in done.err) == (2, "", True)


def test_a_change_that_added_the_selected_label_is_reverted(data_dir, kvshim):
    write_store(data_dir, [config("owned", "bad", labels={"app": "web"})])
    assert manifests(kvshim("undo", "-l", "app=web", SINCE)).keys() == {"web", "owned"}


def test_a_moment_that_leaves_changes_leads_to_the_period(kvshim):
    assert SINCE.replace("=", " ") in kvshim("undo", "-nshop", SINCE.replace("since-", "")).err


def test_the_record_of_an_undone_upgrade_is_marked_as_failed(data_dir, kvshim):
    packed = gzip.compress(b'{"version": 2, "info": {"status": "deployed"}}')
    data = {"release": b64encode(b64encode(packed)).decode()}
    write_store(data_dir, [record(2, "deployed", data=data)])

    done = kvshim("undo", "-nshop", SINCE)

    old, new = (manifests(done)[f"{RECORD}{number}"] for number in (1, 2))
    assert [each["metadata"]["labels"]["status"] for each in (old, new)] == ["deployed", "failed"]
    release = json.loads(gzip.decompress(b64decode(b64decode(new["data"]["release"]))))
    assert (release["version"], release["info"]["status"]) == (2, "failed")
    assert not says(done.err, wording("undo.window_helm"))


def test_each_step_reads_its_own_manifests_from_stdout(kvshim, tmp_path):
    done = kvshim("undo", "-nshop", SINCE)
    (tmp_path / "FILE").write_text(done.out)
    found = {}
    for reader, verb in re.findall(r"(?m)^  (.*) \| kubectl (\w+) -f -$", done.err):
        read = yaml.safe_load_all(subprocess.check_output(["sh", "-c", reader]))
        found[verb] = {each["metadata"]["name"] for each in read if each}
    assert found == {"create": {"prices"}, "replace": REVERTED - {"prices"}}


def test_no_change_of_the_period_is_skipped_without_a_reason(data_dir, kvshim):
    account, job = ("ServiceAccount", "shop/default"), ("Job", "shop/once", "batch/v1")
    complete = {"conditions": [{"type": "Complete", "status": "True"}]}
    before = [put(*account), put(*job, spec={"suspend": True})]
    after = [put(*account, imagePullSecrets=[{"name": "bad"}]), put(*job, status=complete)]
    after += [gone(web(9)), put("Deployment", "shop/web", "apps/v1", metadata={"uid": "new"})]
    write_store(data_dir, before + after)

    done = kvshim("undo", f"--since-revision={1 + len(GOOD + BAD + before)}")

    assert (manifests(done).keys(), left_out(done, LeftOut.FINISHED)) == ({"default"}, {"once"})
    assert re.search("Problem: deployments/shop/web", done.err)
