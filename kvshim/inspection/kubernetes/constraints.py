"""What an API server refuses: a change to an immutable field, and an address that is taken."""

import re
from collections.abc import Iterator
from typing import Final

from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.manifests import (
    Manifest,
    Refused,
    copied,
    is_account_token,
    items,
    remove,
)
from kvshim.inspection.kubernetes.paths import Path, format_path, lookup, parse_path
from kvshim.inspection.kubernetes.plan import KnownObjects, Plan

_IMMUTABLE: Final = {
    **dict.fromkeys(("deployments", "replicasets", "daemonsets"), "spec.selector"),
    **dict.fromkeys(("rolebindings", "clusterrolebindings"), "roleRef"),
    "statefulsets": "spec.selector spec.serviceName spec.volumeClaimTemplates"
    " spec.podManagementPolicy",
    "jobs": "spec.selector spec.template spec.completionMode spec.podFailurePolicy",
    "secrets": "type",
    "storageclasses": "provisioner parameters reclaimPolicy volumeBindingMode",
    "priorityclasses": "value preemptionPolicy",
    "runtimeclasses": "handler",
    "ingressclasses": "spec.controller",
    "csidrivers": "spec.attachRequired spec.volumeLifecycleModes",
    "endpointslices": "addressType",
    "resourcequotas": "spec.scopes",
    "customresourcedefinitions": "spec.scope spec.names.kind",
    "persistentvolumes": "spec.csi spec.local spec.hostPath spec.nfs spec.iscsi spec.volumeMode"
    " spec.nodeAffinity",
}
"""The fields of common resources, from Kubernetes' validation of updates."""
_ASSIGNED: Final = {
    "services": ("clusterIP", "clusterIPs", "ipFamilies", "healthCheckNodePort"),
    "nodes": ("podCIDR", "podCIDRs", "providerID"),
    "persistentvolumes": ("claimRef",),
    "pods": ("nodeName", "ephemeralContainers", "tolerations"),
}
"""Fields of the spec that Kubernetes fills in, and that cannot be taken back."""
_UNCHANGED: Final = re.compile(r"\s*(self\s*==\s*oldSelf|oldSelf\s*==\s*self)\s*")


def keep_assigned(name: Name, manifest: Manifest, current: Manifest) -> None:
    """Take into a replacement what Kubernetes has given the present object."""
    spec, now = manifest.get("spec"), current.get("spec")
    if name.resource == "secrets" and is_account_token(manifest) and is_account_token(current):
        manifest["data"] = current.get("data")
        manifest["metadata"]["annotations"] = current["metadata"].get("annotations")
    if not isinstance(spec, dict) or not isinstance(now, dict):
        return
    fields = now.keys() & _ASSIGNED.get(name.resource, ())
    if name.resource == "services":
        fields &= spec.keys()  # its type decides which it may have
        if "clusterIP" in fields and (spec["clusterIP"] == "None") != (now["clusterIP"] == "None"):
            raise _refusal(name, "spec.clusterIP")
        if "clusterIPs" in fields and spec.get("clusterIP") == now.get("clusterIP"):
            fields -= {"clusterIPs", "ipFamilies"}  # the second family may come and go
    elif name.resource == "persistentvolumes":
        remove(manifest, ("spec", "claimRef"), "uid", "resourceVersion")
    spec.update({each: copied(now[each]) for each in fields})


def check_mutable(name: Name, manifest: Manifest, current: Manifest, schema: object) -> None:
    """Raises `Refused` if the manifest cannot replace the present object."""
    fields = _IMMUTABLE.get(name.resource, "").split()
    if name.resource in ("configmaps", "secrets") and current.get("immutable"):
        fields += ("data", "binaryData", "immutable")
    for path in (*map(parse_path, fields), *_fixed_by_rules(schema, manifest, current)):
        if lookup(manifest, path) != lookup(current, path):
            raise _refusal(name, format_path(path))
    if name.resource == "pods" and _fixed_in_pod(manifest) != _fixed_in_pod(current):
        raise _refusal(name, "spec")
    policy = lookup(manifest, ("spec", "persistentVolumeClaimRetentionPolicy", "whenScaled"))
    old, now = (lookup(each, ("spec", "replicas")) for each in (manifest, current))
    if policy == "Delete" and isinstance(old, int) and isinstance(now, int) and old < now:
        raise Refused(
            f"scaling it down would delete claims; if you want that, scale it to {old}, then undo"
            " it with the --revision of this plan"
        )


def _refusal(name: Name, field: str) -> Refused:
    advice = (
        "delete it with --cascade=orphan, then undo it by name with the --revision of this plan"
    )
    if name.resource in ("persistentvolumes", "customresourcedefinitions") or "." in name.resource:
        advice = "deleting it may delete data, so revert its other fields by hand"
    return Refused(f"its field `{field}` differs and is immutable; {advice}")


def _fixed_by_rules(schema: object, old: object, now: object, path: Path = ()) -> Iterator[Path]:
    """The usual rule by which a definition makes a field immutable. It needs both values."""
    rules = items(schema, "x-kubernetes-validations")
    if any(_UNCHANGED.fullmatch(str(lookup(each, ("rule",)))) for each in rules):
        yield path
    elif schema and isinstance(old, dict) and isinstance(now, dict):
        for name in sorted(old.keys() & now.keys()):
            inner = lookup(schema, ("properties", name))
            yield from _fixed_by_rules(inner, old[name], now[name], (*path, name))


def _fixed_in_pod(part: object) -> object:
    if isinstance(part, dict):
        mutable = ("metadata", "status", "image")
        return {name: _fixed_in_pod(each) for name, each in part.items() if name not in mutable}
    return list(map(_fixed_in_pod, part)) if isinstance(part, list) else part


def yield_addresses(plan: Plan, cluster: KnownObjects) -> None:
    """Let Services ask for new cluster IPs and node ports where others have taken theirs."""
    services = {name: each for name, each in plan.manifests.items() if name.resource == "services"}
    holders = {
        address: name
        for name, value in (cluster.services() if services else ())
        for address, _, _ in _addresses(value.content)
    }
    for name, manifest in services.items():
        for address, path, fields in list(_addresses(manifest)):
            if holders.get(address, name) != name:
                remove(manifest, path, *fields)
                plan.warnings.append(
                    f"{name} does not get its {address} back, which {holders[address]} has taken."
                )


def _addresses(service: object) -> Iterator[tuple[str, Path, tuple[str, ...]]]:
    """Each with the map and the fields that ask for it."""
    for address in items(service, "spec", "clusterIPs"):
        if address != "None":
            yield f"cluster IP {address}", ("spec",), ("clusterIP", "clusterIPs")
    if port := lookup(service, ("spec", "healthCheckNodePort")):
        yield f"node port {port}", ("spec",), ("healthCheckNodePort",)
    for index, each in enumerate(items(service, "spec", "ports")):
        if port := lookup(each, ("nodePort",)):
            yield f"node port {port}", ("spec", "ports", index), ("nodePort",)
