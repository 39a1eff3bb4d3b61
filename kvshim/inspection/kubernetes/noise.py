"""What Kubernetes writes all the time without anyone asking: status updates and heartbeats.

`diff`, the page and `history` share this definition.
"""

from dataclasses import replace
from typing import Final

from kvshim.inspection.kubernetes import protobuf
from kvshim.inspection.kubernetes.diff import changes
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.values import Format, Value

ROUTINE_RESOURCES: Final = ("events", "leases", "masterleases", "peerserverleases")
"""Every write of these is noise, so their values need not be read."""
ALLOCATIONS: Final = ("ipaddresses", "ranges")
"""The API server records each Service's address and ports there, outside the namespace."""
COMPACTOR_KEY: Final = b"compact_rev_key"

_STATUS_ANNOTATIONS: Final = (
    "autoscaling.alpha.kubernetes.io/conditions",
    "autoscaling.alpha.kubernetes.io/current-metrics",
    "control-plane.alpha.kubernetes.io/leader",  # leader election from before Leases
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "endpoints.kubernetes.io/last-change-trigger-time",
)


def without_noise(value: Value | None) -> Value | None:
    """An object without its status and heartbeats. Any other value stays as it is."""
    if value is None or value.format is not Format.OBJECT:
        return value
    content = {name: each for name, each in value.content.items() if name != "status"}
    metadata = content["metadata"] = dict(content.get("metadata", {}))
    if isinstance(annotations := metadata.get("annotations"), dict):
        metadata["annotations"] = {
            name: each for name, each in annotations.items() if name not in _STATUS_ANNOTATIONS
        }
        if not metadata["annotations"]:
            del metadata["annotations"]
    if isinstance(entries := metadata.get("managedFields"), list):
        metadata["managedFields"] = [
            each for each in entries if lookup(each, ("subresource",)) != "status"
        ]
    return replace(value, content=content)


def is_noise(old: Value | None, new: Value | None) -> bool:
    """Whether two versions of an object certainly differ in nothing but noise and bookkeeping."""
    return are_whole_objects(old, new) and not changes(without_noise(old), without_noise(new))


def are_whole_objects(*values: Value | None) -> bool:
    return all(each and each.format is Format.OBJECT and not each.warning for each in values)


def differs_only_in_status(before: bytes | None, after: bytes | None) -> bool:
    """Recognizes most noise in stored protobuf without decoding it. If False, ask `is_noise`."""
    if not (before and after and all(each.startswith(protobuf.MAGIC) for each in (before, after))):
        return False
    try:
        old, new = protobuf.unwrap(before), protobuf.unwrap(after)
        return protobuf.are_equal_except(old, new, ("status",), ("metadata", "managedFields"))
    except protobuf.DAMAGE:
        return False
