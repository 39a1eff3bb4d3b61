"""The manifest of a full backup, stored as JSON beside it.

Unknown fields, which a later version may add, are ignored.
"""

import json
from dataclasses import asdict, dataclass
from typing import Self

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.names import MANIFEST


@dataclass(frozen=True, slots=True)
class Manifest:
    """Describes the database before compression."""

    revision: int
    compact_revision: int
    hash: int
    """HashKV of the history up to `revision`."""
    content_hash: int
    """`kvshim.store.mvcc.hashing.hash_all`, which includes leases, alarms and users."""
    size: int
    """In bytes."""
    sha256: str
    cluster_version: int
    """Version of kvshim's formats. The binary that restores the backup must support it."""
    keys: int = 0
    members_compared: int = 0
    """Number of members that held the same content."""

    def encode(self) -> bytes:
        """The content of the file."""
        return json.dumps(asdict(self), indent=1).encode() + b"\n"

    @classmethod
    def decode(cls, data: bytes, name: str) -> Self:
        """Read the file `name`. Raises `DestinationError`."""
        try:
            kept = json.loads(data)
            manifest = cls(**{field: kept[field] for field in cls.__slots__ if field in kept})
            if any(not isinstance(value, int) for value in (manifest.revision, manifest.size)):
                raise TypeError("a number is missing")
        except (ValueError, TypeError) as error:
            raise DestinationError(f"{name} is damaged: {error}") from None
        return manifest


async def manifest_of(destination: Destination, timeline: Timeline, backup: FullBackup) -> Manifest:
    """Read the manifest of a copy. Raises `DestinationError`."""
    name = backup.name.stem + MANIFEST
    return Manifest.decode(await destination.get(timeline.folder + name), name)
