"""Decides which objects of an incident come back, and says why.

docs/design/inspection.md has the rules.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from kvshim.base.text import shell
from kvshim.inspection.kubernetes.helm import is_uninstalled, recorded_in, release_of
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.lifecycle import (
    CONTAINERS,
    STATE,
    has_finished,
    is_default_account,
    is_leaving,
    left_to_controller,
    uid_of,
)
from kvshim.inspection.kubernetes.manifests import (
    Manifest,
    applied_metadata,
    essence,
    is_terminating,
    items,
    remove,
)
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import KnownObjects, LeftOut, Objects, Plan
from kvshim.inspection.kubernetes.restoring import create, finish, patch_default_account, revert
from kvshim.inspection.kubernetes.steps import order
from kvshim.inspection.kubernetes.values import Format, Value
from kvshim.inspection.kubernetes.volumes import offer_old_volume, rescue

_NAMES_MAX: Final = 30


@dataclass(frozen=True, slots=True)
class Incident:
    objects: Mapping[Name, Value]
    """The selection and its dependents, as they were at `revision`."""
    current: Mapping[Name, Value]
    """Those that have their names now."""
    revision: int = 0
    owners: Mapping[Name, Name] = field(default_factory=dict)
    """What each dependent belongs to."""
    named: Collection[Name] = ()
    reverted: Collection[Name] = ()
    """Besides the named objects, these get their old content back."""
    excluded: Collection[Name] = ()
    finished_later: Collection[Name] = ()
    reinstalled: Collection[Name] = ()
    """Records of releases that began again. Helm would take an old revision 3 for the newest."""
    closed_namespaces: Collection[str] = ()
    """They are terminating, or are gone and do not come back."""


def plan_incident(incident: Incident, cluster: KnownObjects) -> Plan:
    plan = Plan(creator="" if cluster.is_live else f"kvshim-undo-{incident.revision}")
    for name in sorted(incident.objects, key=order):
        if name in incident.excluded:
            plan.left_out[name] = LeftOut.EXCLUDED
        elif name in incident.current:
            _plan_existing(plan, incident, name, cluster)
        else:
            _plan_missing(plan, incident, name, cluster)
    finish(plan, cluster)
    _warn(plan, incident)
    plan.landmarks = _landmarks(plan, cluster)
    if not cluster.is_live:
        _warn_of_present(plan)
    elif plan.replaced:
        plan.notes.append("`kubectl replace` also overwrites changes that follow this plan.")
    return plan


def intent(content: Manifest) -> Manifest:
    """What users decide about an object. `kubectl cordon` is followed by a controller's taint."""
    return essence(_with_conditions(content, []))


def name_list(names: Iterable[object]) -> str:
    texts = sorted(set(map(str, names)))
    more = len(texts) - _NAMES_MAX
    return ", ".join(texts[:_NAMES_MAX]) + (f" and {more} more" if more > 0 else "")


def _landmarks(plan: Plan, cluster: KnownObjects) -> dict[Name, str]:
    """Kubernetes creates these. Those in the namespace are for users with rights only there."""
    home = next((name.namespace for name in plan.manifests if name.namespace), "default")
    names = (
        Name("namespaces", "", "kube-system"),
        Name("serviceaccounts", home, "default"),
        Name("configmaps", home, "kube-root-ca.crt"),
    )
    found = {name: cluster.present(name) for name in names}
    return {name: uid for name, now in found.items() if now and (uid := uid_of(now.content))}


def _plan_missing(plan: Plan, incident: Incident, name: Name, cluster: KnownObjects) -> None:
    old = incident.objects[name]
    reason = _reason_to_leave_out(incident, name, cluster.present)
    if reason and name not in incident.named:
        plan.left_out[name] = reason
        if is_default_account(name):
            patch_default_account(plan, name, old)
        return
    if name.namespace in incident.closed_namespaces:
        plan.problems.append(f"{name}: its namespace was deleted; bring that back first")
        return
    create(plan, name, old, cluster)
    owner = incident.owners.get(name)
    fate = "was deleted" if cluster.is_live else "may be missing"
    plan.reasons[name] = f"{fate}, and belonged to {owner}" if owner else fate
    if reason is LeftOut.FINISHED:
        plan.warnings.append(f"{name} had finished, and will run again.")
    elif reason in (LeftOut.RECREATED, LeftOut.OPERATED):
        plan.warnings.append(f"A controller manages {name}, and may replace or delete it.")
    elif name.resource in ("jobs", "pods") and not lookup(old.content, ("spec", "suspend")):
        plan.warnings.append(
            f"{name} is not known to have finished, and starts from the beginning. To prevent"
            " that, pass it in --exclude."
        )
    if is_leaving(old.content) and name.resource in CONTAINERS:
        plan.problems.append(
            f"{name}: its deletion had begun at that moment, so objects may be missing; find its"
            f" start with `kvshim history {shell(name)}`"
        )


def _reason_to_leave_out(incident: Incident, name: Name, present: Objects) -> LeftOut | None:
    content = incident.objects[name].content
    if name in incident.finished_later or has_finished(name, content):
        return LeftOut.FINISHED
    if is_leaving(content) and name.resource != "namespaces":
        return LeftOut.TERMINATING
    if name in incident.reinstalled:
        return LeftOut.REINSTALLED
    return left_to_controller(name, content, lambda n: incident.objects.get(n) or present(n))


def _plan_existing(plan: Plan, incident: Incident, name: Name, cluster: KnownObjects) -> None:
    old, now = incident.objects[name], incident.current[name]
    is_another = _is_another(old, now)
    managed = left_to_controller(name, old.content, cluster.present)
    if is_default_account(name) and not is_another:
        managed = None
    if name in incident.named:
        is_wanted = not (is_another and name.resource == "namespaces")
    else:
        is_wanted = name in incident.reverted or is_uninstalled(now.content)
        is_wanted &= not (is_another or managed)
    if is_terminating(now.content):
        if (command := rescue(name, now, cluster.present)) and command not in plan.before:
            plan.before.insert(0, command)
            plan.warnings.insert(
                0, f"The data of {name} is about to be deleted: run the Retain patch below now."
            )
        if reason := _reason_to_leave_out(incident, name, cluster.present):
            plan.left_out[name] = reason
        else:
            finalizers = name_list(items(now.content, "metadata", "finalizers")) or "its shutdown"
            plan.problems.append(
                f"{name}: its deletion waits for {finalizers}; run undo again once it is gone"
            )
    elif is_wanted and name not in incident.named and has_finished(name, now.content):
        plan.left_out[name] = LeftOut.FINISHED
    elif is_wanted and (differs(old, now) or _is_unpatched(old, now)):
        if old.format is Format.OBJECT:
            old = replace(old, content=_with_conditions(old.content, _conditions(now.content)))
        revert(plan, name, old, now, cluster)
        plan.reasons[name] = "replaces an object with another UID" if is_another else "was changed"
    elif is_another:
        plan.left_out[name] = managed or LeftOut.REPLACED
        if name.resource == "persistentvolumeclaims" and not managed:
            offer_old_volume(plan, name, old.content, now.content, cluster)
    else:
        is_changed = old.digest != now.digest and differs(old, now)
        plan.left_out[name] = (managed or LeftOut.CHANGED) if is_changed else LeftOut.EXISTS


def _warn(plan: Plan, incident: Incident) -> None:
    def left_out(reason: LeftOut) -> list[Name]:
        return [name for name, each in plan.left_out.items() if each is reason]

    old, now = incident.objects, incident.current
    others = [
        n for n in left_out(LeftOut.REPLACED) if _other_data(old[n], now[n]) and not recorded_in(n)
    ]
    plan.problems += (
        f"{name}: it was created again, and differs; name it to revert it, or pass it in --exclude"
        for name in others
        if name in incident.reverted
    )
    if names := name_list(n for n in others if n.resource in STATE and n not in incident.reverted):
        plan.warnings.append(
            f"Created again since, with other data or another volume: {names}. To get the old one"
            f" back, undo it by name with --revision {incident.revision}; for a claim, follow"
            " its own warning."
        )
    if names := name_list(n for n in left_out(LeftOut.REPLACED) if _is_unpatched(old[n], now[n])):
        plan.warnings.append(
            f"Created again without their field ownership: {names}. If an undo was interrupted,"
            " run the rest of its commands, or undo them by name with --revision"
            f" {incident.revision}."
        )
    if names := name_list(n for n in left_out(LeftOut.TERMINATING) if n.resource in STATE):
        plan.warnings.append(
            f"Already being deleted at that moment, and so left out: {names}. To get one back,"
            " undo it by name, without a moment."
        )
    if names := name_list(n for n in left_out(LeftOut.FINISHED) if "." in n.resource):
        plan.warnings.append(
            f"Left out because their status looks like that of finished work: {names}. To get one"
            " back, undo it by name."
        )
    finished = (name for name in left_out(LeftOut.FINISHED) if name not in now)
    if names := name_list(n for n in finished if _was_deployed(n, old[n])):
        plan.warnings.append(
            f"Finished, but the next apply or `helm upgrade` runs them again: {names}. To prevent"
            " that, remove them from your manifests or chart first."
        )
    if names := name_list(n.resource for n in plan.manifests if "." in n.resource and n not in now):
        plan.warnings.append(
            f"kvshim cannot know what an operator does with {names}: it sees new objects, and may"
            " repeat their work."
        )


def _warn_of_present(plan: Plan) -> None:
    created = plan.manifests.keys() - plan.replaced
    if created:
        plan.notes.append(
            "The source does not show the present. If `kubectl create` refuses objects because they"
            " exist, continue: the other commands leave them unchanged. To revert one of them,"
            " copy its old values from the manifest with `kubectl edit`."
        )
    if any(name.resource == "services" for name in created):
        plan.notes.append(
            "A Service that exists is refused as `already allocated`. If it does not exist, remove"
            " that address or port from its manifest."
        )
    if names := name_list(plan.replaced):
        plan.warnings.append(
            f"Changes that are newer than the source are overwritten too, in {names}."
        )
    if names := name_list(filter(None, map(recorded_in, created))):
        plan.warnings.append(
            f"Check `helm history` for {names}. If it was installed again, pass its old records in"
            " --exclude, or they hide the new ones."
        )


def _was_deployed(name: Name, value: Value) -> bool:
    is_owned = items(value.content, "metadata", "ownerReferences")
    return not is_owned and bool(applied_metadata(value.content) or release_of(name, value.content))


def _other_data(old: Value, now: Value) -> bool:
    if old.format is now.format is Format.OBJECT:
        old, now = (replace(each, content=each.content | {"metadata": {}}) for each in (old, now))
    return differs(old, now)


def _is_unpatched(old: Value, now: Value) -> bool:
    was_applied = bool(applied_metadata(old.content))
    return was_applied and now.format is Format.OBJECT and not applied_metadata(now.content)


def _is_another(old: Value, now: Value) -> bool:
    return len({uid_of(old.content), uid_of(now.content)} - {""}) == 2


def differs(old: Value, now: Value) -> bool:
    if any(each.warning or each.format is not Format.OBJECT for each in (old, now)):
        return True
    return intent(old.content) != intent(now.content)


def _conditions(node: object) -> list[Any]:
    """The taints that a controller sets and removes. An old one could evict a node's Pods."""
    taints = items(node, "spec", "taints")
    return [each for each in taints if _is_condition(str(lookup(each, ("key",))))]


def _is_condition(key: str) -> bool:
    return key.startswith("node.kubernetes.io/") and not key.endswith("/out-of-service")


def _with_conditions(content: Manifest, conditions: list[Any]) -> Manifest:
    if (content["apiVersion"], content["kind"]) != ("v1", "Node"):
        return content
    own = [each for each in items(content, "spec", "taints") if each not in _conditions(content)]
    node = {**content, "spec": {**content.get("spec", {}), "taints": own + conditions}}
    if not own + conditions:
        remove(node, ("spec",), "taints")
    return node
