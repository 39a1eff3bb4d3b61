"""The objects that a user has chosen to delete, as references for kubectl.

A reference has its kind from the resource, and its name from the key, so no object's content can
redirect it. One value at a time is in memory.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.inspection.inspector import Inspector
from kvshim.inspection.kubernetes import protobuf
from kvshim.inspection.kubernetes.definitions import DEFINITIONS
from kvshim.inspection.kubernetes.keys import Name, parse_key, resource_prefix
from kvshim.inspection.kubernetes.labels import LabelSelector
from kvshim.inspection.kubernetes.manifests import is_terminating, items
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.table import table
from kvshim.inspection.kubernetes.values import Format
from kvshim.inspection.source import KeyInfo, Selection, State

NEVER_IN_BULK: Final = frozenset(
    {DEFINITIONS, "namespaces", "nodes", "persistentvolumeclaims", "persistentvolumes"}
)
"""Deleting one of these destroys more than kubectl lists."""

_REPLACEABLE: Final = frozenset({"certificatesigningrequests", "events", "pods"})
_NAMESPACE: Final = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class Exclusion(StrEnum):
    """Why objects are not among the chosen ones. Each follows their number."""

    UNREADABLE = "that are encrypted or damaged: pass --encryption-config, or choose by name"
    SYSTEM = "that Kubernetes itself may need: choose those by a label, as in -l app=NAME"
    PROTECTED = "with a finalizer of Kubernetes, which its controllers remove"
    MISPLACED = "whose keys are not those of such objects"


@dataclass(frozen=True, slots=True)
class ObjectChoice:
    """An object must meet all conditions that are set."""

    resource: str
    namespace: str = ""
    namespace_prefix: str = ""
    name_prefix: str = ""
    labels: LabelSelector | None = None
    fields: Sequence[tuple[str, str]] = ()
    """Dotted paths, each with the text that it must hold."""
    terminating: bool = False

    @property
    def is_given(self) -> bool:
        names = self.namespace or self.namespace_prefix or self.name_prefix
        return bool(names or self.labels or self.fields)


@dataclass(frozen=True, slots=True)
class _Kind:
    api_version: str
    kind: str
    namespaced: bool


class Chosen:
    """The chosen objects of one state. Every method may raise `KvshimError`."""

    def __init__(self, inspector: Inspector, state: State, choice: ObjectChoice) -> None:
        self._inspector = inspector
        self._state = state
        self._choice = choice
        self.left_out: Counter[Exclusion] = Counter()

    def objects(self) -> Iterator[tuple[Name, KeyInfo]]:
        """All that match, in key order."""
        choice, prefix = self._choice, self._inspector.prefix
        keys = Selection.of_prefix(resource_prefix(choice.resource, choice.namespace, prefix))
        for entry in self._state.entries(keys):
            name = parse_key(entry.key, prefix)
            if (
                name.resource == choice.resource
                and name.namespace.startswith(choice.namespace_prefix)
                and name.name.startswith(choice.name_prefix)
                and self._content_matches(entry)
            ):
                yield name, entry

    def references(self) -> Iterator[tuple[Name, KeyInfo, dict[str, object]]]:
        """Those of `objects` that may be deleted in bulk, each with its reference."""
        kind = self._custom_kind() if "." in self._choice.resource else self._built_in_kind()
        for name, entry in self.objects():
            # kubectl would supply a missing namespace, and ignore a needless one.
            if not (
                _NAMESPACE.fullmatch(name.namespace) if kind.namespaced else not name.namespace
            ):
                self.left_out[Exclusion.MISPLACED] += 1
            elif self._may_be_of_kubernetes(name):
                self.left_out[Exclusion.SYSTEM] += 1
            else:
                metadata = {"namespace": name.namespace, "name": name.name}
                reference: dict[str, object] = {"apiVersion": kind.api_version, "kind": kind.kind}
                yield name, entry, reference | {"metadata": metadata}

    def _may_be_of_kubernetes(self, name: Name) -> bool:
        labels = self._choice.labels
        if labels is not None and labels.requires_a_label:
            return False
        is_needed = "." not in name.resource and name.resource not in _REPLACEABLE
        return is_needed and name.namespace in ("", "kube-system")

    def _content_matches(self, entry: KeyInfo) -> bool:
        choice = self._choice
        if not (choice.labels or choice.fields or choice.terminating):
            return True
        stored = self._state.value(entry.revision, entry.sub)
        if choice.labels is not None and _has_other_labels(stored, choice.labels):
            return False
        value = self._inspector.decoder.decode(entry.key, stored)
        if value.format is not Format.OBJECT:  # it would match `app!=web`
            self.left_out[Exclusion.UNREADABLE] += 1
            return False
        content = value.content
        if choice.labels is not None and not choice.labels.matches(content):
            return False
        if any(lookup(content, tuple(path.split("."))) != text for path, text in choice.fields):
            return False
        return not choice.terminating or self._waits_for_third_parties(content)

    def _waits_for_third_parties(self, content: object) -> bool:
        finalizers = items(content, "metadata", "finalizers")
        if not (finalizers and is_terminating(content)):
            return False
        domains = (str(each).partition("/")[0] for each in finalizers)
        if any("." not in each or each.endswith(("kubernetes.io", "k8s.io")) for each in domains):
            self.left_out[Exclusion.PROTECTED] += 1
            return False
        return True

    def _built_in_kind(self) -> _Kind:
        """In a version that the API server has registered, if possible a stable one."""
        types, plural = table(), self._choice.resource
        if (resource := types.resources.get(plural)) is None:
            raise KvshimError(f"kubectl cannot delete {plural}: they are the API server's own")

        def rank(api_version: str) -> tuple[bool, int]:
            service = Name("apiservices", "", f"{api_version.rpartition('/')[2]}.{resource.group}")
            return self._inspector.object_in(self._state, service) is None, len(api_version)

        versions = (
            version
            for version, package in types.packages.items()
            if version.rpartition("/")[0] == resource.group
            and f"{package}.{resource.kind}" in types.messages
        )
        best = min(versions, key=rank, default=f"{resource.group}/v1")  # APIService has no message
        return _Kind(best, resource.kind, resource.namespaced)

    def _custom_kind(self) -> _Kind:
        """In the storage version if that is served, since it needs no conversion webhook."""
        resource = self._choice.resource
        definition = self._inspector.object_in(self._state, Name(DEFINITIONS, "", resource))
        if definition is not None and definition.format is not Format.OBJECT:
            raise KvshimError(f"the definition of {resource} is {definition.warning or 'invalid'}")
        spec = None if definition is None else lookup(definition.content, ("spec",))
        served = [each for each in items(spec, "versions") if lookup(each, ("served",))]
        if not served:
            raise KvshimError(
                f"kubectl cannot delete {resource}, since no definition serves them: check the"
                " name, or install their CustomResourceDefinition"
            )
        version = max(served, key=lambda each: bool(each.get("storage"))).get("name")
        return _Kind(
            f"{resource.partition('.')[2]}/{version}",
            str(lookup(spec, ("names", "kind"))),
            lookup(spec, ("scope",)) != "Cluster",
        )


def _has_other_labels(stored: bytes, wanted: LabelSelector) -> bool:
    """Rules out most objects without decoding them. What is chosen must be readable as a whole."""
    if not stored.startswith(protobuf.MAGIC):
        return False
    try:
        labels = protobuf.read_path(protobuf.unwrap(stored), ("metadata", "labels"))
    except protobuf.DAMAGE:
        return False
    return not wanted.matches({"metadata": {"labels": labels}})
