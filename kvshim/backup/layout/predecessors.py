"""The clusters that a restored or recovered store replaced. Its backups record them. Any thread."""

from collections.abc import Iterable
from typing import Final

from kvshim.backup.layout.markers import Mark, Predecessor
from kvshim.backup.layout.names import PREDECESSOR, REHEARSAL
from kvshim.store.apply.members import ReadsMeta, WritesMeta, cluster_of, founding_of

META_NAME: Final = "predecessors"
KEPT_MAX: Final = 32


def predecessors_of(view: ReadsMeta) -> list[Predecessor]:
    """The recorded predecessors, starting with the cluster that this data came from."""
    lines = (view.meta(META_NAME) or b"").decode().split()
    return list(filter(None, map(Predecessor.parse, lines)))


def predecessors_after(view: ReadsMeta, now_ms: int) -> list[Predecessor]:
    """The predecessors of a cluster created from this store now, without using its backups.

    A rehearsal has replaced nothing, and neither has a store that never belonged to a cluster.
    """
    if view.meta(REHEARSAL):
        return []
    own = Predecessor(cluster_of(view), founding_of(view), Mark(0, now_ms))
    return [own, *predecessors_of(view)] if own.cluster_id else predecessors_of(view)


def restored_from(view: ReadsMeta) -> int:
    """The id of the cluster that this data came from, or 0. 0.2.0 records and reads only this."""
    return int.from_bytes(view.meta(PREDECESSOR) or b"", "big")


def store_predecessors(batch: WritesMeta, predecessors: Iterable[Predecessor]) -> None:
    """Record predecessors. The first is the cluster that this data came from."""
    kept = list(dict.fromkeys(predecessors))[:KEPT_MAX]
    if not kept:
        return
    batch.meta_put(PREDECESSOR, kept[0].cluster_id.to_bytes(8, "big"))
    batch.meta_put(META_NAME, "\n".join(predecessor.file for predecessor in kept).encode())
