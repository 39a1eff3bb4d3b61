"""The commands that carry out a plan, and the files that they read. ADR 0046 has the reasons."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final

from kvshim.kubernetes.definitions import DEFINITIONS
from kvshim.kubernetes.keys import Name
from kvshim.kubernetes.kubectl import Command, compact, kubectl, versioned
from kvshim.kubernetes.plan import Plan

FOLDER_SUFFIX: Final = ".d"
FILE_PATTERN: Final = r"[0-9]+-(create\.yaml|replace\.yaml|fields\.json)"

_FIRST: Final = (
    *(DEFINITIONS, "namespaces", "priorityclasses", "runtimeclasses", "storageclasses"),
    *("limitranges", "serviceaccounts", "roles", "rolebindings", "secrets", "configmaps"),
    *("persistentvolumes", "persistentvolumeclaims", "services", "networkpolicies"),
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

    def add_file(self, kind: str, text: str) -> str:
        name = f"{len(self.files) + 1}-{kind}"
        self.files[name] = text
        return f"{self.folder}/{name}"


def order(name: Name) -> tuple[int, Name]:
    return _ORDER.index(name.resource if name.resource in _ORDER else ""), name


def steps_of(plan: Plan, file: str) -> Steps:
    """All that the user runs, in order, once the manifests are in `file`."""
    steps = Steps(list(plan.before), file + FOLDER_SUFFIX)
    ordered = sorted(plan.manifests, key=order)
    for _, group in groupby(ordered, lambda name: name.resource in _WEBHOOKS):
        stage = list(group)
        for verb, names in _batches(plan, stage):
            is_all = len(names) == len(ordered)
            path = file if is_all else steps.add_file(f"{verb}.yaml", plan.yaml(names))
            steps.commands.append(["kubectl", verb, "-f", path])
            if names[0].resource == DEFINITIONS:
                # The second fails at once while a definition has no conditions at all.
                for state in ("jsonpath={.status.acceptedNames.listKind}", "condition=Established"):
                    steps.commands.append(["kubectl", "wait", "-f", path, f"--for={state}"])
        steps.commands += (plan.adoptions[name] for name in stage if name in plan.adoptions)
        for name in filter(plan.applied.__contains__, stage):
            steps.commands.append(_patch_fields(plan, name, steps))
    steps.commands += plan.after
    return steps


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
    path = steps.add_file("fields.json", compact({"metadata": metadata}) + "\n")
    target = versioned(name, plan.manifests[name]["apiVersion"])
    command = kubectl("patch", target, "--type=merge", f"--patch-file={path}")
    if "annotations" in metadata:
        # A first server-side apply takes over all fields of the annotation's manager.
        command.append("--field-manager=kubectl-client-side-apply")
    return command
