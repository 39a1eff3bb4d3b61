"""How an object comes back: its manifest, and the commands around it.

Call `create` or `revert` for each object in `steps.order`, and then `finish`.
"""

from dataclasses import replace

from kvshim.inspection.kubernetes import constraints, volumes
from kvshim.inspection.kubernetes.definitions import DEFINITIONS, check_definition, fit_version
from kvshim.inspection.kubernetes.diff import unified
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import (
    Command,
    if_created,
    kubectl,
    literal,
    patch,
    patch_from,
    versioned,
)
from kvshim.inspection.kubernetes.manifests import (
    Manifest,
    Refused,
    applied_metadata,
    essence,
    for_create,
    for_replace,
    is_account_token,
    is_terminating,
    items,
    remove,
)
from kvshim.inspection.kubernetes.masking import mask_secret
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import KnownObjects, LeftOut, Plan
from kvshim.inspection.kubernetes.values import Format, Value


def create(plan: Plan, name: Name, value: Value, cluster: KnownObjects) -> None:
    if not _is_usable(plan, name, value):
        return
    manifest = for_create(name.resource, value.content)
    try:
        version = fit_version(plan, name, manifest, cluster.present)
        if name.resource == DEFINITIONS:
            check_definition(manifest)
    except Refused as reason:
        plan.problems.append(f"{name}: {reason}")
        return
    is_claim = name.resource == "persistentvolumeclaims"
    if is_claim:
        _create_volume(plan, manifest, cluster)
    _add(plan, name, manifest | _status(version, value), value)
    if is_claim:
        volumes.reconnect(plan, name, plan.manifests[name], cluster)
    elif name.resource == "persistentvolumes":
        volumes.retain(plan, name, manifest)
    elif name.resource == "secrets" and is_account_token(manifest):
        plan.warnings.append(f"{name} gets a new token: give it to whoever used the old one.")


def revert(plan: Plan, name: Name, old: Value, current: Value, cluster: KnownObjects) -> None:
    """Give an existing object its old content. Without a difference, there is no manifest."""
    if not (_is_usable(plan, name, old) and _is_usable(plan, name, current)):
        return
    now = current.content
    before, manifest = for_replace(now, now), for_replace(old.content, now)
    if name.resource == "persistentvolumes":
        if volumes.is_retained(current):
            volumes.retain(plan, name, manifest)
    elif name.resource == "persistentvolumeclaims" and manifest.get("spec") != before.get("spec"):
        volumes.offer_old_volume(plan, name, old.content, now, cluster)
        plan.problems.append(f"{name}: a claim cannot shrink or change its volume, so it stays")
        return
    try:
        version = fit_version(plan, name, manifest, cluster.present)
        constraints.keep_assigned(name, manifest, now)
        schema = lookup(version, ("schema", "openAPIV3Schema"))
        constraints.check_mutable(name, manifest, before, schema)
        if name.resource == DEFINITIONS:
            check_definition(manifest, now)
    except Refused as reason:
        plan.problems.append(f"{name}: {reason}")
        return
    wanted, found = applied_metadata(old.content), applied_metadata(now)
    is_applied = wanted.get("annotations") == found.get("annotations") and (found or not wanted)
    if manifest == before and is_applied:
        if volumes.is_retained(current) and not volumes.is_retained(old):
            plan.left_out[name] = LeftOut.RETAINED
        return
    # The old status could make an operator repeat work.
    _add(plan, name, manifest | _status(version, current), old)
    plan.replaced.add(name)
    after = dict(manifest)
    if name.resource == "secrets" or "Secret" in (before["kind"], after["kind"]):
        mask_secret(before)
        mask_secret(after)
    lines = unified(replace(current, content=before), replace(old, content=after))
    plan.diff += [f"Changes to {name}:", *lines] if lines else []
    if owners := _listed(items(now, "metadata", "ownerReferences")):
        plan.warnings.append(f"{name} belongs to {owners}, whose controller may change it back.")


def patch_default_account(plan: Plan, name: Name, value: Value) -> None:
    """A controller creates this account with the namespace, but not what was added to it."""
    if not _is_usable(plan, name, value):
        return
    change = essence(value.content)
    remove(change, (), "apiVersion", "kind", "secrets")
    remove(change, ("metadata",), "name", "namespace")
    if not change:
        return
    changes = [change]
    if fields := applied_metadata(value.content).get("managedFields"):
        # Without managers in the first patch, the API server would not record its creator.
        change.setdefault("metadata", {})["managedFields"] = fields
        changes.append({"metadata": {"managedFields": fields}})
    plan.after.append(kubectl("wait", name, "--for=create"))
    for each in changes:
        if plan.creator:
            output = f"go-template={if_created(plan.creator, literal(each))}"
            get = kubectl("get", name, "-o", output)
            plan.after.append([*patch_from(get, name), f"--field-manager={plan.creator}"])
        else:
            plan.after.append(patch(name, each))
    plan.notes.append(f"{name} had its own settings: restart Pods that start before its patch.")


def finish(plan: Plan, cluster: KnownObjects) -> None:
    """Settle what depends on the other objects of the plan."""
    constraints.yield_addresses(plan, cluster)
    returning = {str(plan.metadata[name].get("uid")): name for name in plan.manifests}
    for name in (each for each in plan.manifests if each not in plan.replaced):
        owners, lost = {}, []
        for reference in items(plan.metadata[name], "ownerReferences"):
            uid = lookup(reference, ("uid",))
            if uid and (owner := returning.get(str(uid)) or _surviving(name, reference, cluster)):
                owners[owner] = reference
            else:
                lost.append(reference)
        if owners:
            plan.adoptions[name] = _adoption(plan, name, owners)
        if lost:
            plan.notes.append(f"{name} comes back without its owner, {_listed(lost)}.")
    plan.problems = list(dict.fromkeys(plan.problems))


def _is_usable(plan: Plan, name: Name, value: Value) -> bool:
    """Whether a manifest can be made. An incomplete one is better than none, and is reported."""
    if value.warning or value.format is not Format.OBJECT:
        plan.problems.append(f"{name}: {value.warning or 'not a Kubernetes object'}")
    return value.format is Format.OBJECT


def _add(plan: Plan, name: Name, manifest: Manifest, old: Value) -> None:
    plan.manifests[name] = manifest
    plan.metadata[name] = old.content.get("metadata", {})
    if applied := applied_metadata(old.content):
        plan.applied[name] = applied


def _status(version: Manifest, value: Value) -> Manifest:
    """A status that is not a subresource is written with its object, or erased."""
    is_plain = version and lookup(version, ("subresources", "status")) is None
    return {"status": value.content["status"]} if is_plain and "status" in value.content else {}


def _create_volume(plan: Plan, claim: Manifest, cluster: KnownObjects) -> None:
    """Deleting a retained volume leaves its disk."""
    key = volumes.volume_of(claim)
    if key is None or key in plan.manifests or key in plan.left_out or cluster.present(key):
        return
    if (old := cluster.volumes.get(key)) and volumes.is_retained(old):
        create(plan, key, old, cluster)


def _listed(references: list[Manifest]) -> str:
    return ", ".join(f"{lookup(each, ('kind',))} {lookup(each, ('name',))}" for each in references)


def _surviving(name: Name, reference: Manifest, cluster: KnownObjects) -> Name | None:
    """A reference names a kind. Its resource is guessed, and the UID confirms the guess."""
    kind = str(reference.get("kind")).lower()
    group = str(reference.get("apiVersion")).rpartition("/")[0]
    for plural in (f"{kind}s", f"{kind}es", f"{kind[:-1]}ies", kind):
        for resource in (plural, f"{plural}.{group}"):
            for namespace in (name.namespace, ""):
                owner = Name(resource, namespace, str(reference.get("name")))
                found = cluster.present(owner) if cluster.is_live else None
                if found and lookup(found.content, ("metadata", "uid")) == reference["uid"]:
                    return None if is_terminating(found.content) else owner
    return None


def _adoption(plan: Plan, name: Name, owners: dict[Name, Manifest]) -> Command:
    """Look the UIDs up when the owners exist: with a wrong one, the dependent is collected."""

    def target(each: Name) -> Name:
        manifest = plan.manifests.get(each)
        return versioned(each, manifest["apiVersion"]) if manifest else each

    references, read = [], [*owners, name] if plan.creator else list(owners)
    for index, reference in enumerate(owners.values()):
        item = f"(index .items {index})" if len(read) > 1 else ""
        rest = literal({key: each for key, each in reference.items() if key != "uid"})
        references.append('{"uid":"{{' + item + '.metadata.uid}}",' + rest[1:])
    template = '{"metadata":{"ownerReferences":[' + ",".join(references) + "]}}"
    if plan.creator:
        template = if_created(plan.creator, template, f"index .items {len(owners)}")
    get = kubectl("get", name, "-o", f"go-template={template}")
    get[2:3] = (f"{target(each).resource}/{each.name}" for each in read)
    return patch_from(get, target(name))
