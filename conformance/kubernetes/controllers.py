"""Kubernetes' controllers and scheduler beside an `ApiServer`, and a node that only pretends."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiClient, ApiError, Object
from conformance.real_cluster import base_disk, host
from tests.support.process import Server, serving
from tests.support.waiting import repeating

NODE = "simulated"
WITHOUT_HEARTBEATS = ("--node-monitor-grace-period=24h", "--node-startup-grace-period=24h")
"""The manager's flags for `simulated_node`, which renews no lease."""
PATIENT = ("--leader-elect-lease-duration=120s", "--leader-elect-renew-deadline=100s")
"""They renew their leases at the usual rate, but do not exit when a busy machine delays them."""
_MERGE = "application/merge-patch+json"


def programs() -> Path:
    """The folder with Kubernetes' programs from conda-forge, which the first call installs."""
    name = f"kubernetes-{base_disk.KUBERNETES}"
    return host.cached(name, base_disk.install_kubernetes) / "env/bin"


@contextmanager
def controllers(
    apiserver: ApiServer, manager_flags: Sequence[str], deadlines: Sequence[str] = PATIENT
) -> Iterator[Sequence[Server]]:
    """Run kube-controller-manager and kube-scheduler. They listen on no port."""
    common = [f"--kubeconfig={apiserver.kubeconfig}", "--secure-port=0", *deadlines]
    manager = [
        f"--service-account-private-key-file={apiserver.certs.service_account_key}",
        f"--root-ca-file={apiserver.certs.ca_cert}",
        f"--flex-volume-plugin-dir={apiserver.directory / 'volume-plugins'}",
        *manager_flags,
    ]
    folder, logs = programs(), apiserver.directory
    with (
        serving([folder / "kube-controller-manager", *common, *manager], logs / "manager.log") as a,
        serving([folder / "kube-scheduler", *common], logs / "scheduler.log") as b,
    ):
        yield a, b


@contextmanager
def reconciling(apiserver: ApiServer, reconcile: Callable[[ApiClient], None]) -> Iterator[None]:
    """Call a function repeatedly on a thread. Like a controller, it retries failed requests."""

    def step(api: ApiClient) -> None:
        with suppress(ApiError, OSError):
            reconcile(api)

    with apiserver.client() as api, repeating(lambda: step(api), 0.5):
        yield


@contextmanager
def simulated_node(apiserver: ApiServer) -> Iterator[None]:
    """A node that reports its Pods as ready, or as succeeded if they never restart."""

    def advance_pods(api: ApiClient) -> None:
        for pod in api.get("/api/v1/pods", fieldSelector=f"spec.nodeName={NODE}")["items"]:
            _advance(api, pod)

    with apiserver.client() as api:
        capacity = {"cpu": "8", "memory": "8Gi", "pods": "500"}
        status = {"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]}
        api.create("/api/v1/nodes", {"metadata": {"name": NODE}, "status": status})
        api.patch(f"/api/v1/nodes/{NODE}", {"spec": {"taints": None}}, _MERGE)
    with reconciling(apiserver, advance_pods):
        yield


def _advance(api: ApiClient, pod: Object) -> None:
    metadata = pod["metadata"]
    path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
    if "deletionTimestamp" in metadata:
        api.delete(path, gracePeriodSeconds=0)
    elif pod["status"]["phase"] == "Pending":
        status: Object = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        status["containerStatuses"] = [
            {"name": each["name"], "ready": True, "state": {"running": {}}}
            for each in pod["spec"]["containers"]
        ]
        if pod["spec"]["restartPolicy"] == "Never":
            status = {"phase": "Succeeded"}
        api.patch(f"{path}/status", {"status": status}, _MERGE, fieldManager="kubelet")
