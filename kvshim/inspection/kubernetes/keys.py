"""The API server's keys as resource, namespace and name, and back."""

from functools import lru_cache
from typing import NamedTuple

from kvshim.base.kubernetes_folders import (
    DEFAULT_PREFIX,
    PREFIX_MARKER,
    folder_depth,
    folder_of_resource,
    resource_of_folder,
)

__all__ = ["DEFAULT_PREFIX", "PREFIX_MARKER", "Name", "make_key", "parse_key", "resource_prefix"]


class Name(NamedTuple):
    """An object, or all objects of a resource if `name` is empty. Absent parts are empty."""

    resource: str
    """`pods`, or `widgets.example.com`. Empty for a key that is not Kubernetes'."""
    namespace: str
    name: str
    """For a key that is not Kubernetes', the whole key as text."""

    def __str__(self) -> str:
        return "/".join(part for part in self if part)


def parse_key(key: bytes, prefix: bytes = DEFAULT_PREFIX) -> Name:
    """What a key names. If the result has a resource, `make_key` gives the same key again."""
    if key.startswith(prefix + b"/"):
        try:
            folders, _, name = key[len(prefix) + 1 :].decode().rpartition("/")
        except UnicodeDecodeError:
            pass
        else:
            resource, namespace = _parse_folders(folders)
            if resource and name:
                return Name(resource, namespace, name)
    return Name("", "", key.decode(errors="backslashreplace"))


def make_key(name: Name, prefix: bytes = DEFAULT_PREFIX) -> bytes:
    """The key of an object. Without a name, it is the prefix of all such objects."""
    if not name.resource:
        return _encode(name.name)
    return resource_prefix(name.resource, name.namespace, prefix) + _encode(name.name)


def resource_prefix(resource: str, namespace: str = "", prefix: bytes = DEFAULT_PREFIX) -> bytes:
    """What the keys of a resource begin with, in one namespace or in all."""
    folder = folder_of_resource(resource)
    folders = f"{folder}/{namespace}" if namespace else folder
    return prefix + _encode(f"/{folders}/")


@lru_cache(maxsize=1024)  # keys come in order, and most share their folders with the one before
def _parse_folders(folders: str) -> tuple[str, str]:
    parts = folders.split("/")
    depth = folder_depth(parts[0])
    if not depth <= len(parts) <= depth + 1 or not all(parts):
        return "", ""
    folder = "/".join(parts[:depth])
    resource = resource_of_folder(folder)
    if folder_of_resource(resource) != folder or ("." in resource and "." not in parts[0]):
        return "", ""
    return resource, "".join(parts[depth:])


def _encode(text: str) -> bytes:
    return text.encode(errors="surrogateescape")  # as Python decoded the command line
