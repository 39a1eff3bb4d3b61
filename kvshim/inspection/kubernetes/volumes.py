"""What became of a claim's data, and the commands that reconnect it. None deletes anything.

A released volume remembers the UID of its claim, and binds to no other. Without the UID, it is
reserved for the next claim of that name.
"""

from typing import Final

from kvshim.base.text import shell
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import Command, Join, Once, compact, kubectl, patch
from kvshim.inspection.kubernetes.manifests import Manifest, for_create, is_terminating, remove
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import KnownObjects, Objects, Plan
from kvshim.inspection.kubernetes.values import Format, Value

_POLICY: Final = "persistentVolumeReclaimPolicy"
_RETAIN: Final = {"spec": {_POLICY: "Retain"}}


def volume_of(claim: object) -> Name | None:
    name = lookup(claim, ("spec", "volumeName"))
    return Name("persistentvolumes", "", name) if name and isinstance(name, str) else None


def is_retained(volume: Value | None) -> bool:
    return volume is not None and lookup(volume.content, ("spec", _POLICY)) == "Retain"


def retain(plan: Plan, name: Name, volume: Manifest) -> None:
    """With its old policy, a volume that is released by now would lose its data at once."""
    if (policy := lookup(volume, ("spec", _POLICY))) not in (None, "Retain"):
        volume["spec"][_POLICY] = "Retain"
        plan.notes.append(f"{name} gets the reclaim policy Retain instead of {policy}.")


def rescue(name: Name, value: Value, present: Objects) -> Command | None:
    """The command that keeps the data of a claim or volume whose deletion has not ended yet."""
    key = name if name.resource == "persistentvolumes" else volume_of(value.content)
    volume = present(key) if key else None
    return patch(key, _RETAIN) if key and volume and not is_retained(volume) else None


def reconnect(plan: Plan, name: Name, claim: Manifest, cluster: KnownObjects) -> None:
    """Bind the manifest of a new claim to its old volume, or let it ask for another."""
    key = volume_of(claim)
    if former := _former_volumes(name, key, cluster):
        plan.warnings.append(
            f"{name} was also deleted before that moment, and its data may be on an earlier volume:"
            f" {', '.join(former)}. For that one, pass a --revision before that deletion; `kvshim"
            f" history {shell(name)}` lists it."
        )
    if key is None:
        plan.notes.append(f"{name} had no volume, and so no data.")
        return
    volume = cluster.present(key)
    if volume and is_terminating(volume.content) and not is_retained(volume):
        volume = None
    if key in plan.manifests and key not in plan.replaced:
        fate = "unknown" if is_retained(cluster.volumes.get(key)) else "probably deleted"
        plan.warnings.append(
            f"The data of {name} is {fate}: its volume {key.name} was deleted, and comes back."
            " Check that its disk still exists, and that no other volume uses it."
        )
    elif volume is not None and volume.format is not Format.OBJECT:
        plan.problems.append(f"{key}, the volume of {name}: {volume.warning}")
    elif volume is None or _other_holder(name, volume):
        fate = "is gone, and the data probably deleted"
        if volume is not None:
            fate = f"now belongs to {_other_holder(name, volume)}"
        _unbind(claim)
        plan.warnings.insert(
            0,
            f"The data of {name} does not come back: its volume {key.name} {fate}."
            " The claim asks for a new volume.",
        )
    elif is_terminating(volume.content):
        plan.problems.append(
            f"{name}: its data is retained, but its volume {key.name} is being deleted; the claim"
            f" waits until that is gone and you have run `kvshim undo {shell(key)}`"
        )
    else:
        _reserve(plan, name, key, volume, cluster)
        if not is_retained(volume):
            _unbind(claim)  # the volume may vanish at any moment; if not, it is reserved
            plan.warnings.append(
                f"The data of {name} is probably deleted: its volume {key.name} does not have the"
                " reclaim policy Retain. If it still exists, the commands set Retain and reconnect"
                " it; otherwise the claim asks for a new volume."
            )
        elif cluster.is_live:
            plan.notes.append(
                f"The data of {name} is retained, and the commands reconnect its volume {key.name}."
            )
        else:
            plan.warnings.append(
                f"The data of {name} is unknown: its volume {key.name} was retained, but the"
                " source does not show the present. The commands create the volume if it is gone,"
                " and reconnect it if it is released."
            )


def offer_old_volume(
    plan: Plan, name: Name, old: object, now: object, cluster: KnownObjects
) -> None:
    """For a claim that was created again. Only its user can say which disk is the right one."""
    key, new = volume_of(old), volume_of(now)
    if key is None or key == new:
        return
    volume = cluster.present(key)
    said = f"{name} was created again, without its volume {key.name}"
    if volume is not None and (holder := _other_holder(name, volume)):
        plan.warnings.insert(0, f"{said}. Its old data is unknown: {holder} has that volume now.")
        return
    if volume is None and not is_retained(cluster.volumes.get(key)):
        plan.warnings.insert(0, f"{said}. That volume is gone, and the old data probably deleted.")
        return
    if new is not None:
        _protect(plan, new, cluster.present(new))
    fate = "unknown"
    if volume is not None and volume.format is Format.OBJECT:
        _reserve(plan, name, key, volume, cluster)
        if cluster.is_live:
            fate = "retained" if is_retained(volume) else "probably deleted"
    plan.warnings.insert(
        0,
        f"{said}. Its old data is {fate}. To return to it, run any commands below, after which both"
        " volumes have the policy Retain. Then stop the claim's Pods, delete the claim, and undo it"
        " by name with the --revision of this plan.",
    )


def _former_volumes(name: Name, own: Name | None, cluster: KnownObjects) -> list[str]:
    created = {
        key: str(lookup(volume.content, ("metadata", "creationTimestamp")))
        for key, volume in cluster.volumes.items()
        if _holder(volume) == name[1:]
    }
    latest = created.pop(own, None) if own else None
    return [key.name for key, time in created.items() if latest is None or time <= latest]


def _holder(volume: Value) -> tuple[object, ...]:
    return tuple(lookup(volume.content, ("spec", "claimRef", e)) for e in ("namespace", "name"))


def _other_holder(name: Name, volume: Value) -> str:
    holder = _holder(volume)
    return "" if holder in ((None, None), name[1:]) else "{}/{}".format(*holder)


def _unbind(claim: Manifest) -> None:
    remove(claim, ("spec",), "volumeName")
    remove(claim, ("metadata", "annotations"), "volume.kubernetes.io/selected-node")


def _protect(plan: Plan, key: Name, volume: Value | None) -> None:
    if not is_retained(volume):
        plan.before.insert(0, _patch_if(key, "name", _RETAIN))


def _reserve(plan: Plan, name: Name, key: Name, volume: Value, cluster: KnownObjects) -> None:
    if cluster.is_live and is_retained(volume):
        if uid := lookup(volume.content, ("spec", "claimRef", "uid")):
            path = "/spec/claimRef/uid"
            change = [{"op": "test", "path": path, "value": uid}, {"op": "remove", "path": path}]
            plan.before.append(Once(patch(key, change), _was_freed(name, key, uid)))
        return
    _protect(plan, key, None)
    if is_retained(volume):
        text = compact(for_create(key.resource, volume.content))
        create = ["printf", "%s", text, Join.PIPE, "kubectl", "create", "-f", "-"]
        plan.before.append([*kubectl("get", key), Join.OR, *create])
    # Without the UID in its volume, a claim that is still bound would become Lost.
    is_released = (
        'and (ne .status.phase "Bound")'
        f" (eq .spec.claimRef.namespace {compact(name.namespace)})"
        f" (eq .spec.claimRef.name {compact(name.name)})"
    )
    output = "go-template={{if " + is_released + "}}pv/{{.metadata.name}}{{end}}"
    plan.before.append(_patch_if(key, output, {"spec": {"claimRef": {"uid": None}}}))


def _was_freed(name: Name, key: Name, uid: object) -> Command:
    """Succeeds if the volume is reserved for the claim's name, and no longer for its old UID."""
    is_freed = (
        f"and (ne (print .uid) {compact(uid)})"
        f" (eq .namespace {compact(name.namespace)}) (eq .name {compact(name.name)})"
    )
    output = "go-template={{with .spec.claimRef}}{{if " + is_freed + "}}freed{{end}}{{end}}"
    return [*kubectl("get", key, "-o", output), Join.PIPE, "grep", "freed"]


def _patch_if(key: Name, output: str, change: object) -> Command:
    """Patch the volume if it exists, and kubectl's `output` for it is not empty."""
    then = ["xargs", "-r", "kubectl", "patch", "-p", compact(change)]
    return [*kubectl("get", key, "--ignore-not-found", "-o", output), Join.PIPE, *then]
