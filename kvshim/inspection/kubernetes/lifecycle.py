"""What an object says of its life: who makes it, what it depends on, and whether it has ended."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from kvshim.inspection.kubernetes.helm import is_uninstalled
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.manifests import Manifest, is_terminating, items
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import LeftOut, Objects
from kvshim.inspection.kubernetes.values import Value

CONTAINERS: Final = ("namespaces", "customresourcedefinitions")
STATE: Final = ("persistentvolumeclaims", "persistentvolumes", "secrets", "configmaps")
"""An operator would create these again too, but empty, or with a new password."""

_MADE_BY: Final = {
    "pods": ("ReplicaSet", "StatefulSet", "DaemonSet", "Job", "ReplicationController", "Node"),
    "replicasets": ("Deployment",),
    "controllerrevisions": ("StatefulSet", "DaemonSet"),
    "jobs": ("CronJob",),
    "endpointslices": ("Service", "Endpoints"),
}
"""By resource, the kinds of owner for which a built-in controller makes it."""
_BUILT_IN: Final = ("v1", "apps/v1", "batch/v1", "batch/v1beta1")

# Not "failed", which a database also says while its Secret is being deleted.
_END_PHASES: Final = (
    *("complete", "completed", "succeeded", "finished", "partiallyfailed", "failedvalidation"),
)
_END_TIMES: Final = ("completionTime", "completionTimestamp", "finishedAt")


def uid_of(content: object) -> str:
    return str(lookup(content, ("metadata", "uid")) or "")


def is_leaving(content: object) -> bool:
    """Whether its removal has begun."""
    return is_terminating(content) or is_uninstalled(content)


def may_be_work(name: Name) -> bool:
    return name.resource in ("jobs", "pods") or "." in name.resource


def has_finished(name: Name, content: object) -> bool:
    """For a custom resource it is a guess, by the conventions of Velero, Argo and Tekton."""
    status = lookup(content, ("status",))
    if not may_be_work(name) or not isinstance(status, dict):
        return False
    if name.resource == "pods":
        return status.get("phase") in ("Succeeded", "Failed")
    met = {str(lookup(each, ("type",))) for each in true_conditions(content)}
    if name.resource == "jobs":
        return bool(met & {"Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"})
    said = (*met, str(status.get("phase")), str(status.get("state")))
    return any(each.lower() in _END_PHASES for each in said) or any(map(status.get, _END_TIMES))


def true_conditions(content: object) -> list[object]:
    conditions = items(content, "status", "conditions")
    return [each for each in conditions if lookup(each, ("status",)) == "True"]


def is_default_account(name: Name) -> bool:
    """A controller creates it, but its settings are the user's."""
    return (name.resource, name.name) == ("serviceaccounts", "default")


def left_to_controller(name: Name, content: object, others: Objects) -> LeftOut | None:
    """The reason, if something in the cluster creates this object."""
    match name:
        case ("serviceaccounts", _, "default") | ("configmaps", _, "kube-root-ca.crt"):
            return LeftOut.RECREATED
        case ("leases", _, _):
            return LeftOut.RECREATED
        case ("apiservices", _, _) if not lookup(content, ("spec", "service")):
            return LeftOut.RECREATED  # the API server registers its own groups
        case ("endpoints", _, _):  # those of a Service without a selector are written by hand
            service = others(name._replace(resource="services"))
            if service and lookup(service.content, ("spec", "selector")):
                return LeftOut.RECREATED
    kinds = ("Pod", *_MADE_BY.get(name.resource, ()))  # what a Pod owned is of no use to a new one
    for owner in items(content, "metadata", "ownerReferences"):
        if lookup(owner, ("apiVersion",)) in _BUILT_IN:
            if lookup(owner, ("kind",)) in kinds:
                return LeftOut.RECREATED
        elif lookup(owner, ("controller",)) and name.resource not in (*STATE, *CONTAINERS):
            return LeftOut.OPERATED
    return None


def outline_if_recreated(name: Name, content: Manifest) -> Manifest:
    """Of a deleted Pod or ReplicaSet that its controller makes again, only what says so."""
    is_bulky = name.resource in ("pods", "replicasets")
    if is_bulky and left_to_controller(name, content, lambda _: None):
        kept = {each: content[each] for each in content.keys() & {"apiVersion", "kind", "metadata"}}
        return kept | {"status": {"phase": lookup(content, ("status", "phase"))}}
    return content


def dependents(roots: Iterable[Name], objects: Mapping[Name, Value]) -> dict[Name, Name]:
    """Those of `objects` that depend on `roots`, at any depth, each with what it depends on."""
    children: defaultdict[object, list[Name]] = defaultdict(list)
    for name, value in objects.items():
        for link in _links_to_owners(name, value.content):
            children[link].append(name)
    queue = list(roots)
    seen, found = set(queue), {}
    for owner in queue:
        for link in _links_from_dependents(owner, objects[owner].content):
            for name in children[link]:
                if name not in seen:
                    seen.add(name)
                    queue.append(name)
                    found[name] = owner
    return found


def dependence_on(owners: Mapping[Name, Value]) -> Callable[[Name, Value], bool]:
    """Tells whether an object depends directly on one of these."""
    links = {e for name, each in owners.items() for e in _links_from_dependents(name, each.content)}
    return lambda name, value: not links.isdisjoint(_links_to_owners(name, value.content))


def _links_to_owners(name: Name, content: object) -> Iterator[str | Name]:
    """The UIDs of its owners, and the names of what it belongs to without a reference."""
    for owner in items(content, "metadata", "ownerReferences"):
        yield str(lookup(owner, ("uid",)))
    if "." in name.resource:
        yield Name("customresourcedefinitions", "", name.resource)
    if name.namespace:
        yield Name("namespaces", "", name.namespace)
    stem, _, ordinal = name.name.rpartition("-")
    if name.resource == "persistentvolumeclaims" and ordinal.isdigit():
        yield f"{name.namespace}/{stem}"


def _links_from_dependents(name: Name, content: object) -> Iterator[str | Name]:
    yield from (name, uid_of(content))
    if name.resource == "statefulsets":
        for template in items(content, "spec", "volumeClaimTemplates"):
            yield f"{name.namespace}/{lookup(template, ('metadata', 'name'))}-{name.name}"
