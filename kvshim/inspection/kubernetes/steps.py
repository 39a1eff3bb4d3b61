"""The commands that carry out a plan, and the files that they read."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain, groupby
from typing import Final

from kvshim.inspection.kubernetes.definitions import DEFINITIONS
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.kubectl import (
    Command,
    Join,
    Once,
    compact,
    if_created,
    kubectl,
    literal,
    patch_from,
    versioned,
)
from kvshim.inspection.kubernetes.plan import Plan

FOLDER_SUFFIX: Final = ".d"
FILE_PATTERN: Final = r"[0-9]+-(create\.yaml|replace\.yaml|fields\.json|fields\.tmpl)|undo\.sh"
SCRIPT_NAME: Final = "undo.sh"

_FIRST: Final = (
    *(DEFINITIONS, "namespaces", "priorityclasses", "runtimeclasses", "storageclasses"),
    *("serviceaccounts", "clusterroles", "clusterrolebindings"),
    *("roles", "rolebindings", "secrets", "configmaps"),
    *("persistentvolumes", "persistentvolumeclaims", "limitranges", "services", "networkpolicies"),
)
# Until its Pods run, a webhook refuses the requests for other objects.
_WEBHOOKS: Final = ("mutatingwebhookconfigurations", "validatingwebhookconfigurations")
# A Pod is refused until a controller has made its account, and everything that a new quota counts
# until a controller has filled in the quota's status.
_ORDER: Final = (*_FIRST, "", "pods", "resourcequotas", *_WEBHOOKS)


@dataclass(slots=True)
class Steps:
    commands: list[Command]
    folder: str
    files: dict[str, str] = field(default_factory=dict)
    """The texts to write into the folder, by name."""
    parts: list[list[str]] = field(default_factory=list)
    """The manifests of each step."""

    def yaml(self) -> str:
        return "---\n".join(chain.from_iterable(self.parts))

    def add_file(self, kind: str, text: str) -> str:
        name = f"{len(self.files) + 1}-{kind}"
        self.files[name] = text
        return f"{self.folder}/{name}"


def order(name: Name) -> tuple[int, Name]:
    return _ORDER.index(name.resource if name.resource in _ORDER else ""), name


def steps_of(plan: Plan, file: str | None) -> Steps:
    """All that the user runs, in order, once the manifests are in `file`.

    Without a file, the commands read `FILE`, and restore no field ownership.
    """
    steps = Steps(list(plan.before), f"{file}{FOLDER_SUFFIX}" if file else "")
    ordered = sorted(plan.manifests, key=order)
    for _, group in groupby(ordered, lambda name: name.resource in _WEBHOOKS):
        stage = list(group)
        for verb, names in _batches(plan, stage):
            steps.commands.append(_write(plan, verb, names, steps, file))
            if names[0].resource == DEFINITIONS:
                wait = ["kubectl", "wait", "crd", *(each.name for each in names)]
                # The second fails at once while a definition has no conditions at all.
                for state in ("jsonpath={.status.acceptedNames.listKind}", "condition=Established"):
                    steps.commands.append([*wait, f"--for={state}"])
        steps.commands += (plan.adoptions[name] for name in stage if name in plan.adoptions)
        for name in filter(plan.applied.__contains__, stage if file else ()):
            steps.commands.append(_patch_fields(plan, name, steps))
    steps.commands += plan.after
    return steps


def _write(plan: Plan, verb: str, names: list[Name], steps: Steps, file: str | None) -> Command:
    documents, command = list(map(plan.document, names)), ["kubectl", verb, "-f"]
    if len(names) == len(plan.manifests):
        command.append(file or "FILE")
    elif file:
        command.append(steps.add_file(f"{verb}.yaml", plan.yaml(names)))
    else:
        title = f"# step {len(steps.parts) + 1}: {verb}"
        documents = [f"{title}\n{each}" for each in documents]
        command = ["sed", "-n", f"/^{title}/,/^---$/p", "FILE", Join.PIPE, *command, "-"]
    steps.parts.append(documents)
    if verb != "create":
        return command
    manager = [f"--field-manager={plan.creator}"] if plan.creator else []
    return Once([*command, *manager], ["kubectl", "get", "-o", "name", "-f", command[-1]])


def _batches(plan: Plan, names: list[Name]) -> Iterator[tuple[str, list[Name]]]:
    """What is replaced follows the state that it may use, and precedes new workloads."""

    def position(name: Name) -> int:
        return 1 if name in plan.replaced else 0 if name.resource in _FIRST else 2

    for _, part in groupby(names, lambda name: name.resource == DEFINITIONS):
        for is_replaced, batch in groupby(sorted(part, key=position), plan.replaced.__contains__):
            yield "replace" if is_replaced else "create", list(batch)


def _patch_fields(plan: Plan, name: Name, steps: Steps) -> Command:
    """From a file, since the last applied configuration of a Secret has its values."""
    metadata = plan.applied[name]
    change, target = {"metadata": metadata}, versioned(name, plan.manifests[name]["apiVersion"])
    if plan.creator and name not in plan.replaced:
        path = steps.add_file("fields.tmpl", if_created(plan.creator, literal(change)) + "\n")
        command = patch_from(kubectl("get", target, "-o", f"go-template-file={path}"), target)
    else:
        path = steps.add_file("fields.json", compact(change) + "\n")
        command = kubectl("patch", target, "--type=merge", f"--patch-file={path}")
    if "annotations" in metadata:
        # A first server-side apply takes over all fields of the annotation's manager.
        command.append("--field-manager=kubectl-client-side-apply")
    return command
