"""Each test causes an incident, runs the commands that `kvshim undo` prints, deploys again, and
compares with a twin namespace. `pytest -rP` shows the plans.
"""

import re
from pathlib import Path
from string import Template

import pytest

from conformance.kubernetes.controllers import reconciling
from conformance.undo.control_plane import SECONDS_MAX, ControlPlane, Terminal, commands
from conformance.undo.shops import CLAIMS, HERE, MakeTwins, Shop, Tool, Twins, warnings
from conformance.undo.simulated import EMPTY, operate_databases
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(600)
nightly = pytest.mark.nightly(part="users")

KUBECTL = (Tool.CLIENT_SIDE, Tool.SERVER_SIDE)


def tools(*each: Tool, in_ci: Tool | None = None) -> pytest.MarkDecorator:
    cases = [
        pytest.param(tool, id=tool.name.lower(), marks=[] if tool is in_ci else [nightly])
        for tool in each
    ]
    return pytest.mark.parametrize("tool", cases)


def custom(kind: str, name: str, body: str, group: str = "example.com") -> str:
    return f"---\napiVersion: {group}/v1\nkind: {kind}\nmetadata:\n  name: {name}\n{body}\n"


def delete_namespace(shop: Shop) -> None:
    shop.plane.terminal.show(f"kubectl delete namespace {shop.namespace}")
    shop.wait_settled()


def expect_lost_data(twins: Twins, plan: str, claim: str) -> None:
    """The plan warns of the claim, and the twin loses the same data."""
    assert claim in warnings(plan)
    twins.twin.storage.disks[twins.twin.objects(CLAIMS)[claim]["spec"]["volumeName"]] = EMPTY


# -- removed applications


@tools(Tool.HELM, Tool.HELM_CLIENT_SIDE, in_ci=Tool.HELM)
def test_helm_uninstall(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    shop.show("helm uninstall shop")
    shop.wait_gone(CLAIMS, "uploads", "data-db-0")

    terminal.undo(f"--release shop -n {shop.namespace} -o undo.yaml")

    twins.require_same_future()


@nightly
def test_helm_uninstall_that_keeps_the_history(make_twins: MakeTwins, terminal: Terminal):
    twins = make_twins(Tool.HELM)
    shop = twins.open()
    twins.deploy(3)
    shop.show("helm uninstall shop --keep-history")
    shop.wait_gone(CLAIMS, "uploads", "data-db-0")

    terminal.undo(f"--release shop -n {shop.namespace} -o undo.yaml")

    twins.require_equal()
    for each in twins:
        each.run("helm rollback shop 1")
    twins.require_same_future()


@tools(*KUBECTL, in_ci=Tool.CLIENT_SIDE)
def test_kubectl_delete(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    before, addresses = shop.plane.revision(), shop.objects("services")["web"]["spec"]
    shop.show(f"kubectl delete -f {shop.source}")
    shop.wait_gone(CLAIMS, "uploads", "data-db-0")

    plan = terminal.plan(f"-n {shop.namespace} --revision {before} -o undo.yaml")
    (script,) = re.findall("`(bash .*)`", plan)
    shop.run("kubectl create quota no-services --hard=services=0")
    wait_until(lambda: "0/0" in shop.run("kubectl get quota"), SECONDS_MAX)
    assert "exceeded quota" in terminal.show(script, code=1)
    shop.run("kubectl delete quota no-services")
    terminal.show(script)

    twins.require_same_future()
    assert shop.objects("services")["web"]["spec"] == addresses


@tools(*KUBECTL, Tool.HELM)
def test_deleted_namespace(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    delete_namespace(shop)

    terminal.undo(f"ns/{shop.namespace} -o undo.yaml")

    twins.require_same_future()


@nightly
def test_advised_revision_precedes_an_uninstall(make_twins: MakeTwins, terminal: Terminal):
    twins = make_twins(Tool.HELM)
    shop = twins.open()
    shop.show("helm uninstall shop")
    delete_namespace(shop)

    first = terminal.plan(f"ns/{shop.namespace} -o undo.yaml")
    [advice] = re.findall(r"pass (--revision \d+)", warnings(first))
    plan = terminal.undo(f"ns/{shop.namespace} {advice} -o undo.yaml --force")
    [outside] = re.findall(r"`(kvshim undo .*?)`", warnings(plan))
    for line in commands(terminal.show(outside)):
        terminal.show(line)

    twins.require_same_future()
    assert f"clusterroles/{shop.namespace}" in plan, "it is outside the namespace, so only listed"


@tools(Tool.CLIENT_SIDE, Tool.HELM)
def test_redeploy_before_the_undo(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    delete_namespace(shop)
    shop.create_namespace()
    shop.deploy(1)
    shop.wait_settled()
    claims = shop.objects(CLAIMS)

    plan = terminal.undo(f"ns/{shop.namespace} -o undo.yaml")

    assert all(f"/{name}" in warnings(plan) for name in ("keys", *claims))
    assert "data" not in shop.objects("secrets")["keys"], "it was replaced without being named"

    # The warnings' way back to the old disks: stop the Pods, delete the claims, and name them.
    shop.show("kubectl scale deploy/web sts/db --replicas=0")
    shop.show("kubectl delete pvc uploads data-db-0")
    shop.wait_settled()
    before = re.findall(r"revision (\d+)", plan)[0]
    names = "pvc/uploads pvc/data-db-0 secret/keys cm/settings sa/default deploy/web sts/db"
    terminal.undo(f"{names} -n {shop.namespace} --revision {before} -o undo.yaml --force")

    twins.require_same_future()


# -- owners and definitions


@nightly
@pytest.mark.parametrize(
    ("storage_class", "cascade"),
    [("retain", "background"), ("retain", "foreground"), ("delete", "background")],
)
def test_deleted_statefulset(
    make_twins: MakeTwins, terminal: Terminal, storage_class: str, cascade: str
):
    twins = make_twins(Tool.CLIENT_SIDE, storage_class)
    shop = twins.open()
    shop.show(f"kubectl delete sts/db --cascade={cascade}")
    shop.wait_gone(CLAIMS, "data-db-0")

    plan = terminal.undo(f"sts/db -n {shop.namespace} -o undo.yaml")

    if storage_class == "delete":
        expect_lost_data(twins, plan, "data-db-0")
    twins.require_same_future()


@nightly
@pytest.mark.parametrize("storage_class", ["retain", "delete"])
def test_deleted_object_of_an_operator(
    make_twins: MakeTwins, plane: ControlPlane, terminal: Terminal, storage_class: str
):
    shop, _ = twins = make_twins(Tool.SERVER_SIDE)
    source = custom("Database", "orders", f"spec: {{storageClassName: {storage_class}}}")
    for each in twins:
        each.apply(source)
        operate_databases(plane.api)
        each.patch("secrets", "orders", {"stringData": {"password": "opens the disk"}})
    twins.fill_disks()
    shop.show("kubectl delete database/orders")
    shop.wait_gone("secrets", "orders")
    shop.wait_gone(CLAIMS, "orders")

    with reconciling(plane.apiserver, operate_databases):
        plan = terminal.undo(f"databases/orders -n {shop.namespace} -o undo.yaml")

        if storage_class == "delete":
            expect_lost_data(twins, plan, "orders")
        twins.require_equal()
    for each in twins:
        each.apply(source.replace("spec: {", "spec: {volumeMode: Filesystem, "))
    twins.require_equal()


@tools(*KUBECTL)
def test_deleted_definition(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    shop, _ = twins = make_twins(tool)
    definition = Template((HERE / "widgets.yaml").read_text())

    def deploy(version: int) -> None:
        for each in twins:
            group = f"{each.namespace}.example.com"
            each.apply(definition.substitute(namespace=each.namespace, version=version))
            wait_until(lambda g=group: g in terminal.run("kubectl api-versions"), SECONDS_MAX)
            each.apply(custom("Widget", "blue", f"spec: {{size: {version}}}", group))
            each.also_compared = [
                f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.{group}",
                f"/apis/{group}/v1/namespaces/{each.namespace}/widgets/blue",
            ]
        twins.require_equal()

    deploy(1)
    name = f"crd/widgets.{shop.namespace}.example.com"
    terminal.show(f"kubectl delete {name}")

    terminal.undo(f"{name} -o undo.yaml")

    twins.require_equal()
    deploy(2)


@nightly
def test_finished_work_does_not_run_again(make_twins: MakeTwins, terminal: Terminal):
    shop = make_twins().shop
    pod = "{spec: {restartPolicy: Never, containers: [{name: job, image: job}]}}"
    job = f"spec: {{suspend: true, template: {pod}}}"
    shop.apply("".join(custom("Job", name, job, "batch") for name in ("early", "late", "waiting")))
    for name, phase in (("catalog", "Completed"), ("photos", "Paused")):
        shop.apply(custom("Import", name, "spec: {}"))
        shop.patch("imports", name, {"status": {"phase": phase}})

    def finish(name: str) -> None:
        shop.patch("jobs", name, {"spec": {"suspend": False}})
        shop.run(f"kubectl wait --for=condition=Complete job/{name} --timeout=120s")

    finish("early")
    before = shop.plane.revision()
    finish("late")
    delete_namespace(shop)

    plan = terminal.undo(f"ns/{shop.namespace} --revision {before} -o undo.yaml")

    assert list(shop.objects("jobs")) == ["waiting"]
    assert not shop.objects("pods")
    assert [each.get("status") for each in shop.objects("imports").values()] == [
        {"phase": "Paused"}
    ]
    assert all(f"/{name}" in warnings(plan) for name in ("early", "late", "catalog"))

    plan = terminal.undo(f"job/early -n {shop.namespace} -o undo.yaml --force")

    assert "/early" in warnings(plan)
    finish("early")


# -- changes


@tools(*Tool, in_ci=Tool.SERVER_SIDE)
def test_bad_deploy(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    before = shop.plane.time()
    shop.deploy(9, "broken=true")
    shop.wait_settled()
    assert "password-of" not in shop.show(
        f"kvshim diff --since {before} --encryption-config encryption.json"
    )

    plan = terminal.undo(f"--since {before} -n {shop.namespace} -o undo.yaml")

    created = [("configmaps", "debug"), *[("secrets", "sh.helm.release.v1.shop.v2")] * tool.is_helm]
    for resource, name in created:
        assert f"{resource}/{shop.namespace}/{name}" in plan
        shop.show(f"kubectl delete {resource}/{name}")
    twins.require_same_future()


@tools(Tool.HELM, Tool.HELM_CLIENT_SIDE)
def test_bad_upgrade_whose_record_stays(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    before = shop.plane.revision()
    shop.deploy(9)
    shop.wait_settled()

    terminal.undo(f"--release shop --since-revision {before} -n {shop.namespace} -o undo.yaml")

    for each in twins:
        each.deploy(2)
        each.show("helm history shop")
        each.run("kubectl delete secrets -l owner=helm")  # only their histories may differ
    twins.require_equal()


@nightly
def test_several_steps_from_stdout(make_twins: MakeTwins, terminal: Terminal):
    """Without field ownership, an apply of the same source must still remove nothing."""
    twins = make_twins()
    shop = twins.open()
    before = shop.plane.revision()
    shop.deploy(9)
    shop.show("kubectl delete secret/keys service/web")
    shop.wait_settled()

    terminal.undo(f"--since-revision {before} -n {shop.namespace} > FILE")

    twins.deploy(1)
    twins.deploy(2)


@tools(*KUBECTL, Tool.HELM)
def test_edit_by_hand(make_twins: MakeTwins, terminal: Terminal, tool: Tool):
    twins = make_twins(tool)
    shop = twins.open()
    shop.show("kubectl set image deploy/web web=web:broken")
    shop.wait_settled()

    terminal.undo(f"deploy/web -n {shop.namespace} -o undo.yaml")

    twins.require_same_future()


@nightly
def test_cordon(plane: ControlPlane, terminal: Terminal):
    """On a node of its own, which has no capacity for Pods."""
    plane.api.create("/api/v1/nodes", {"metadata": {"name": "spare"}})

    def wait_taints(*wanted: str) -> None:
        def taints() -> list[str]:
            spec = plane.api.get("/api/v1/nodes/spare")["spec"]
            return [taint["key"] for taint in spec.get("taints", ())]

        wait_until(lambda: taints() == list(wanted), SECONDS_MAX, taints, every=0.2)

    wait_taints()
    terminal.show("kubectl cordon spare")
    wait_taints("node.kubernetes.io/unschedulable")

    terminal.undo("node/spare -o undo.yaml")

    assert "unschedulable" not in plane.api.get("/api/v1/nodes/spare")["spec"]
    wait_taints()


# -- sources that do not know the present


@nightly
@pytest.mark.parametrize("volumes", ["released", "removed"])
@pytest.mark.parametrize("source", ["snapshot", "backups"])
def test_source_from_before_the_incident(
    make_twins: MakeTwins, terminal: Terminal, tmp_path: Path, source: str, volumes: str
):
    """The same steps must work whether or not the volumes' objects still exist."""
    twins = make_twins(Tool.HELM)
    shop = twins.open()
    names = [claim["spec"]["volumeName"] for claim in shop.objects(CLAIMS).values()]
    if source == "snapshot":
        shop.plane.datastore.etcdctl("snapshot", "save", str(tmp_path / source))
    else:
        terminal.run("kvshim backup now")
        shop.plane.copy_backups(tmp_path / source)
    delete_namespace(shop)
    if volumes == "removed":  # their disks are retained
        terminal.show(f"kubectl delete pv {' '.join(names)}")

    terminal.undo(f"ns/{shop.namespace} --from {tmp_path / source} --include-existing -o undo.yaml")

    twins.require_same_future()


@nightly
@pytest.mark.parametrize(
    ("tool", "storage_class"), [(Tool.CLIENT_SIDE, "retain"), (Tool.SERVER_SIDE, "delete")]
)
def test_snapshot_of_one_lost_claim_and_one_in_use(
    make_twins: MakeTwins, terminal: Terminal, tmp_path: Path, tool: Tool, storage_class: str
):
    twins = make_twins(tool, storage_class)
    shop, snapshot = twins.open(), tmp_path / "snapshot.db"
    shop.plane.datastore.etcdctl("snapshot", "save", str(snapshot))
    for each in twins:  # what survives has moved on since the snapshot
        each.deploy(3, "dbVersion=1")
        each.patch("serviceaccounts", "default", {"imagePullSecrets": [{"name": "newer"}]})
        each.wait_settled()
    shop.show("kubectl delete sts/db")
    shop.wait_gone(CLAIMS, "data-db-0")

    plan = terminal.plan(f"ns/{shop.namespace} --from {snapshot} --include-existing -o undo.yaml")
    for line in commands(plan):
        output = terminal.show(line, code=int(line.startswith("kubectl create")))
        # The API server allocates a Service's address before it looks at the name.
        refusals = re.findall(r"\(AlreadyExists\)|provided IP is already allocated", output)
        assert output.count("Error") == len(refusals)
    assert "Error" not in terminal.show("bash undo.yaml.d/undo.sh")

    if storage_class == "delete":
        expect_lost_data(twins, plan, "data-db-0")
    twins.require_same_future()
