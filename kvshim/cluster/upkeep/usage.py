"""Which resources fill a store. Plain values, which `upkeep.ledger` makes.

Keys that are not Kubernetes' form one resource for each first folder. Sizes are those of the rows,
so their sum is less than the pages in use.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from kvshim.base.kubernetes_folders import folder_depth, resource_of_folder
from kvshim.store.backend.statements import KEY_BYTES_READ

LARGE_SHARE: Final = 0.2
"""A resource with this share of the store is large."""

REST: Final = b""
"""The folder of keys that have none, and of all folders beyond `FOLDERS_MAX`."""

FOLDERS_MAX: Final = 4096
LISTED_MAX: Final = 32

OTHER_KEYS: Final = "other keys"


def path_of(key: bytes, prefixes: tuple[bytes, ...]) -> bytes | None:
    """A key without its API server's prefix, such as `pods/default/web`; None for other keys."""
    for prefix in prefixes:
        if key.startswith(prefix + b"/"):
            return key[len(prefix) + 1 :]
    return None


def folder_of(key: bytes, prefixes: tuple[bytes, ...]) -> bytes:
    """What all keys of this key's resource begin with."""
    key = key[:KEY_BYTES_READ]
    path = path_of(key, prefixes)
    if path is None:
        return key[: key.find(b"/", 1) + 1]
    depth = folder_depth(path.partition(b"/")[0].decode("latin-1"))
    return key.removesuffix(path.split(b"/", depth)[-1])


def resource_of(folder: bytes, prefixes: tuple[bytes, ...]) -> str:
    """The resource as kubectl names it; empty for a folder that is not Kubernetes'."""
    path = path_of(folder, prefixes)
    return resource_of_folder(path[:-1].decode(errors="backslashreplace")) if path else ""


def name_of(folder: bytes, prefixes: tuple[bytes, ...]) -> str:
    """The resource of the only API server, or else the folder."""
    resource = resource_of(folder, prefixes) if len(prefixes) == 1 else ""
    return resource or folder.decode(errors="backslashreplace") or OTHER_KEYS


def name_list(names: Sequence[str], count: int) -> str:
    """The first names of `count` resources, and how many are left out."""
    listed = names[:LISTED_MAX]
    return ", ".join(listed) + (f" and {count - len(listed)} more" if count > len(listed) else "")


@dataclass(frozen=True, slots=True)
class ResourceUsage:
    """One resource. Its history is the replaced and deleted versions that still take space."""

    folder: bytes
    name: str
    resource: str
    keys: int
    live_bytes: int
    history_bytes: int

    @property
    def bytes(self) -> int:
        return self.live_bytes + self.history_bytes


@dataclass(frozen=True)
class StoreUsage:
    """A store at one revision."""

    revision: int
    prefixes: tuple[bytes, ...]
    """Of the API servers, longest first, without a final slash. Empty without Kubernetes."""
    resources: tuple[ResourceUsage, ...]
    """Largest first."""
    freed: tuple[tuple[int, int], ...] = ()
    """Ascending revisions, each with all the bytes that a compaction to it frees."""

    @cached_property
    def live_bytes(self) -> int:
        return sum(each.live_bytes for each in self.resources)

    @cached_property
    def history_bytes(self) -> int:
        return sum(each.history_bytes for each in self.resources)

    @property
    def total_bytes(self) -> int:
        return self.live_bytes + self.history_bytes

    @cached_property
    def large(self) -> tuple[ResourceUsage, ...]:
        """Those with `LARGE_SHARE`, or half the size of the largest: one program may fill many."""
        largest = max((each.bytes for each in self.resources), default=0)
        least = min(LARGE_SHARE * self.total_bytes, largest / 2)
        return tuple(each for each in self.resources if each.bytes > least)

    def large_resource_of(self, key: bytes) -> ResourceUsage | None:
        """The key's resource, if that is large."""
        folder = folder_of(key, self.prefixes)
        if len(self.resources) >= FOLDERS_MAX and folder not in self._folders:
            folder = REST
        return next((each for each in self.large if each.folder == folder), None)

    @cached_property
    def _folders(self) -> frozenset[bytes]:
        return frozenset(each.folder for each in self.resources)
