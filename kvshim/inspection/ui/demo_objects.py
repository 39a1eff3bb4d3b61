"""The Kubernetes objects of the demo: plausible, and no more complete than the page needs. Pure."""

import base64
import json
from collections.abc import Mapping
from typing import Any, Final

Object = dict[str, Any]

_KINDS: Final = {
    "certificates.cert-manager.io": ("cert-manager.io/v1", "Certificate"),
    "configmaps": ("v1", "ConfigMap"),
    "customresourcedefinitions": ("apiextensions.k8s.io/v1", "CustomResourceDefinition"),
    "deployments": ("apps/v1", "Deployment"),
    "events": ("v1", "Event"),
    "jobs": ("batch/v1", "Job"),
    "leases": ("coordination.k8s.io/v1", "Lease"),
    "namespaces": ("v1", "Namespace"),
    "nodes": ("v1", "Node"),
    "pods": ("v1", "Pod"),
    "replicasets": ("apps/v1", "ReplicaSet"),
    "secrets": ("v1", "Secret"),
    "serviceaccounts": ("v1", "ServiceAccount"),
    "services": ("v1", "Service"),
}


def new_object(resource: str, metadata: Object, fields: Object) -> Object:
    api_version, kind = _KINDS[resource]
    return {"apiVersion": api_version, "kind": kind, **fields, "metadata": metadata}


def owned_by(resource: str, owner: Object) -> Object:
    """The metadata of an object that a controller makes for `owner`."""
    api_version, kind = _KINDS[resource]
    name, uid = owner["metadata"]["name"], owner["metadata"]["uid"]
    reference = {"apiVersion": api_version, "kind": kind, "name": name, "uid": uid}
    return {"ownerReferences": [{**reference, "controller": True}]}


def pod_spec(app: str, version: str) -> Object:
    container = {
        "name": app,
        "image": f"registry.example.com/{app}:{version}",
        "envFrom": [{"configMapRef": {"name": f"{app}-settings"}}],
        "ports": [{"containerPort": 8080, "name": "http", "protocol": "TCP"}],
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": "http"}, "periodSeconds": 10},
        "resources": {"limits": {"memory": "512Mi"}, "requests": {"cpu": "100m"}},
        "securityContext": {"allowPrivilegeEscalation": False, "runAsNonRoot": True},
    }
    return {"containers": [container], "restartPolicy": "Always", "serviceAccountName": "default"}


def workload(app: str, version: str, replicas: int) -> Object:
    """The fields of a Deployment or a ReplicaSet."""
    template = {"metadata": {"labels": {"app": app}}, "spec": pod_spec(app, version)}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": template}
    return {"spec": spec, "status": {"readyReplicas": replicas}}


def definition(resource: str) -> Object:
    plural, _, group = resource.partition(".")
    names = {"plural": plural, "kind": _KINDS[resource][1]}
    versions = [{"name": "v1", "served": True, "storage": True}]
    return {"spec": {"group": group, "names": names, "scope": "Namespaced", "versions": versions}}


def service(app: str, address: str) -> Object:
    ports = [{"name": "http", "port": 80, "protocol": "TCP", "targetPort": "http"}]
    return {"spec": {"clusterIP": address, "ports": ports, "selector": {"app": app}}}


def secret(values: Mapping[str, bytes]) -> Object:
    data = {name: base64.b64encode(value).decode() for name, value in values.items()}
    return {"type": "Opaque", "data": data}


def dashboard(title: str, panels: int) -> Object:
    """The fields of a large ConfigMap."""
    rows = [
        {"id": number, "type": "timeseries", "expr": f'rate({title}_total{{shard="{number}"}}[5m])'}
        for number in range(panels)
    ]
    return {"data": {f"{title}.json": json.dumps({"title": title, "panels": rows}, indent=2)}}
