"""The printed commands and advice of `kvshim undo`, where the cluster has moved on."""

import re
from pathlib import Path

import pytest

from conformance.kubernetes.client import MERGE_PATCH
from conformance.undo.control_plane import Terminal, commands, control_plane
from conformance.undo.shops import CLAIMS, MakeTwins, Shop, Tool, warnings
from conformance.undo.simulated import VOLUMES

pytestmark = [pytest.mark.timeout(600), pytest.mark.nightly(part="users")]


def core(kind: str, name: str, body: str) -> str:
    return f"---\napiVersion: v1\nkind: {kind}\nmetadata:\n  name: {name}\n{body}\n"


def claim(shop: Shop, storage_class: str) -> str:
    """Apply the claim `data`. Returns its volume."""
    size = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}"
    spec = f"spec: {{{size}, storageClassName: {storage_class}}}"
    shop.apply(core("PersistentVolumeClaim", "data", spec))
    shop.wait_settled()
    return shop.objects(CLAIMS)["data"]["spec"]["volumeName"]


def delete_claim(shop: Shop) -> None:
    shop.show("kubectl delete pvc/data")
    shop.wait_settled()


def undo(shop: Shop, words: str) -> str:
    return f"{words} -n {shop.namespace} -o undo.yaml --force"


def revision_of(plan: str) -> str:
    return "--revision " + re.findall(r"as of revision (\d+)", plan)[0]


def test_claim_on_a_new_disk_returns_to_the_old_one(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    old, before = claim(shop, "retain"), shop.plane.revision()
    delete_claim(shop)
    new = claim(shop, "delete")

    plan = terminal.undo(undo(shop, f"pvc/data --revision {before}"), code=1)
    assert claim(shop, "delete") == new
    delete_claim(shop)
    terminal.undo(undo(shop, f"pvc/data {revision_of(plan)}"))

    assert claim(shop, "retain") == old
    assert shop.plane.api.get(f"{VOLUMES}/{new}")["status"]["phase"] == "Released"


def test_retained_volume_that_was_deleted(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    old = claim(shop, "retain")
    delete_claim(shop)
    terminal.show(f"kubectl delete pv/{old}")

    terminal.undo(undo(shop, "pvc/data"))

    assert claim(shop, "retain") == old


def test_terminating_claim_keeps_its_disk(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    old = claim(shop, "delete")
    shop.patch(CLAIMS, "data", {"metadata": {"finalizers": ["example.com/slow"]}})
    shop.show("kubectl delete pvc/data --wait=false")

    terminal.show(terminal.plan(undo(shop, "pvc/data"), code=1).split("`")[1])
    shop.patch(CLAIMS, "data", {"metadata": {"finalizers": None}})
    shop.wait_gone(CLAIMS, "data")
    terminal.undo(undo(shop, "pvc/data"))

    assert claim(shop, "delete") == old


def test_retained_volume_that_is_terminating(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    old, api = claim(shop, "retain"), shop.plane.api
    delete_claim(shop)
    api.patch(f"{VOLUMES}/{old}", {"metadata": {"finalizers": ["example.com/slow"]}}, MERGE_PATCH)
    api.delete(f"{VOLUMES}/{old}")

    plan = terminal.undo(undo(shop, "pvc/data"), code=1)
    api.patch(f"{VOLUMES}/{old}", {"metadata": {"finalizers": None}}, MERGE_PATCH)
    [advice] = re.findall(r"`(kvshim undo .*?)`", warnings(plan))
    for line in commands(terminal.show(advice)):
        terminal.show(line)

    assert claim(shop, "retain") == old


def test_snapshot_gives_owners_and_managers_only_to_what_it_creates(
    make_twins: MakeTwins, terminal: Terminal, tmp_path: Path
):
    shop, snapshot = make_twins(Tool.SERVER_SIDE).shop, tmp_path / "old.db"
    shop.apply(core("ConfigMap", "owner", ""))
    uid = shop.objects("configmaps")["owner"]["metadata"]["uid"]
    owned = f"  ownerReferences: [{{apiVersion: v1, kind: ConfigMap, name: owner, uid: {uid}}}]"
    shop.apply("".join(core("Secret", name, owned) for name in ("lost", "freed")))
    shop.apply(core("ServiceAccount", "default", "automountServiceAccountToken: false"))
    shop.plane.datastore.etcdctl("snapshot", "save", str(snapshot))
    shop.apply(core("Secret", "freed", "stringData: {a: b}"))
    shop.show("kubectl delete secret/lost sa/default")
    freed = shop.objects("secrets")["freed"]

    for line in commands(terminal.plan(undo(shop, f"--from {snapshot} --include-existing"))):
        terminal.show(line, code=int(line.startswith("kubectl create")))

    assert shop.objects("secrets")["freed"] == freed
    assert shop.objects("secrets")["lost"]["metadata"]["ownerReferences"][0]["uid"] == uid
    assert shop.objects("serviceaccounts")["default"]["automountServiceAccountToken"] is False
    shop.apply(core("ServiceAccount", "default", "automountServiceAccountToken: true"))


@pytest.mark.parametrize("present", ["bound", "released", "destroyed"])
def test_steps_from_a_snapshot_suit_any_present(
    make_twins: MakeTwins, terminal: Terminal, tmp_path: Path, present: str
):
    shop = make_twins().shop
    old, api = claim(shop, "delete"), shop.plane.api
    shop.plane.datastore.etcdctl("snapshot", "save", str(tmp_path / "old.db"))
    if present == "released":
        retain = {"spec": {"persistentVolumeReclaimPolicy": "Retain"}}
        api.patch(f"{VOLUMES}/{old}", retain, MERGE_PATCH)
    if present != "bound":
        delete_claim(shop)

    plan = terminal.plan(undo(shop, f"pvc/data --from {tmp_path / 'old.db'} --include-existing"))
    for line in commands(plan):
        terminal.show(line, code=int(present == "bound" and line.startswith("kubectl create")))

    now = claim(shop, "delete")
    assert (now == old) == (present != "destroyed")
    uid = shop.objects(CLAIMS)["data"]["metadata"]["uid"]
    assert api.get(f"{VOLUMES}/{now}")["spec"]["claimRef"]["uid"] == uid


@pytest.mark.parametrize("tool", [Tool.CLIENT_SIDE, Tool.SERVER_SIDE])
def test_interrupted_undo_is_finished_by_name(
    make_twins: MakeTwins, terminal: Terminal, tool: Tool
):
    twins = make_twins(tool)
    shop = twins.open()
    before = shop.plane.revision()
    shop.show(f"kubectl delete -f {shop.source}")
    shop.wait_gone(CLAIMS, "uploads", "data-db-0")
    words = undo(shop, f"--revision {before}")
    for line in commands(terminal.plan(words)):
        if "fields.json" not in line:
            terminal.show(line)
    shop.wait_settled()

    names = re.findall(r"\w+/[\w/-]+", warnings(terminal.plan(words, code=1)))
    terminal.undo(f"{' '.join(names)} {words}")

    twins.require_same_future()


def test_taken_addresses(make_twins: MakeTwins, terminal: Terminal):
    shop, other = make_twins()
    shop.apply(core("Service", "web", "spec: {type: NodePort, ports: [{port: 80}]}"))
    spec = shop.objects("services")["web"]["spec"]
    shop.show("kubectl delete service/web")
    other.apply(core("Service", "thief", f"spec: {spec}"))

    assert warnings(terminal.undo(undo(shop, "service/web"))).count("/thief") == 2


def test_immutable_object(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    shop.apply(core("ConfigMap", "frozen", "data: {a: good}"))
    shop.apply(core("ConfigMap", "frozen", "data: {a: bad}\nimmutable: true"))

    plan = terminal.plan(undo(shop, "cm/frozen"), code=1)
    assert "  kubectl" not in plan
    shop.show("kubectl delete cm/frozen --cascade=orphan")
    terminal.undo(undo(shop, f"cm/frozen {revision_of(plan)}"))

    assert shop.objects("configmaps")["frozen"]["data"] == {"a": "good"}


def test_two_owners_and_a_finalizer(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins(Tool.SERVER_SIDE).shop
    shop.apply(core("ConfigMap", "a", "") + core("ConfigMap", "b", "") + core("Secret", "c", ""))

    def metadata() -> dict[str, object]:
        found, head = shop.objects("configmaps"), {"apiVersion": "v1", "kind": "ConfigMap"}
        owners = [head | {"name": name, "uid": found[name]["metadata"]["uid"]} for name in "ab"]
        return {"ownerReferences": owners, "finalizers": ["example.com/keep"]}

    shop.patch("secrets", "c", {"metadata": metadata()})
    before = shop.plane.revision()
    shop.patch("secrets", "c", {"metadata": {"finalizers": None}})
    shop.show("kubectl delete secret/c cm/a")

    terminal.undo(undo(shop, f"cm/a --revision {before}"))

    assert metadata().items() <= shop.objects("secrets")["c"]["metadata"].items()


def test_script_changes_only_its_own_cluster(
    make_twins: MakeTwins, terminal: Terminal, tmp_path: Path
):
    """Its user has rights to one namespace. The other cluster then stands for a rebuilt one."""
    shop = make_twins().shop
    shop.run("kubectl create configmap prices")
    shop.run("kubectl create rolebinding ann --clusterrole=edit --user=ann")
    shop.run("kubectl delete configmap prices")
    terminal.plan(undo(shop, "cm/prices"))
    script, exists = "bash undo.yaml.d/undo.sh", f"kubectl get cm/prices -n {shop.namespace}"

    with control_plane(tmp_path) as other:
        other.terminal.run(f"kubectl create namespace {shop.namespace}")
        other.terminal.run(f"cp -r {terminal.directory}/undo.yaml* .")
        assert "--any-cluster" in other.terminal.show(script, code=1)
        other.terminal.run(exists, code=1)
        other.terminal.show(f"{script} --any-cluster && {exists}")

    terminal.run("""sed 's/"client-key":/"as": "ann", &/' "$KUBECONFIG" > ann.config""")
    terminal.run("KUBECONFIG=ann.config kubectl get namespace kube-system", code=1)
    terminal.show(f"KUBECONFIG=ann.config {script} && {exists}")
