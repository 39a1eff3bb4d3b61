"""A storage driver and an operator, each a function for `controllers.reconciling`."""

from dataclasses import dataclass, field

from conformance.kubernetes.client import MERGE_PATCH, ApiClient, ApiError, Object

DRIVER = "disks.example.com"
VOLUMES = "/api/v1/persistentvolumes"
EMPTY, DESTROYED = "an empty disk", "a destroyed disk"


@dataclass(slots=True)
class Storage:
    """Provisions and deletes volumes as a CSI driver does, in the classes `retain` and `delete`."""

    disks: dict[str, str] = field(default_factory=dict)
    """The contents of each disk that is not empty, by the name of its volume."""

    def install(self, api: ApiClient) -> None:
        for name in ("retain", "delete"):
            body = {
                "metadata": {"name": name},
                "provisioner": DRIVER,
                "reclaimPolicy": name.title(),
            }
            api.create("/apis/storage.k8s.io/v1/storageclasses", body)

    def reconcile(self, api: ApiClient) -> None:
        volumes = {each["metadata"]["name"]: each for each in api.get(VOLUMES)["items"]}
        for claim in api.get("/api/v1/persistentvolumeclaims")["items"]:
            annotations, new = claim["metadata"].get("annotations", {}), _volume_for(claim)
            is_ours = annotations.get("volume.kubernetes.io/storage-provisioner") == DRIVER
            is_served = "volumeName" in claim["spec"] or new["metadata"]["name"] in volumes
            if is_ours and not is_served:
                api.create(VOLUMES, new)
        for name, volume in volumes.items():
            policy = volume["spec"]["persistentVolumeReclaimPolicy"]
            if (volume["status"]["phase"], policy) == ("Released", "Delete"):
                self.disks[name] = DESTROYED
                api.delete(f"{VOLUMES}/{name}")


def _volume_for(claim: Object) -> Object:
    name, spec = f"pvc-{claim['metadata']['uid']}", claim["spec"]
    reference = {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}
    return {
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}},
        "spec": {
            "accessModes": spec["accessModes"],
            "capacity": spec["resources"]["requests"],
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **reference},
            "csi": {"driver": DRIVER, "volumeHandle": name},
            "persistentVolumeReclaimPolicy": spec["storageClassName"].title(),
            "storageClassName": spec["storageClassName"],
        },
    }


def operate_databases(api: ApiClient) -> None:
    """Give each Database a Secret and a claim: adopt them if they exist, or create empty ones."""
    for database in api.get("/apis/example.com/v1/databases")["items"]:
        namespace, name, uid = (database["metadata"][key] for key in ("namespace", "name", "uid"))
        owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": name, "uid": uid}
        owned = {"metadata": {"name": name, "ownerReferences": [owner | {"controller": True}]}}
        size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        parts = {"secrets": {}, "persistentvolumeclaims": {"spec": size | database["spec"]}}
        for resource, body in parts.items():
            path = f"/api/v1/namespaces/{namespace}/{resource}"
            try:
                api.patch(f"{path}/{name}", owned, MERGE_PATCH, fieldManager="operator")
            except ApiError:
                api.create(f"{path}?fieldManager=operator", owned | body)
