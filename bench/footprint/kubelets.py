"""Simulated nodes, which write what kubelets write and run nothing.

Each renews its lease every 10 seconds and reports its status every 5 minutes. A pod gets three
updates of its status and three Events. One thread watches the pods of all nodes, and a few more
send the requests when they are due.
"""

import itertools
import json
import queue
import sched
import threading
from collections.abc import Callable
from functools import partial
from typing import Self

from bench.footprint import objects
from bench.load import LoadError
from conformance.kubernetes.apiserver import ApiServer
from conformance.kubernetes.client import ApiClient, Object

LEASE_SECONDS = 10.0
STATUS_SECONDS = 300.0
POD_STEP_SECONDS = 1.0
"""From a pod's acceptance to its start, and from there to its readiness."""
SENDERS = 4
TICK_SECONDS = 0.02

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
STRATEGIC = "application/strategic-merge-patch+json"

Step = Callable[[ApiClient], None]


class Kubelets:
    """The kubelets of some nodes. They run inside a `with` block."""

    def __init__(self, apiserver: ApiServer, nodes: int) -> None:
        self._apiserver = apiserver
        self._nodes = nodes
        self._timers = sched.scheduler()
        self._due: queue.SimpleQueue[Step | None] = queue.SimpleQueue()
        self._pod_numbers = itertools.count(1)
        self._watching = apiserver.client()
        self._watching.timeout_seconds = 3600
        self._stopping = threading.Event()
        self._failures: list[Exception] = []
        loops = [self._keep_time, self._watch_pods, *[self._send] * SENDERS]
        self._threads = [threading.Thread(target=self._run, args=[loop]) for loop in loops]

    def __enter__(self) -> Self:
        with self._apiserver.client() as api:
            for number in range(self._nodes):
                name, share = f"node-{number:03}", (number + 1) / self._nodes
                node = api.create("/api/v1/nodes", objects.node(name))
                lease = api.create(LEASES, objects.renewed(objects.lease(node)))
                self._after(share * LEASE_SECONDS, partial(self._renew, lease))
                self._after(share * STATUS_SECONDS, partial(self._report, name))
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for _sender in range(SENDERS):
            self._due.put(None)
        for thread in self._threads:
            while thread.is_alive():
                self._watching.interrupt()
                thread.join(0.1)

    def require_working(self) -> None:
        """Raise `LoadError` if a request has failed."""
        if self._failures:
            raise LoadError(f"a simulated kubelet failed: {self._failures[0]!r}")

    # -- the threads

    def _run(self, loop: Callable[[], None]) -> None:
        try:
            loop()
        except Exception as failure:  # the measuring thread raises it
            self._failures.append(failure)

    def _keep_time(self) -> None:
        while not self._stopping.wait(TICK_SECONDS):
            self._timers.run(blocking=False)

    def _send(self) -> None:
        with self._apiserver.client() as api:
            while (step := self._due.get()) and not self._stopping.is_set():
                step(api)

    def _watch_pods(self) -> None:
        with self._watching as api:
            bound = {"fieldSelector": "spec.nodeName!=", "timeoutSeconds": 86400}
            for line in api.stream("/api/v1/pods", watch="true", **bound):
                if line.startswith(b'{"type":"ADDED"'):
                    self._due.put(partial(self._accept, json.loads(line)["object"]))
        raise LoadError("the watch of pods has ended")

    def _after(self, seconds: float, step: Step) -> None:
        self._timers.enter(seconds, 0, self._due.put, [step])

    # -- the steps

    def _renew(self, lease: Object, api: ApiClient) -> None:
        lease = api.replace(f"{LEASES}/{lease['metadata']['name']}", objects.renewed(lease))
        self._after(LEASE_SECONDS, partial(self._renew, lease))

    def _report(self, name: str, api: ApiClient) -> None:
        _patch_status(api, f"/api/v1/nodes/{name}", objects.node_heartbeat())
        self._after(STATUS_SECONDS, partial(self._report, name))

    def _accept(self, pod: Object, api: ApiClient) -> None:
        _report_pod(api, pod, objects.creating_status())
        self._after(POD_STEP_SECONDS, partial(self._start, pod))

    def _start(self, pod: Object, api: ApiClient) -> None:
        for reason in ("Pulled", "Created", "Started"):
            api.create(f"{_namespace(pod)}/events", objects.event(pod, reason))
        number = next(self._pod_numbers)
        _report_pod(api, pod, objects.running_status(number, "False"))
        ready = objects.running_status(number, "True")
        self._after(POD_STEP_SECONDS, lambda api: _report_pod(api, pod, ready))


def _report_pod(api: ApiClient, pod: Object, status: Object) -> None:
    path = f"{_namespace(pod)}/pods/{pod['metadata']['name']}"
    api.get(path)  # as a kubelet does before each update
    _patch_status(api, path, status)


def _patch_status(api: ApiClient, path: str, status: Object) -> None:
    api.patch(f"{path}/status", {"status": status}, STRATEGIC, fieldManager="kubelet")


def _namespace(pod: Object) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}"
