"""A seeded cluster of varied objects as the API server stores them, and an incident in it. Pure."""

import base64
import json
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count, islice
from random import Random
from typing import Any

from tests.inspection.kubernetes.stored import as_json, as_protobuf

Content = dict[str, Any]

SEED = 131
SHOP = "shop"
"""The namespace of every fifth application, which the incident deletes."""
PODS, EVENTS = b"/registry/pods/", b"/registry/events/"
_WORDS = (
    "cache queue timeout region replica token bucket worker limit mode level host port path retry "
    "index shard cookie locale batch"
)
WORDS = _WORDS.split()
_TIME = "2026-03-04T05:06:07Z"
_GROUP = "example.com"


@dataclass(frozen=True, slots=True)
class Workload:
    """Values by their keys."""

    objects: dict[bytes, bytes]
    changes: dict[bytes, bytes]
    """A new release of every application, which changes about three objects in ten."""

    @property
    def shop(self) -> list[bytes]:
        """The keys of `SHOP`, in the order in which Kubernetes deletes them."""
        inside = [key for key in self.objects if f"/{SHOP}/".encode() in key]
        return [*inside, f"/registry/namespaces/{SHOP}".encode()]

    def under(self, prefix: bytes) -> list[bytes]:
        return [key for key in self.objects if key.startswith(prefix)]


def workload(size: int) -> Workload:
    """The first `size` objects of one endless cluster."""
    objects, changes = {}, {}
    for folder, content, changed in islice(_cluster(Random(SEED)), size):
        meta = content["metadata"]
        path = filter(None, ["/registry", folder, meta.get("namespace"), meta["name"]])
        key, encode = "/".join(path).encode(), as_json if "." in folder else as_protobuf
        objects[key] = encode(content)
        if changed:
            changes[key] = encode(content | changed)
    return Workload(objects, changes)


def _cluster(random: Random) -> Iterator[tuple[str, Content, Content | None]]:
    """Each object with its folder, and with the fields that the new release replaces."""
    yield "apiextensions.k8s.io/customresourcedefinitions", _definition(random), None
    namespaces = set()
    for number in count():
        namespace = f"team-{number // 5}" if number % 5 else SHOP
        if namespace not in namespaces:
            namespaces.add(namespace)
            yield "namespaces", _object(random, "v1 Namespace", {"name": namespace}), None
        yield from _application(random, namespace, f"app-{number}")


def _application(
    random: Random, namespace: str, name: str
) -> Iterator[tuple[str, Content, Content | None]]:
    labels = {"app": name} | {word: random.choice(WORDS) for word in _words(random, 0, 5)}

    def make(kind: str, suffix: str = "", owner: Content | None = None, **body: object) -> Content:
        meta: Content = {"name": name + suffix, "namespace": namespace, "labels": labels}
        if owner:
            meta["ownerReferences"] = [_reference(owner) | {"controller": True}]
        return _object(random, kind, meta, **body)

    def controlling(pod: Content) -> Content:
        template = {"metadata": {"labels": labels}, "spec": pod}
        return {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}

    replicas = random.choice((1, 1, 2, 3, 3, 6))
    containers = [_container(random, word) for word in _words(random, 1, 3)]
    old = {"containers": containers, "serviceAccountName": name}
    new = old | {"containers": [each | {"image": each["image"] + "1"} for each in containers]}
    deployment = make("apps/v1 Deployment", spec=controlling(old))
    yield "deployments", deployment, {"spec": controlling(new)}
    replica_set = make("apps/v1 ReplicaSet", "-rs", deployment, spec=controlling(old))
    yield "replicasets", replica_set, {"spec": controlling(new)}
    for replica in range(replicas):
        spec = old | {"nodeName": f"node-{random.randrange(30)}"}
        pod = make("v1 Pod", f"-rs-{replica}", replica_set, spec=spec, status=_status(random, old))
        yield "pods", pod, None if replica else {"status": _status(random, new)}
        if random.random() < 0.7:
            about = {"involvedObject": _reference(pod), "message": " ".join(_words(random, 4, 15))}
            yield "events", make("v1 Event", f".{replica}", reason="Pulled", **about), None
    ports = [{"name": word, "port": random.randrange(1, 9000)} for word in _words(random, 1, 3)]
    yield "services/specs", make("v1 Service", spec={"selector": labels, "ports": ports}), None
    yield "serviceaccounts", make("v1 ServiceAccount"), None
    files = {f"{word}.conf": _settings(random) for word in _words(random, 1, 3)}
    yield "configmaps", make("v1 ConfigMap", data=files), None
    secret = base64.b64encode(random.randbytes(random.choice((32, 1200, 5000)))).decode()
    yield "secrets", make("v1 Secret", type="Opaque", data={"key": secret}), None
    rules = [{word: _text(random) for word in _words(random, 2, 6)} for _ in _words(random, 1, 15)]
    route = make(f"{_GROUP}/v1 Route", spec={"rules": rules})
    route["metadata"]["annotations"] = {f"{_GROUP}/applied": json.dumps(route["spec"])}
    changed = {"spec": {"rules": rules[1:]}} if random.random() < 0.5 else None
    yield f"{_GROUP}/routes", route, changed


def _object(random: Random, api_kind: str, meta: Content, **body: object) -> Content:
    api_version, kind = api_kind.split()
    managers = [
        {"manager": random.choice(WORDS), "operation": "Update", "time": _TIME}
        | {"fieldsType": "FieldsV1", "fieldsV1": _managed({name: part})}
        for name, part in body.items()
        if isinstance(part, dict)
    ]
    uid = str(uuid.UUID(int=random.getrandbits(128)))
    meta = meta | {"uid": uid, "creationTimestamp": _TIME, "managedFields": managers}
    return {"apiVersion": api_version, "kind": kind, "metadata": meta, **body}


def _managed(content: object) -> Content:
    """The set of an object's fields, as in `managedFields`."""
    if isinstance(content, dict):
        return {f"f:{name}": _managed(each) for name, each in content.items()}
    items = content if isinstance(content, list) else ()
    return {f'k:{{"name":"{each["name"]}"}}': _managed(each) for each in items if "name" in each}


def _reference(to: Content) -> Content:
    meta = to["metadata"]
    return {"apiVersion": to["apiVersion"], "kind": to["kind"]} | {
        name: meta[name] for name in ("name", "uid")
    }


def _container(random: Random, name: str) -> Content:
    container: Content = {
        "name": name,
        "image": f"registry.example.com/{name}:1.{random.randrange(40)}",
        "env": [{"name": word.upper(), "value": _text(random)} for word in _words(random, 0, 14)],
        "resources": {"requests": {"cpu": f"{random.randrange(10, 900)}m", "memory": "64Mi"}},
    }
    if random.random() < 0.6:
        probe = {"httpGet": {"path": "/healthz", "port": 8080}, "periodSeconds": 10}
        container |= {"readinessProbe": probe, "ports": [{"name": "http", "containerPort": 8080}]}
    return container


def _status(random: Random, spec: Content) -> Content:
    kinds = ("Initialized", "Ready", "ContainersReady", "PodScheduled")
    conditions = [{"type": kind, "status": "True", "lastTransitionTime": _TIME} for kind in kinds]
    containers = [
        {"name": each["name"], "image": each["image"], "ready": True}
        | {"containerID": f"containerd://{random.randbytes(32).hex()}"}
        for each in spec["containers"]
    ]
    return {"phase": "Running", "conditions": conditions, "containerStatuses": containers}


def _definition(random: Random) -> Content:
    fields = {word: {"type": "string", "description": _settings(random)} for word in WORDS}
    rules = {"type": "array", "items": {"type": "object", "properties": fields}}
    schema = {"type": "object", "properties": {"spec": {"properties": {"rules": rules}}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"plural": "routes", "singular": "route", "kind": "Route"}
    spec = {"group": _GROUP, "names": names, "scope": "Namespaced", "versions": [version]}
    kind = "apiextensions.k8s.io/v1 CustomResourceDefinition"
    return _object(random, kind, {"name": f"routes.{_GROUP}"}) | {"spec": spec}


def _settings(random: Random) -> str:
    """Most files are short, and a few have over a thousand lines."""
    lines = min(int(random.lognormvariate(3.5, 1.3)), 3000)
    return "".join(f"{random.choice(WORDS)}_{line} = {_text(random)}\n" for line in range(lines))


def _text(random: Random) -> str:
    return f"{random.choice(WORDS)}-{random.getrandbits(24):x}"


def _words(random: Random, least: int, most: int) -> list[str]:
    return random.sample(WORDS, random.randint(least, most))
