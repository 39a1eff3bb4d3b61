"""What an undo would do: manifests, the commands that apply them, and what does not come back."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.manifests import Manifest
from kvshim.inspection.kubernetes.render import to_yaml
from kvshim.inspection.kubernetes.values import Value

Objects = Callable[[Name], Value | None]
"""The objects of one moment, with their Secrets shown."""


@dataclass(frozen=True, slots=True)
class KnownObjects:
    """What a source knows of the objects around an incident."""

    present: Objects
    volumes: Mapping[Name, Value] = field(default_factory=dict)
    """The PersistentVolumes at the moment of the undo."""
    services: Callable[[], Iterable[tuple[Name, Value]]] = tuple
    """All present Services."""
    is_live: bool = True
    """False for a snapshot or a backup, whose present may not be the cluster's."""


class LeftOut(StrEnum):
    """Why an object is not in the manifests. The value follows a number or a name."""

    EXISTS = "still existing"
    CHANGED = "changed since"
    CHANGED_LATER = "changed after the period"
    CREATED = "created in the period"
    REPLACED = "created again with another UID"
    REINSTALLED = "of a release that was installed again"
    EXCLUDED = "excluded"
    OPERATED = "left to an operator"
    RECREATED = "left to a controller"
    RETAINED = "kept at the policy Retain"
    FINISHED = "finished"
    TERMINATING = "already being deleted"


@dataclass(slots=True)
class Plan:
    creator: str = ""
    """Where objects may still exist: the field manager by which patches know the new ones."""
    manifests: dict[Name, Manifest] = field(default_factory=dict)
    replaced: set[Name] = field(default_factory=set)
    """The other manifests are created."""
    metadata: dict[Name, Manifest] = field(default_factory=dict)
    """What each manifest's object had, with its UID and owners."""
    applied: dict[Name, Manifest] = field(default_factory=dict)
    """The metadata for the next apply, which is patched in."""
    adoptions: dict[Name, list[str]] = field(default_factory=dict)
    """The commands that give dependents their owners."""
    before: list[list[str]] = field(default_factory=list)
    """Commands to run before the manifests are applied, as arguments."""
    after: list[list[str]] = field(default_factory=list)
    reasons: dict[Name, str] = field(default_factory=dict)
    """Why each object comes back."""
    left_out: dict[Name, LeftOut] = field(default_factory=dict)
    diff: list[str] = field(default_factory=list)
    """What `replace` will change, with Secrets hidden."""
    problems: list[str] = field(default_factory=list)
    """Objects that are missing from the manifests or incomplete, each with its reason."""
    warnings: list[str] = field(default_factory=list)
    """Data that is lost, and other results that the user may not want."""
    notes: list[str] = field(default_factory=list)
    landmarks: dict[Name, str] = field(default_factory=dict)
    """The UIDs of lasting objects. A cluster that has any of them is the right one."""
    definitions: dict[Name, Manifest] = field(default_factory=dict)
    """The present definitions that were read for custom objects."""
    _documents: dict[Name, str] = field(default_factory=dict, compare=False)

    @property
    def has_commands(self) -> bool:
        return bool(self.manifests or self.before or self.after)

    def document(self, name: Name) -> str:
        """A manifest as YAML. Call it only on a finished plan: each is rendered once."""
        if name not in self._documents:
            self._documents[name] = to_yaml(self.manifests[name])
        return self._documents[name]

    def yaml(self, names: Iterable[Name] = ()) -> str:
        return "---\n".join(map(self.document, names or self.manifests))

    def listing(self) -> Iterator[str]:
        """Every object by name, with its reason."""
        if self.left_out:
            counts = sorted(Counter(self.left_out.values()).items())
            yield f"Left out: {', '.join(f'{n} {reason}' for reason, n in counts)}, and all events."
            for name, reason in sorted(self.left_out.items(), key=lambda each: each[::-1]):
                yield f"  {name}: {reason}"
        if self.manifests:
            yield "Comes back:"
            yield from (
                f"  {n}: {self.reasons.get(n, 'needed by the others')}" for n in self.manifests
            )

    @property
    def has_secrets(self) -> bool:
        return any(manifest["kind"] == "Secret" for manifest in self.manifests.values())
