"""A control plane with Kubernetes' default deadlines, on a cluster with a small quota."""

import itertools
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field

from conformance.kubernetes import controllers
from conformance.kubernetes.apiserver import ApiServer, Endpoints
from conformance.kubernetes.client import MERGE_PATCH, ApiClient, ApiError, Object
from conformance.runaways.runaways import Runaway
from tests.support.process import Server
from tests.support.waiting import repeating, wait_until
from tests.system.cluster.cluster import Cluster

SECONDS_MAX = 180.0
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
_DEFAULT_TIMES = ("--etcd-compaction-interval=5m", "--event-ttl=1h")


@dataclass
class Renewals:
    """The attempts to renew one Lease, twice a second."""

    times: list[float] = field(default_factory=lambda: [time.monotonic()])
    errors: list[str] = field(default_factory=list)

    def renew(self, api: ApiClient) -> None:
        change = {"spec": {"holderIdentity": str(time.monotonic())}}
        try:
            api.patch(f"{LEASES}/probe", change, MERGE_PATCH)
        except ApiError as error:
            self.errors.append(str(error))
        else:
            self.times.append(time.monotonic())

    def longest_gap(self) -> float:
        times = [*self.times, time.monotonic()]
        return max(after - before for before, after in itertools.pairwise(times))


class Plane:
    """An API server on all members, a controller manager and a scheduler."""

    def __init__(
        self, cluster: Cluster, deadlines: Sequence[str], api_flags: Sequence[str] = ()
    ) -> None:
        self.cluster = cluster
        self.apiserver = ApiServer(
            Endpoints(",".join(member.client_url for member in cluster.members)),
            cluster.directory / "kubernetes",
            (*_DEFAULT_TIMES, *api_flags),
            program=controllers.programs() / "kube-apiserver",
        )
        self._deadlines = deadlines
        self._controllers: Sequence[Server] = ()
        self._running = ExitStack()

    def start(self) -> None:
        """Returns when both controllers have won their elections."""
        self._running.callback(self.apiserver.kill)
        self.apiserver.start(SECONDS_MAX)
        former = self._holders()
        self._controllers = self._running.enter_context(
            controllers.controllers(self.apiserver, controllers.WITHOUT_HEARTBEATS, self._deadlines)
        )
        wait_until(lambda: len(self._holders() - former) == 2, SECONDS_MAX, every=0.5)

    def stop(self) -> None:
        self._running.close()

    def restart_leader(self) -> None:
        leader = self.cluster.wait_leader()
        leader.stop()
        self.cluster.restart(leader)
        self.cluster.wait_leader(SECONDS_MAX, everyone=True)

    def exited(self) -> list[str]:
        """The controllers that have exited, as they do when they lose their lease."""
        return [server.log.stem for server in self._controllers if not server.running]

    def get(self, path: str, **query: object) -> Object:
        with self.apiserver.client() as api:
            return api.get(path, **query)

    def roll_out(self, name: str) -> None:
        """Create a Deployment, and wait until its pods are ready."""
        labels = {"app": name}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "c", "image": name}]},
        }
        spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": pod}
        with self.apiserver.client() as api:
            api.create(DEPLOYMENTS, {"metadata": {"name": name}, "spec": spec})
        path = f"{DEPLOYMENTS}/{name}"
        wait_until(lambda: self.get(path)["status"].get("readyReplicas") == 2, SECONDS_MAX, every=1)

    @contextmanager
    def renewing(self) -> Iterator[Renewals]:
        with self.apiserver.client() as api:
            api.create(LEASES, {"metadata": {"name": "probe"}})
        renewals = Renewals()
        with controllers.reconciling(self.apiserver, renewals.renew):
            yield renewals

    @contextmanager
    def running(self, runaway: Runaway, pause_seconds: float) -> Iterator[None]:
        def step() -> None:
            with suppress(ApiError, OSError):
                runaway.step(api)

        with self.apiserver.client() as api, repeating(step, pause_seconds):
            yield

    def fill(self, runaway: Runaway, seconds_max: float = SECONDS_MAX) -> None:
        """Start the runaway, and let it write at full speed until it is refused."""
        with self.apiserver.client() as api:
            runaway.install(api)
        with self.running(runaway, 0.01):
            wait_until(lambda: runaway.is_refused, seconds_max, self.cluster.log_tails)

    def _holders(self) -> set[str]:
        elected = ("kube-controller-manager", "kube-scheduler")
        leases = [it for it in self.get(LEASES)["items"] if it["metadata"]["name"] in elected]
        return {holder for lease in leases if (holder := lease["spec"].get("holderIdentity"))}


@contextmanager
def control_plane(cluster: Cluster, deadlines: Sequence[str] = ()) -> Iterator[Plane]:
    """Starts the cluster too. `deadlines` are flags of both controllers."""
    plane = Plane(cluster, deadlines)
    with cluster:
        cluster.start()
        try:
            plane.start()
            with controllers.simulated_node(plane.apiserver):
                yield plane
        finally:
            plane.stop()
