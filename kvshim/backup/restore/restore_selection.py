"""Selects the cluster to restore. It never guesses."""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout.catalog import FullBackup, Timeline, with_full_backups
from kvshim.backup.layout.histories import History, not_replaced, relatives, replaced_by
from kvshim.backup.layout.manifest import Manifest, manifest_of
from kvshim.backup.layout.times import format_start, format_time
from kvshim.base.errors import KvshimError


class BackupNotFound(KvshimError):
    """No backup matches the request. The message says what is available."""


class SeveralClusters(BackupNotFound):
    """The operator must choose. `candidates` has a line for each."""

    def __init__(self, candidates: Sequence[str]) -> None:
        super().__init__(
            "the destination contains backups of several clusters, and none of them replaced all "
            "the others: choose one with --cluster"
        )
        self.candidates = candidates


def named(histories: Sequence[History], label: str) -> list[History]:
    """The histories that `--cluster` names. Raises `BackupNotFound` if there are none."""
    cluster, _, tag = label.partition("-")
    chosen = [
        history
        for history in histories
        if history.cluster_id == int(cluster, 16) and tag in ("", history.tag)
    ]
    if not chosen:
        there = ", ".join(history.label for history in histories) or "none"
        raise BackupNotFound(
            f"there is no backup of cluster {label}; clusters with backups: {there}"
        )
    return chosen


def related(histories: Sequence[History], cluster_ids: Collection[int]) -> list[History]:
    """The histories of these clusters, and their relatives. Raises `BackupNotFound` for none."""
    own = [history for history in histories if history.cluster_id in cluster_ids]
    family = {other for history in own for other in relatives(history, histories)}
    if histories and not family:
        raise BackupNotFound(
            "there is no backup of this node's cluster; to restore another, pass it in --cluster: "
            + ", ".join(history.label for history in histories)
        )
    return [history for history in histories if history in family]


async def choose(
    destination: Destination, candidates: Sequence[History], histories: Sequence[History]
) -> History:
    """The candidate that replaced all others. Raises `SeveralClusters`."""
    heads = not_replaced(candidates, histories)
    if len(heads) > 1:
        raise SeveralClusters(
            [await describe(destination, history, histories) for history in candidates]
        )
    return heads[0]


async def choose_lineage(
    destination: Destination, histories: Sequence[History], label: str, time_ms: int | None
) -> list[History]:
    """The cluster to restore, and then the candidates that it replaced. Raises `BackupNotFound`.

    A cluster that began after `time_ms` is not a candidate.
    """
    asked = named(histories, label) if label else histories
    begun = [history for history in asked if time_ms is None or history.begun_ms <= time_ms]
    candidates = [history for history in begun or asked if history.restorable_timelines]
    if not candidates:
        raise BackupNotFound("there is no complete full backup to restore from")
    head = await choose(destination, candidates, histories)
    replaced = [history for history in replaced_by(head, histories) if history in candidates]
    return [head, *replaced]


async def describe(destination: Destination, history: History, histories: Sequence[History]) -> str:
    """One line by which an operator can recognize a cluster."""
    if not history.restorable_timelines:
        return f"--cluster {history.label}: no complete full backup"
    latest = history.latest
    line = (
        f"--cluster {history.label}: {format_start(history.full_backups[0][1].name.time_ms)} to"
        f" {format_time(latest.restore_point_ms)}"
    )
    if contents := await contents_of(destination, history):
        line += f", {contents}"
    return line + origin(history, histories)


async def contents_of(destination: Destination, history: History) -> str:
    """How much a restorable history holds; empty if that is unknown. Raises `DestinationError`."""
    if (newest := await newest_manifest(destination, history)) is None:
        return ""
    _, backup, manifest = newest
    return (
        f"{manifest.keys} keys at {format_start(backup.name.time_ms)} and"
        f" {history.latest.end.entry.index - backup.index} changes since"
    )


def origin(history: History, histories: Sequence[History]) -> str:
    """Which clusters a history was created from or meant to replace; empty if none."""
    labels = []
    for predecessor in history.predecessors:
        linked = [other for other in histories if predecessor in history.links_to(other)]
        for other in linked:
            remark = " (which kept running)" if predecessor.was_outlived_by(other.newest) else ""
            labels.append(other.label + remark)
        if not linked:
            labels.append(f"{predecessor.cluster_id:x}")
    return f", successor of {', '.join(dict.fromkeys(labels))}" if labels else ""


class ReadableBackup(NamedTuple):
    timeline: Timeline
    backup: FullBackup
    manifest: Manifest


async def first_manifest(
    destination: Destination, backups: Sequence[tuple[Timeline, FullBackup]]
) -> ReadableBackup | None:
    """The first of these full backups whose manifest is readable. Raises `DestinationError`."""
    for timeline, backup in backups:
        try:
            manifest = await manifest_of(destination, timeline, backup)
            return ReadableBackup(timeline, backup, manifest)
        except DestinationError:
            await with_full_backups(destination, timeline)  # raises if the whole destination fails
    return None


async def newest_manifest(destination: Destination, history: History) -> ReadableBackup | None:
    """The newest manifest of a history that can be read. Raises `DestinationError`."""
    return await first_manifest(destination, history.full_backups[::-1])


async def highest_revision(destination: Destination, histories: Sequence[History]) -> int:
    """An upper bound on the revisions of all clusters in the destination.

    An entry increases the revision by at most one.
    """
    highest = 0
    for history in histories:
        if (newest := await newest_manifest(destination, history)) is not None:
            _, backup, manifest = newest
            highest = max(highest, manifest.revision + history.newest.index - backup.index)
    return highest
