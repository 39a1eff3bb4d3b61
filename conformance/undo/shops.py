"""The chart's application in two namespaces: one for an incident, and a twin to compare with."""

import difflib
import enum
import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from conformance.kubernetes.client import MERGE_PATCH, Object
from conformance.undo.control_plane import SECONDS_MAX, ControlPlane
from conformance.undo.simulated import EMPTY, VOLUMES, Storage
from kvshim.base.text import shell
from tests.support.waiting import wait_until

HERE = Path(__file__).parent
CLAIMS = "persistentvolumeclaims"
GROUPS = {
    **dict.fromkeys(("configmaps", "secrets", "serviceaccounts", "services"), "/api/v1"),
    **dict.fromkeys((CLAIMS, "pods"), "/api/v1"),
    **dict.fromkeys(("deployments", "statefulsets"), "/apis/apps/v1"),
    **dict.fromkeys(("databases", "imports"), "/apis/example.com/v1"),
    "jobs": "/apis/batch/v1",
}
COMPARED = [resource for resource in GROUPS if resource not in ("pods", "jobs")]
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
BOOKKEEPING = ("deployment.kubernetes.io/", "pv.kubernetes.io/", "volume.")
"""Prefixes of the annotations in which controllers record how they got to the present state."""


class Tool(enum.Enum):
    """The command that deploys."""

    CLIENT_SIDE = "kubectl apply"
    SERVER_SIDE = "kubectl apply --server-side"
    HELM = "helm upgrade --install"
    HELM_CLIENT_SIDE = "helm upgrade --install --server-side=false"
    """As Helm 3 deploys."""

    @property
    def is_helm(self) -> bool:
        return self.value.startswith("helm")


@dataclass(slots=True)
class Shop:
    """One namespace. Helm's release is `shop`, and kubectl's manifests are in `source`."""

    plane: ControlPlane
    storage: Storage
    namespace: str
    tool: Tool
    storage_class: str = "retain"
    also_compared: list[str] = field(default_factory=list)
    """API paths of further objects."""

    @property
    def source(self) -> str:
        return f"{self.namespace}-source.yaml"

    def run(self, line: str) -> str:
        return self.plane.terminal.run(f"{line} -n {self.namespace}")

    def show(self, line: str) -> str:
        return self.plane.terminal.show(f"{line} -n {self.namespace}")

    def path(self, resource: str) -> str:
        return f"{GROUPS[resource]}/namespaces/{self.namespace}/{resource}"

    def objects(self, resource: str) -> dict[str, Object]:
        items = self.plane.api.get(self.path(resource))["items"]
        return {each["metadata"]["name"]: each for each in items}

    def patch(self, resource: str, name: str, change: Object) -> None:
        path = f"{self.path(resource)}/{name}"
        self.plane.api.patch(path, change, MERGE_PATCH, fieldManager="user")

    def apply(self, manifests: str) -> None:
        (self.plane.terminal.directory / self.source).write_text(manifests)
        self.run(f"{self.tool.value} -f {self.source}")

    def create_namespace(self) -> None:
        metadata = {"name": self.namespace, "labels": {"team": "sales"}}
        self.plane.api.create("/api/v1/namespaces", {"metadata": metadata})
        self.plane.wait_served(f"{self.path('serviceaccounts')}/default")
        self.plane.wait_served(f"{self.path('configmaps')}/kube-root-ca.crt")

    def deploy(self, version: int, *values: str) -> None:
        values += (f"version={version}", f"storageClass={self.storage_class}")
        release = shell("shop", str(HERE / "chart"), "--set", ",".join(values))
        if self.tool.is_helm:
            self.run(f"{self.tool.value} {release}")
        else:
            self.apply(self.run(f"helm template {release} --set clusterRole=false"))

    def use(self) -> None:
        """Make the changes of the application and its users, which no source has."""
        self.patch("secrets", "keys", {"stringData": {"key": "made by the application"}})
        self.patch("deployments", "web/scale", {"spec": {"replicas": 2}})
        self.patch("configmaps", "settings", {"data": {"banner": "Sale"}})
        self.patch("serviceaccounts", "default", {"imagePullSecrets": [{"name": "registry"}]})

    def fill_disks(self) -> None:
        for name, claim in self.objects(CLAIMS).items():
            self.storage.disks[claim["spec"]["volumeName"]] = f"{name} of {self.namespace}"

    def wait_settled(self) -> None:
        """Wait until the controllers have nothing left to do."""
        wait_until(
            lambda: not any(self._unsettled()),
            SECONDS_MAX,
            lambda: yaml.safe_dump(list(self._unsettled())),
            every=0.3,
        )

    def wait_gone(self, resource: str, *names: str) -> None:
        wait_until(lambda: self.objects(resource).keys().isdisjoint(names), SECONDS_MAX, every=0.3)
        self.wait_settled()

    def state(self) -> dict[str, Object]:
        """What must be equal in twins, with the data of each claim in place of its volume."""
        api = self.plane.api
        paths = [f"/api/v1/namespaces/{self.namespace}", *self.also_compared]
        found = {path: _comparable(api.get(path)) for path in paths}
        for resource in COMPARED:
            for name, each in self.objects(resource).items():
                found[f"{resource}/{name}"] = _comparable(each)
                if resource == CLAIMS:
                    volume = each["spec"].pop("volumeName", "")
                    each["data"] = self.storage.disks.get(volume, EMPTY)
        return json.loads(json.dumps(found).replace(self.namespace, "NAMESPACE"))

    def _unsettled(self) -> Iterator[Object]:
        for each in [*self.objects("deployments").values(), *self.objects("statefulsets").values()]:
            counts = ("replicas", "updatedReplicas", "readyReplicas")
            wanted = dict.fromkeys(counts, each["spec"]["replicas"])
            wanted["observedGeneration"] = each["metadata"]["generation"]
            if any(each["status"].get(name, 0) != count for name, count in wanted.items()):
                yield each
        claims = self.objects(CLAIMS).values()
        for each in [*self.objects("pods").values(), *claims]:
            is_ready = each["status"]["phase"] in ("Running", "Succeeded", "Bound")
            if not is_ready or "deletionTimestamp" in each["metadata"]:
                yield each
        used = {claim["spec"].get("volumeName") for claim in claims}
        for volume in self.plane.api.get(VOLUMES)["items"]:
            spec, phase = volume["spec"], volume["status"]["phase"]
            is_ours = spec.get("claimRef", {}).get("namespace") == self.namespace
            is_kept = phase != "Bound" and spec["persistentVolumeReclaimPolicy"] == "Retain"
            if is_ours and not is_kept and volume["metadata"]["name"] not in used:
                yield volume


def _comparable(found: Object) -> Object:
    """Remove from an object what Kubernetes assigns."""
    metadata = found["metadata"]
    for name in ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields"):
        metadata.pop(name, None)
    for owner in metadata.get("ownerReferences", ()):
        del owner["uid"]
    metadata["annotations"] = {
        name: json.loads(value) if name == LAST_APPLIED else value
        for name, value in metadata.get("annotations", {}).items()
        if not name.startswith(BOOKKEEPING)
    }
    if found.get("kind") != "Import":
        found.pop("status", None)
    if "clusterIP" in (spec := found.get("spec", {})):
        del spec["clusterIP"], spec["clusterIPs"], spec["ports"][0]["nodePort"]
    if found.get("type") == "helm.sh/release.v1":  # its data and other labels contain times
        return {"status": metadata["labels"]["status"]}
    return found


@dataclass(frozen=True, slots=True)
class Twins:
    """Two shops that get the same deploys and changes."""

    shop: Shop
    twin: Shop

    def __iter__(self) -> Iterator[Shop]:
        return iter((self.shop, self.twin))

    def open(self) -> Shop:
        """Deploy the first version, and use it. Returns the shop for the incident."""
        for each in self:
            each.deploy(1)
            each.use()
            if each.tool.is_helm:
                roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
                each.also_compared.append(f"{roles}/{each.namespace}")
        self.fill_disks()
        return self.shop

    def deploy(self, version: int) -> None:
        for each in self:
            each.deploy(version)
        self.require_equal()

    def fill_disks(self) -> None:
        for each in self:
            each.wait_settled()
            each.fill_disks()
        self.require_equal()

    def require_equal(self) -> None:
        for each in self:
            each.wait_settled()
        wait_until(lambda: not self._difference(), SECONDS_MAX, self._difference, every=1)

    def require_same_future(self) -> None:
        """They are equal now, and after a deploy that changes, adds and removes fields."""
        self.require_equal()
        self.deploy(2)

    def _difference(self) -> str:
        found, wanted = (yaml.safe_dump(each.state()).splitlines() for each in self)
        return "\n".join(difflib.unified_diff(wanted, found, "twin", "shop", n=8, lineterm=""))


MakeTwins = Callable[..., Twins]


def warnings(plan: str) -> str:
    return "\n".join(re.findall(r"^(?:Warning|Problem): .*", plan, re.MULTILINE))
