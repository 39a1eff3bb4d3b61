"""What a store says about the cluster in it, and whether an import missed writes."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from kvshim.base.types import KeyRange
from kvshim.inspection.kubernetes.values import Decoder, Format
from kvshim.store.backend.paged_reader import PagedReader
from kvshim.store.backend.version_ids import SUB_BITS

_KUBE_SYSTEM: Final = b"/namespaces/kube-system"


class ClusterIdentity(NamedTuple):
    """The namespace kube-system, which an API server creates once in the life of a cluster."""

    created: int
    """Its create revision."""
    uid: str
    """Empty if namespaces are encrypted."""


def clusters_in(store: PagedReader) -> dict[str, ClusterIdentity]:
    """The Kubernetes clusters in a store, by their prefix."""
    clusters = {}
    for key, revision, sub, created, *_ in store.entries(_below(""), store.revisions()[1]):
        if not key.endswith(_KUBE_SYSTEM):
            continue
        prefix = key.removesuffix(_KUBE_SYSTEM).decode(errors="replace")
        value = Decoder().decode(key, store.value(revision << SUB_BITS | sub))
        if value.format is not Format.OBJECT:
            clusters[prefix] = ClusterIdentity(created, "")
        elif value.content["kind"] == "Namespace":
            clusters[prefix] = ClusterIdentity(created, value.content["metadata"].get("uid", ""))
    return clusters


def api_server_hosts(store: PagedReader, prefix: str) -> list[str]:
    """The addresses of the API servers that hold a lease."""
    rows = store.entries(_below(f"{prefix}/masterleases"), store.revisions()[1])
    return [row[0].rpartition(b"/")[2].decode(errors="replace") for row in rows]


def api_server_ids(store: PagedReader, prefixes: Iterable[str]) -> set[bytes]:
    """One name for each host that ran an API server in the store's last hour, from 1.26 on."""
    leases = (lease for prefix in prefixes for lease in _api_server_leases(store, prefix))
    return {key.rpartition(b"/")[2] for key, _ in leases}


def api_server_names(store: PagedReader, prefix: str) -> list[str]:
    """The host names behind `api_server_ids`, unless Leases are encrypted."""
    names = set()
    for key, version in _api_server_leases(store, prefix):
        value = Decoder().decode(key, store.value(version))
        if value.format is Format.OBJECT:
            names.add(value.content["metadata"].get("labels", {}).get("kubernetes.io/hostname", ""))
    return sorted(names - {""})


def _api_server_leases(store: PagedReader, prefix: str) -> Iterator[tuple[bytes, int]]:
    """The key and the version's id of each."""
    rows = store.entries(_below(f"{prefix}/leases/kube-system"), store.revisions()[1])
    for key, revision, sub, *_ in rows:
        if key.rpartition(b"/")[2].startswith((b"apiserver-", b"kube-apiserver-")):
            yield key, revision << SUB_BITS | sub


def missed_keys(old: PagedReader, new: PagedReader, prefix: str, imported: int) -> list[str]:
    """The keys that were written or deleted in the old store after the revision `imported`."""
    if old.revisions()[1] <= imported:
        return []
    in_old = {key: revision for key, revision, _ in _lasting(old, prefix)}
    written = [key for key, revision in in_old.items() if revision > imported]
    moved = (key for key, _, created in _lasting(new, prefix) if created <= imported)
    return written + [key for key in moved if key not in in_old]


def _lasting(store: PagedReader, prefix: str) -> Iterator[tuple[str, int, int]]:
    """Key, revision and create revision of objects that do not expire. kine writes `health`."""
    rows = store.entries(_below(prefix), store.revisions()[1])
    for key, revision, _, created, _, lease, _ in rows:
        if not lease and key != b"/registry/health":
            yield key.decode(errors="replace"), revision, created


def _below(prefix: str) -> KeyRange:
    return KeyRange(f"{prefix}/".encode(), f"{prefix}0".encode())
