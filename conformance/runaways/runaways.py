"""Four controllers that write without end. Each has a namespace, with one object of another's."""

import base64
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from conformance.kubernetes.client import MERGE_PATCH, ApiClient, ApiError, Object
from tests.support.waiting import wait_until

NAMESPACE = "scans"
NAME_PREFIX = "scan-"
WRITER = "scanner"
BYSTANDER = "bystander"
NO_SPACE = "database space exceeded"

_DEFINITION = {
    "metadata": {"name": "reports.example.com"},
    "spec": {
        "group": "example.com",
        "names": {"plural": "reports", "kind": "Report"},
        "scope": "Namespaced",
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object"}},
            }
        ],
    },
}


@dataclass
class Runaway:
    """Creates objects. When that is refused it updates them, and so goes deep into the reserve."""

    title = ""
    resource = ""
    group = "/api/v1"
    choice = ""
    """The options of `kvshim select` for its objects; empty if nothing needs deleting."""

    object_bytes: int
    is_refused: bool = False
    is_held: bool = False
    """Set when an update is refused too, which happens from the middle of the reserve."""
    names: list[str] = field(default_factory=list)
    _random: random.Random = field(default_factory=lambda: random.Random(1))

    @property
    def path(self) -> str:
        return f"{self.group}/namespaces/{NAMESPACE}/{self.resource.partition('.')[0]}"

    def install(self, api: ApiClient) -> None:
        api.create("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        wait_until(lambda: self.create_other(api, BYSTANDER), 120, ignoring=ApiError, every=0.5)

    def create_other(self, api: ApiClient, name: str) -> Object:
        return api.create(self.path, self._body() | {"metadata": {"name": name}})

    def step(self, api: ApiClient) -> None:
        """Raises `ApiError` and `OSError`."""
        if not _fits(lambda: self._write(api)):
            self.is_refused = True
            if not _fits(lambda: self._rewrite(api, self._random.choice(self.names))):
                self.is_held = True

    def _body(self) -> Object:
        return {}

    def _write(self, api: ApiClient) -> None:
        raise NotImplementedError

    def _create(self, api: ApiClient, fields: Object, **metadata: object) -> None:
        metadata |= {"generateName": NAME_PREFIX, "annotations": self._filling()}
        body = self._body() | fields | {"metadata": metadata}
        created = api.create(f"{self.path}?fieldManager={WRITER}", body)
        self.names.append(created["metadata"]["name"])

    def _rewrite(self, api: ApiClient, name: str) -> None:
        change = {"metadata": {"annotations": self._filling()}}
        api.patch(f"{self.path}/{name}", change, MERGE_PATCH, fieldManager=WRITER)

    def _filling(self) -> Object:
        content = self._random.randbytes(self.object_bytes * 3 // 4)
        return {"result": base64.b64encode(content).decode()}


class Reports(Runaway):
    title = "custom resources with finalizers"
    resource = "reports.example.com"
    group = "/apis/example.com/v1"
    choice = f"-n {NAMESPACE} -l app=scan"

    def install(self, api: ApiClient) -> None:
        api.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", _DEFINITION)
        super().install(api)

    def _body(self) -> Object:
        return {"apiVersion": "example.com/v1", "kind": "Report"}

    def _write(self, api: ApiClient) -> None:
        self._create(api, {}, labels={"app": "scan"}, finalizers=["example.com/archive"])


class Pods(Runaway):
    title = "pods"
    resource = "pods"
    choice = "-l app=scan"

    def _body(self) -> Object:
        return {"spec": {"schedulerName": "none", "containers": [{"name": "c", "image": "scan"}]}}

    def _write(self, api: ApiClient) -> None:
        self._create(api, {}, labels={"app": "scan"})


class Events(Runaway):
    title = "Events"
    resource = "events"
    choice = f"-n {NAMESPACE} --name-prefix {NAME_PREFIX}"

    def _body(self) -> Object:
        return {"involvedObject": {"namespace": NAMESPACE}, "reason": "Started"}

    def _write(self, api: ApiClient) -> None:
        self._create(api, {"reason": "PolicyViolation"})


class Rewrites(Runaway):
    title = "one large object, rewritten"
    resource = "configmaps"

    def _body(self) -> Object:
        return {"data": {"state": "x" * 3 * self.object_bytes}}

    def _write(self, api: ApiClient) -> None:
        if self.names:
            self._rewrite(api, self.names[0])
        else:
            self._create(api, {})


def _fits(write: Callable[[], None]) -> bool:
    try:
        write()
    except ApiError as error:
        if NO_SPACE not in str(error):
            raise
        return False
    return True


RUNAWAYS = (Reports, Pods, Events, Rewrites)
