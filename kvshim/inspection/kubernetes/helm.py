"""Helm's releases: the records that Helm keeps of one, and the objects that belong to it."""

import copy
import gzip
import json
import re
import zlib
from base64 import b64decode, b64encode
from typing import Final, NamedTuple

from kvshim.inspection.kubernetes.keys import Name
from kvshim.inspection.kubernetes.manifests import Manifest
from kvshim.inspection.kubernetes.paths import lookup

_RECORD: Final = re.compile(r"sh\.helm\.release\.v1\.(.+)\.v\d+")


class Release(NamedTuple):
    namespace: str
    name: str

    def __str__(self) -> str:
        return f"release {self.namespace}/{self.name}"


def recorded_in(name: Name) -> Release | None:
    """The release of which this object is a revision."""
    found = name.resource in ("secrets", "configmaps") and _RECORD.fullmatch(name.name)
    return Release(name.namespace, found[1]) if found else None


def release_of(name: Name, content: object) -> Release | None:
    namespace, release = (
        lookup(content, ("metadata", "annotations", f"meta.helm.sh/release-{part}"))
        for part in Release._fields
    )
    return Release(str(namespace), str(release)) if release else recorded_in(name)


def record_status(content: object) -> object:
    labels = lookup(content, ("metadata", "labels"))
    return lookup(labels, ("status",)) if lookup(labels, ("owner",)) == "helm" else None


def is_uninstalled(content: object) -> bool:
    """`helm uninstall` marks the newest record before it runs hooks or deletes anything."""
    return record_status(content) in ("uninstalling", "uninstalled")


def as_failed(record: Manifest) -> Manifest | None:
    """A copy of a record that the next upgrade skips; None if the record cannot be read.

    Helm finds records by their labels, but takes the status from the compressed release.
    """
    record, is_secret = copy.deepcopy(record), record["kind"] == "Secret"
    try:
        packed = b64decode(record["data"]["release"])
        release = json.loads(gzip.decompress(b64decode(packed) if is_secret else packed))
        release["info"] |= {"status": "failed", "description": "Reverted by kvshim undo"}
    except KeyError, TypeError, ValueError, OSError, EOFError, zlib.error:
        return None
    packed = b64encode(gzip.compress(json.dumps(release).encode(), mtime=0))
    record["data"]["release"] = (b64encode(packed) if is_secret else packed).decode()
    record["metadata"]["labels"]["status"] = "failed"
    return record
