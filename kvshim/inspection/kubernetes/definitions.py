"""CustomResourceDefinitions, and the version in which an API server accepts an object."""

from typing import Final

from kvshim.base.text import shell
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.manifests import Manifest, Refused, essence, is_terminating, items
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.plan import Objects, Plan
from kvshim.inspection.kubernetes.values import Format

DEFINITIONS: Final = "customresourcedefinitions"


def fit_version(plan: Plan, name: Name, manifest: Manifest, present: Objects) -> Manifest:
    """Give a manifest a version that is served. Raises `Refused`.

    Returns that version's part of the definition, which is empty for a built-in object.
    """
    group, _, stored = manifest["apiVersion"].rpartition("/")
    if "." not in name.resource:
        # An API server registers each version that it serves.
        core, own = (present(Name("apiservices", "", n)) for n in ("v1.", f"{stored}.{group}"))
        if core and not own:
            raise Refused(
                f"its version {group}/{stored} is no longer served; convert it to a newer one,"
                f" from `kvshim show {shell(name)}` with the --revision of this plan"
            )
        return {}
    spec = _definition(plan, name, present).get("spec")
    served = [each for each in items(spec, "versions") if lookup(each, ("served",))]
    if not served:
        raise Refused("its definition serves no version; enable one, and run undo again")
    version: Manifest = max(served, key=lambda v: (v.get("name") == stored, bool(v.get("storage"))))
    has_webhook = lookup(spec, ("conversion", "strategy")) == "Webhook"
    service = lookup(spec, ("conversion", "webhook", "clientConfig", "service"))
    if version.get("name") != stored:
        if has_webhook:
            raise Refused(
                f"its version {stored} is no longer served, and only the conversion webhook can"
                " convert it; serve that version again, and run undo again"
            )
        manifest["apiVersion"] = f"{group}/{version.get('name')}"
        plan.notes.append(
            f"{name} comes back as {version.get('name')}, since {stored} is no longer served."
            " If kubectl refuses a field, remove it from the manifest."
        )
    elif has_webhook and service and not version.get("storage"):
        webhook = Name("services", *(str(lookup(service, (n,))) for n in ("namespace", "name")))
        if not present(webhook):
            raise Refused(
                f"its version {stored} needs the conversion webhook at {webhook}, which is gone;"
                " run undo again once the webhook answers"
            )
    return version


def _definition(plan: Plan, name: Name, present: Objects) -> Manifest:
    key = Name(DEFINITIONS, "", name.resource)
    if key in plan.manifests:
        return plan.manifests[key]
    if key in plan.definitions:
        return plan.definitions[key]
    value = present(key)
    if value is None or is_terminating(value.content):
        raise Refused(
            f"its definition is gone; install it, or run `kvshim undo {shell(key)}`, and run this"
            " undo again"
        )
    if value.format is not Format.OBJECT:
        raise Refused(f"its definition is {value.warning or 'not a Kubernetes object'}")
    return plan.definitions.setdefault(key, essence(value.content))


def check_definition(manifest: Manifest, current: Manifest | None = None) -> None:
    """Raises `Refused` if the definition cannot be created, or cannot replace `current`."""
    versions = items(manifest, "spec", "versions")
    has_schemas = versions and all(lookup(each, ("schema",)) for each in versions)
    if current is None and (lookup(manifest, ("spec", "preserveUnknownFields")) or not has_schemas):
        raise Refused("it has no schema that v1 accepts; install a newer one from its source")
    for stored in items(current, "status", "storedVersions"):
        if all(lookup(each, ("name",)) != stored for each in versions):
            raise Refused(
                f"it lacks {stored}, in which objects may be stored now; edit the present one"
            )
