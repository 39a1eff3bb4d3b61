"""What a user selects for an undo."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cached_property

from kvshim.inspection.inspector import Inspector, Target
from kvshim.inspection.kubernetes.helm import Release, release_of
from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.labels import LabelSelector


@dataclass(frozen=True)
class Scope:
    """The targets and the release. The other fields narrow them."""

    targets: tuple[Target, ...]
    labels: LabelSelector | None = None
    release: Release | None = None
    excluded: tuple[Name, ...] = ()
    window: frozenset[Name] | None = None
    """What differs between the ends of a period. Changed objects are reverted."""

    def __str__(self) -> str:
        parts = [*map(str, self.names), str(self.release or "")]
        text = ", ".join(filter(None, parts)) or "the cluster"
        return f"{text} with {self.labels.text}" if self.labels else text

    @cached_property
    def names(self) -> list[Name]:
        """Of the targets; `-n shop` is `namespaces/shop`."""
        return [
            Name("namespaces", "", name.namespace) if name.namespace and not name.resource else name
            for name in (each.name for each in self.targets)
        ]

    @cached_property
    def named(self) -> frozenset[Name]:
        """The objects that were asked for by name."""
        return frozenset(each.name for each in self.targets if each.name.name)

    @cached_property
    def namespaces(self) -> frozenset[str]:
        """Those of the selection. It has an empty name if the selection is not within any."""
        own = [self.release.namespace] if self.release else []
        return frozenset([*own, *map(_namespace_of, self.names)])

    def is_near(self, name: Name) -> bool:
        """Whether an object is in a namespace of the selection, or in none."""
        return not name.namespace or not self.namespaces.isdisjoint(("", name.namespace))

    def covers(self, name: Name) -> bool:
        """Whether a target has this object."""
        return any(_contains(each, name) for each in self.names)

    def selects(self, name: Name, content: object) -> bool:
        if self.window is not None:
            return name in self.window  # it may have had the labels only at the end
        is_of_release = bool(self.release and self.release == release_of(name, content))
        has_labels = self.labels is None or self.labels.matches(content)
        return (self.covers(name) or is_of_release) and has_labels

    def excluding(self, inspector: Inspector, texts: Iterable[str], namespace: str) -> Scope:
        """A name without a namespace is in that of the selection. Raises `BadName`."""
        if not namespace and len(self.namespaces) == 1:
            (namespace,) = self.namespaces
        targets = (inspector.select(t, namespace if t.count("/") < 2 else "") for t in texts if t)
        return replace(self, excluded=tuple(each.name for each in targets))

    def exclusions_of(self, name: Name) -> list[Name]:
        return [each for each in self.excluded if _contains(each, name)]


def _namespace_of(name: Name) -> str:
    return name.name if name.resource == "namespaces" else name.namespace


def _contains(group: Name, name: Name) -> bool:
    if group.resource == "namespaces" and group.name:
        return group.name == _namespace_of(name)
    return all(part in ("", other) for part, other in zip(group, name, strict=True))
