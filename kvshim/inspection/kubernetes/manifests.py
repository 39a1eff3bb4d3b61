"""A stored object as a manifest that `kubectl create` or `kubectl replace` accepts."""

import re
from typing import Any, Final

from kvshim.inspection.kubernetes.paths import Path, lookup

Manifest = dict[str, Any]

_ANNOTATIONS: Final = ("metadata", "annotations")
# Controllers set these after a change, so they belong to the present object.
_COUNTERS: Final = ("deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation")
_JOB_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")
_BOUND: Final = ("pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller")
_LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
_OWN_FINALIZER: Final = re.compile(r"orphan$|foregroundDeletion$|([^/]*\.)?(kubernetes|k8s)\.io\b")
"""Kubernetes sets these itself where they are due."""


class Refused(Exception):
    """An API server would refuse the object. The message follows its name, and says what to do."""


def copied(content: Any) -> Any:  # noqa: ANN401 - JSON
    """A deep copy. Unlike that of `copy.deepcopy`, it has no part in two places."""
    if type(content) is dict:
        return {name: each if type(each) is str else copied(each) for name, each in content.items()}
    return list(map(copied, content)) if type(content) is list else content


def essence(content: Manifest) -> Manifest:
    """A copy without the status, and without the metadata that Kubernetes maintains."""
    manifest = {n: copied(each) for n, each in content.items() if n not in ("status", "metadata")}
    metadata = content.get("metadata", {})
    kept = ("name", "namespace", "labels", "annotations")
    manifest["metadata"] = {name: copied(metadata[name]) for name in kept if metadata.get(name)}
    remove(manifest, _ANNOTATIONS, *_COUNTERS)
    if manifest["apiVersion"] == "apiregistration.k8s.io/v1beta1":
        manifest["apiVersion"] = "apiregistration.k8s.io/v1"  # the same fields, and still served
    elif manifest["apiVersion"] == "apiextensions.k8s.io/v1beta1":
        _convert_definition(manifest)
    return manifest


def for_create(resource: str, content: Manifest) -> Manifest:
    """The manifest of a new object. Whatever refers to the UID of the old one is removed."""
    manifest = _writable(content, [])
    match resource:
        case "jobs" if not lookup(content, ("spec", "manualSelector")):
            remove(manifest, ("spec",), "selector")
            remove(manifest, ("metadata", "labels"), *_JOB_LABELS)
            remove(manifest, ("spec", "template", "metadata", "labels"), *_JOB_LABELS)
        case "persistentvolumeclaims":
            remove(manifest, _ANNOTATIONS, *_BOUND)  # with them, the new claim would be Lost
        case "persistentvolumes":
            remove(manifest, ("spec", "claimRef"), "uid", "resourceVersion")
        case "pods":
            remove(manifest, ("spec",), "ephemeralContainers")  # refused in a new Pod
            if _was_scheduled(content):
                remove(manifest, ("spec",), "nodeName")
        case "secrets" if is_account_token(content):
            # The controller deletes a token of another UID, and fills an empty one.
            remove(manifest, _ANNOTATIONS, "kubernetes.io/service-account.uid")
            remove(manifest, (), "data")
    return manifest


def for_replace(old: Manifest, present: Manifest) -> Manifest:
    """The manifest that gives the present object its old content.

    It keeps the present owners and finalizers, which `kubectl replace` would otherwise remove.
    """
    manifest = _writable(old, items(present, "metadata", "finalizers"))
    if owners := items(present, "metadata", "ownerReferences"):
        manifest["metadata"]["ownerReferences"] = owners
    for name in _COUNTERS:
        counter = lookup(present, (*_ANNOTATIONS, name))
        if counter and isinstance(kept := manifest["metadata"].setdefault("annotations", {}), dict):
            kept[name] = counter
    return manifest


def applied_metadata(content: Manifest) -> Manifest:
    """What tells the next apply which fields are its own; empty if the object was never applied.

    Only a patch can bring it back. `kubectl create` and `replace` set the annotation to the whole
    object, and the API server gives them every field that they write.
    """
    metadata: Manifest = {}
    if last := lookup(content, (*_ANNOTATIONS, _LAST_APPLIED)):
        metadata["annotations"] = {_LAST_APPLIED: last}
    entries = items(content, "metadata", "managedFields")
    if any(last or lookup(each, ("operation",)) == "Apply" for each in entries):
        metadata["managedFields"] = entries
    return metadata


def without_idle_managers(content: Manifest) -> Manifest:
    """Without managed fields that decide nothing here. They are most of an object's memory."""
    if "metadata" not in content or applied_metadata(content) or not _was_scheduled(content):
        return content
    kept = {name: each for name, each in content["metadata"].items() if name != "managedFields"}
    return {**content, "metadata": kept}


def is_account_token(secret: Manifest) -> bool:
    return secret.get("type") == "kubernetes.io/service-account-token"


def is_terminating(content: object) -> bool:
    return lookup(content, ("metadata", "deletionTimestamp")) is not None


def items(content: object, *path: str) -> list[Any]:
    """The list at a path; empty if there is none."""
    found = lookup(content, path)
    return found if isinstance(found, list) else []


def remove(manifest: Manifest, path: Path, *names: str) -> None:
    """Remove fields of the map at a path, and the map itself if that empties it."""
    parent = lookup(manifest, path)
    if isinstance(parent, dict) and parent.keys() & names:
        for name in names:
            parent.pop(name, None)
        if not parent:
            del lookup(manifest, path[:-1])[path[-1]]


def _writable(content: Manifest, finalizers: list[str]) -> Manifest:
    manifest = essence(content)
    remove(manifest, _ANNOTATIONS, _LAST_APPLIED)
    old = [each for each in items(content, "metadata", "finalizers") if each not in finalizers]
    if kept := finalizers + [each for each in old if not _OWN_FINALIZER.match(str(each))]:
        manifest["metadata"]["finalizers"] = kept
    return manifest


def _convert_definition(manifest: Manifest) -> None:
    """Definitions are stored as v1beta1, which has once what all versions share."""
    manifest["apiVersion"] = "apiextensions.k8s.io/v1"
    spec = manifest.get("spec")
    _rename(spec, "validation", "schema")
    shared = ("schema", "subresources", "additionalPrinterColumns", "selectableFields")
    for version in items(spec, "versions"):
        if isinstance(spec, dict) and isinstance(version, dict):
            version.update({name: spec[name] for name in shared if name in spec})
        for column in items(version, "additionalPrinterColumns"):
            _rename(column, "JSONPath", "jsonPath")
    remove(manifest, ("spec",), "version", *shared)
    conversion = lookup(spec, ("conversion",))
    if lookup(conversion, ("webhookClientConfig",)):
        conversion["webhook"] = {
            "clientConfig": conversion.pop("webhookClientConfig"),
            "conversionReviewVersions": conversion.pop("conversionReviewVersions", None),
        }


def _rename(parent: object, old: str, new: str) -> None:
    if isinstance(parent, dict) and old in parent:
        parent[new] = parent.pop(old)


def _was_scheduled(pod: Manifest) -> bool:
    """Whether the scheduler chose the node. Its binding gives `nodeName` no field manager."""
    entries = items(pod, "metadata", "managedFields")
    return all(lookup(entry, ("fieldsV1", "f:spec", "f:nodeName")) is None for entry in entries)
