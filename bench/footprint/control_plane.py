"""Runs Kubernetes on a store: API server, controller manager, scheduler and simulated nodes.

Blocking. Every wait also checks that all of them still work.
"""

import math
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.footprint import objects
from bench.footprint.kubelets import Kubelets
from bench.footprint.stores import Store
from bench.load import LoadError
from conformance.kubernetes import controllers
from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.client import Object
from tests.support.process import Server
from tests.support.waiting import wait_until

SECONDS_MAX = 240.0
REPLICAS = 10
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
SERVICES = "/api/v1/namespaces/default/services"
CONTROLLERS_RATE = ("--kube-api-qps=100", "--kube-api-burst=200")
"""The default of 20 requests a second would hold back the pods, their Events and status updates."""


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A running control plane."""

    store: Store
    apiserver: ApiServer
    controllers: Sequence[Server]
    kubelets: Kubelets

    def require_working(self) -> None:
        """Raise an error if a process has exited, or if a kubelet's request has failed."""
        for server in (*self.store.members, self.apiserver, *self.controllers):
            server.require_running()
        self.kubelets.require_working()

    def wait_ready(self) -> None:
        """Wait until the controllers have made every node schedulable, and pods can be created."""

        def is_ready() -> bool:
            self.require_working()
            is_tainted = any(node["spec"].get("taints") for node in self._list("/api/v1/nodes"))
            return not is_tainted and bool(self._list("/api/v1/namespaces/default/serviceaccounts"))

        wait_until(is_ready, SECONDS_MAX, lambda: LoadError("the nodes are not ready"), every=1)

    def make_pods(self, pods: int, per_second: float) -> None:
        """Create Deployments with Services at a fixed rate, and wait until all are available."""
        began = time.monotonic()
        with self.apiserver.client() as api:
            for number in range(math.ceil(pods / REPLICAS)):
                made, name = number * REPLICAS, f"web-{number:03}"
                time.sleep(max(0.0, began + made / per_second - time.monotonic()))
                self.require_working()
                api.create(DEPLOYMENTS, objects.deployment(name, min(REPLICAS, pods - made)))
                api.create(SERVICES, objects.service(name))

        def available() -> int:
            self.require_working()
            found = self._list(DEPLOYMENTS)
            return sum(each["status"].get("availableReplicas", 0) for each in found)

        wait_until(
            lambda: available() == pods,
            SECONDS_MAX,
            lambda: LoadError(f"only {available()} of {pods} pods are available"),
            every=0.5,
        )

    def require_running_pods(self, pods: int) -> None:
        """Raise `LoadError` unless exactly this many pods exist, all Running, on healthy nodes."""
        self.require_working()
        phases = [pod["status"]["phase"] for pod in self._list("/api/v1/pods")]
        if phases != ["Running"] * pods:
            found = f"{phases.count('Running')} of {len(phases)}"
            raise LoadError(f"{found} pods are Running; expected {pods}")
        if any(node["spec"].get("taints") for node in self._list("/api/v1/nodes")):
            raise LoadError("a node is no longer ready")

    def _list(self, path: str) -> list[Object]:
        """List from the API server's cache, which costs the store nothing."""
        with self.apiserver.client() as api:
            items: list[Object] = api.get(path, resourceVersion=0)["items"]
        return items


@contextmanager
def control_plane(
    store: Store,
    directory: Path,
    nodes: int,
    compact_seconds: float = 300,
    api_server: Path | None = None,
) -> Iterator[ControlPlane]:
    """Run a control plane with leader election until the block ends. Wait for it before use."""
    programs = controllers.programs()
    flags = [f"--etcd-compaction-interval={compact_seconds:g}s", "--event-ttl=1h", "--v=0"]
    endpoints = Endpoints(store.client_urls, store.tls)
    apiserver = ApiServer(
        endpoints,
        directory / "kubernetes",
        flags,
        program=api_server or programs / "kube-apiserver",
    )
    with ExitStack() as stack:
        stack.callback(apiserver.kill)
        apiserver.start(SECONDS_MAX)
        started = stack.enter_context(controllers.controllers(apiserver, CONTROLLERS_RATE))
        kubelets = stack.enter_context(Kubelets(apiserver, nodes))
        yield ControlPlane(store, apiserver, started, kubelets)
