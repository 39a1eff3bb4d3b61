"""What tells the objects of one controller from their neighbours. Any content is accepted."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.inspection.kubernetes.manifests import items
from kvshim.inspection.kubernetes.paths import lookup

_SELECTABLE: Final = {
    "certificatesigningrequests": ("spec.signerName",),
    "events": ("reason",),
    "pods": ("status.phase",),
    "secrets": ("type",),
}
_TERM: Final = re.compile(r"\w[\w./-]{0,316}=[\w./-]{1,100}", re.ASCII)


@dataclass(frozen=True, slots=True)
class Traits:
    creator: str
    """The first field manager of the object itself, rather than of its status; may be empty."""
    labels: Sequence[str]
    fields: Sequence[str]
    """Both are terms of a selector, such as `app=web`."""
    finalizers: Sequence[str]


def traits_of(resource: str, content: object) -> Traits:
    managers = (
        lookup(entry, ("manager",))
        for entry in items(content, "metadata", "managedFields")
        if not lookup(entry, ("subresource",))
    )
    labels = lookup(content, ("metadata", "labels"))
    paths = _SELECTABLE.get(resource, ())
    return Traits(
        creator=next((name for name in managers if isinstance(name, str)), ""),
        labels=_terms(labels.items()) if isinstance(labels, dict) else (),
        fields=_terms((path, lookup(content, tuple(path.split(".")))) for path in paths),
        finalizers=list(map(str, items(content, "metadata", "finalizers"))),
    )


def _terms(pairs: Iterable[tuple[str, object]]) -> list[str]:
    terms = (f"{name}={value}" for name, value in pairs if isinstance(value, str))
    return list(filter(_TERM.fullmatch, terms))
