"""The objects of the simulated cluster, at about the sizes that real ones have. Pure."""

import hashlib
from datetime import UTC, datetime

from conformance.kubernetes.client import Object

IMAGE = "registry.example.com/shop/web:1.27.3"
IMAGES_ON_A_NODE = 20
NODE_CONDITIONS = {
    "MemoryPressure": ("False", "KubeletHasSufficientMemory"),
    "DiskPressure": ("False", "KubeletHasNoDiskPressure"),
    "PIDPressure": ("False", "KubeletHasSufficientPID"),
    "Ready": ("True", "KubeletReady"),
}


def node(name: str) -> Object:
    """A node as its kubelet registers it."""
    labels = {
        "kubernetes.io/hostname": name,
        "kubernetes.io/os": "linux",
        "kubernetes.io/arch": "amd64",
    }
    resources = {"cpu": "8", "memory": "32Gi", "ephemeral-storage": "100Gi", "pods": "110"}
    images = [
        {"names": [f"{IMAGE}-{number}", f"{IMAGE}@sha256:{_digest(number)}"], "sizeBytes": 1 << 26}
        for number in range(IMAGES_ON_A_NODE)
    ]
    status = {"capacity": resources, "allocatable": resources, "images": images}
    return {"metadata": {"name": name, "labels": labels}, "status": status | node_heartbeat()}


def node_heartbeat() -> Object:
    """The part of a node's status that its kubelet reports even if nothing has changed."""
    conditions = [
        {"type": kind, "status": status, "reason": reason, "lastHeartbeatTime": _now()}
        for kind, (status, reason) in NODE_CONDITIONS.items()
    ]
    return {"conditions": conditions}


def lease(of_node: Object) -> Object:
    """A node's lease, without a time of renewal."""
    name, uid = of_node["metadata"]["name"], of_node["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}
    return {
        "metadata": {"name": name, "ownerReferences": [owner]},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40},
    }


def renewed(held: Object) -> Object:
    """The lease with the current time."""
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return held | {"spec": held["spec"] | {"renewTime": now}}


def deployment(name: str, replicas: int) -> Object:
    """A Deployment of one container, with probes, resources and some variables."""
    probe = {"httpGet": {"path": "/healthz", "port": 8080}}
    container = {
        "name": "web",
        "image": IMAGE,
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [{"name": f"SETTING_{number}", "value": f"value-{number}"} for number in range(5)],
        "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}, "limits": {"memory": "256Mi"}},
        "readinessProbe": probe,
        "livenessProbe": probe,
    }
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec}


def service(name: str) -> Object:
    """The Service of the Deployment with this name."""
    spec = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8080}]}
    return {"metadata": {"name": name}, "spec": spec}


def creating_status() -> Object:
    """The status of a pod that its kubelet has just accepted."""
    waiting = {"waiting": {"reason": "ContainerCreating"}}
    container = {"name": "web", "image": IMAGE, "ready": False, "state": waiting}
    return {"startTime": _now(), "conditions": _ready("False"), "containerStatuses": [container]}


def running_status(number: int, ready: str) -> Object:
    """The status of the pod with this number once its container runs. `ready` is a condition's."""
    container = {
        "name": "web",
        "image": IMAGE,
        "imageID": f"{IMAGE}@sha256:{_digest(0)}",
        "containerID": f"containerd://{_digest(number)}",
        "started": True,
        "ready": ready == "True",
        "state": {"running": {"startedAt": _now()}},
    }
    address = f"10.244.{number // 250}.{number % 250 + 1}"
    return {
        "phase": "Running",
        "podIP": address,
        "podIPs": [{"ip": address}],
        "conditions": _ready(ready),
        "containerStatuses": [container],
    }


def event(pod: Object, reason: str) -> Object:
    """An Event of a kubelet about a pod's container."""
    about = {key: pod["metadata"][key] for key in ("name", "namespace", "uid")}
    return {
        "metadata": {"name": f"{about['name']}.{reason.lower()}"},
        "involvedObject": about | {"kind": "Pod", "fieldPath": "spec.containers{web}"},
        "reason": reason,
        "message": f"{reason} container web with image {IMAGE}",
        "source": {"component": "kubelet", "host": pod["spec"]["nodeName"]},
        "firstTimestamp": _now(),
        "lastTimestamp": _now(),
        "count": 1,
        "type": "Normal",
    }


def _ready(status: str) -> list[Object]:
    states = {"Initialized": "True", "PodReadyToStartContainers": "True"}
    states |= {"ContainersReady": status, "Ready": status}
    return [
        {"type": kind, "status": state, "lastTransitionTime": _now()}
        for kind, state in states.items()
    ]


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _digest(number: int) -> str:
    return hashlib.sha256(str(number).encode()).hexdigest()
