"""Names as people type them: `deploy/web`, `Deployment.apps/web`, `deployments/shop/web`."""

import difflib
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.paths import lookup
from kvshim.inspection.kubernetes.table import Resource, table

# The API server stores these for itself, and does not serve them.
_INTERNAL: Final = tuple(
    Resource(plural, "", plural, namespaced=False, short_names=())
    for plural in ("masterleases", "peerserverleases", "ranges")
)
_VERSION: Final = re.compile(r"v\d+((alpha|beta)\d+)?(\.|$)")


class UnknownName(ValueError):
    """The text names no resource or object. The message is for the user."""


def resolve(
    text: str, namespace: str = "", *, definitions: Callable[[], Iterable[Any]] = tuple
) -> Name:
    """What `RESOURCE`, `RESOURCE/NAME` or `RESOURCE/NAMESPACE/NAME` means.

    As in kubectl, an object of a namespaced resource is in `default` unless a namespace is given,
    and `namespace` is ignored for other resources. `definitions` returns the decoded
    CustomResourceDefinitions, and is called only if no built-in resource matches.
    """
    word, *parts = text.removesuffix("/").split("/")
    if len(parts) > 2 or not word or not all(parts):
        raise UnknownName(
            f"invalid name {text!r}: use RESOURCE, RESOURCE/NAME or RESOURCE/NAMESPACE/NAME"
        )
    resource, namespaced = _find(word.lower(), definitions)
    if len(parts) == 2:
        if namespaced is False:
            raise UnknownName(f"{resource} have no namespace: use {resource}/{parts[1]}")
        if namespace not in ("", parts[0]):
            raise UnknownName(f"{text} is not in the namespace {namespace}: give only one of them")
        return Name(resource, *parts)
    if namespaced is False:
        namespace = ""
    elif namespaced and parts:
        namespace = namespace or "default"
    return Name(resource, namespace, "".join(parts))


def _find(word: str, definitions: Callable[[], Iterable[Any]]) -> tuple[str, bool | None]:
    """The resource's name in `Name`, and whether it has namespaces, if that is known."""
    built_in = [*table().resources.values(), *_INTERNAL]
    for resource in built_in:
        if _matches(word, resource, _spellings(resource)):
            return resource.plural, resource.namespaced
    custom = list(_custom_resources(definitions()))
    found = {
        f"{resource.plural}.{resource.group}": resource.namespaced
        for resource, spellings in custom
        if _matches(word, resource, spellings)
    }
    if word in found:
        return word, found[word]
    if len(found) == 1:
        return found.popitem()
    if found:
        raise UnknownName(f"{word!r} is ambiguous: use {' or '.join(sorted(found))}")
    if word.count(".") >= 2:
        return word, None  # its definition may have been deleted, and its history still be there
    known = [each.plural for each in built_in] + [each.plural for each, _ in custom]
    if close := difflib.get_close_matches(word, known, n=1):
        raise UnknownName(f"unknown resource {word!r}: did you mean {close[0]}?")
    raise UnknownName(
        f"unknown resource {word!r}: `kvshim du` lists the resources, and a raw key begins with /"
    )


def _spellings(resource: Resource) -> set[str]:
    return {resource.plural, resource.kind.lower(), *resource.short_names}


def _matches(word: str, resource: Resource, spellings: set[str]) -> bool:
    """kubectl also takes a version before the group, and only the first labels of the group."""
    first, _, group = word.partition(".")
    if first not in spellings:
        return False
    if version := _VERSION.match(group):
        group = group[version.end() :]
    return not group or f"{resource.group}.".startswith(f"{group}.")


def _custom_resources(definitions: Iterable[Any]) -> Iterator[tuple[Resource, set[str]]]:
    for definition in definitions:
        spec = lookup(definition, ("spec",))
        group = lookup(spec, ("group",))
        plural, singular, kind, short = (
            lookup(spec, ("names", field)) for field in ("plural", "singular", "kind", "shortNames")
        )
        if isinstance(group, str) and isinstance(plural, str):
            short_names = tuple(map(str, short)) if isinstance(short, list) else ()
            namespaced = lookup(spec, ("scope",)) != "Cluster"
            resource = Resource(plural, group, str(kind or plural), namespaced, short_names)
            yield resource, _spellings(resource) | {str(singular or plural)}
