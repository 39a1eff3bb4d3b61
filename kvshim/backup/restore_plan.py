"""Plans a restore, and makes the store.

`plan_restore` changes nothing: it reads names, manifests and a few small files.
`RestorePlan.rebuild` fetches the copy and applies the changes after it. The calling thread is the
store's only user.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvshim.backend.backend import Backend
from kvshim.backup import catalog
from kvshim.backup.catalog import Copy, Timeline
from kvshim.backup.changes import Moment
from kvshim.backup.encryption import Cipher, KeyFileError, cipher_for
from kvshim.backup.manifest import Manifest
from kvshim.backup.names import PREDECESSOR, cluster_folder, cluster_named
from kvshim.backup.places import Place, PlaceError, ProgressCallback
from kvshim.backup.rebuild import (
    ReplayResult,
    fetch_copy,
    manifest_of,
    read_changes,
    refuse_newer,
    replay_changes,
)
from kvshim.backup.restore_selection import (
    BackupNotFound,
    ClusterBackups,
    changes_near,
    cluster_by_id,
    copies_before,
    last_moment,
    lineage,
    moment_at,
    newest_timeline,
    refuse_new_beginning,
    related_clusters,
    timeline_at,
)
from kvshim.mvcc.revision_jump import first_revision
from kvshim.mvcc.store import Store


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """The state to restore: at a time, at a revision, or the newest without either."""

    time_ms: int | None = None
    revision: int | None = None
    cluster_id: int | None = None


@dataclass(frozen=True, slots=True)
class RebuiltStore:
    """Result of making a store."""

    copy: Copy
    replayed: ReplayResult
    time_ms: int
    """The store holds everything acknowledged before this time."""
    revision: int
    problems: Sequence[str]


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The plan of a restore."""

    place: Place
    cipher: Cipher | None
    cluster: ClusterBackups
    timeline: Timeline
    copies: Sequence[Copy]
    """Copies to start from, the best first."""
    copy: Copy
    """The first of them whose manifest can be read."""
    manifest: Manifest
    """Its manifest."""
    index: int | None
    """The last entry to apply; None for all."""
    revision: int | None
    time_ms: int
    newest_ms: int
    """Time of the newest moment that was ever sent."""
    newest_revision: int
    """Highest revision that the cluster and its relatives may have had at `newest_ms`."""

    @property
    def changes(self) -> int:
        """Number of entries to apply, at most."""
        chain = self.timeline.since(self.copy.index, self.index)
        last = chain[-1].last.index if chain else self.copy.index
        return (last if self.index is None else min(last, self.index)) - self.copy.index

    def new_revision(self, now_ms: int) -> int:
        """First revision of the new cluster. Raises `StorageError` if none is left."""
        return first_revision(self.newest_revision, now_ms)

    async def rebuild(
        self, path: Path, begin_bar: Callable[[str], ProgressCallback]
    ) -> tuple[Store, RebuiltStore]:
        """Make the store in the new file `path`. The caller closes it. `begin_bar` shows progress.

        If a copy is damaged, the one before it is used. Raises `KvshimError`; then `path` may
        exist.
        """
        problems: list[str] = []
        for copy in self.copies:
            try:
                fetching = begin_bar("Fetching the copy")
                await fetch_copy(self.place, self.timeline, copy, self.cipher, path, fetching)
            except (PlaceError, KeyFileError) as error:
                if isinstance(error, PlaceError):
                    await self.place.files(self.timeline.folder)  # raises if the whole place fails
                elif not await self._key_fits():
                    raise
                problems.append(str(error))
                continue
            store = Store(Backend.open(path))
            try:
                return store, await self._replay(store, copy, problems, begin_bar)
            except BaseException:
                store.close()
                raise
        raise PlaceError(f"no copy is whole: {'; '.join(problems)}")

    async def _key_fits(self) -> bool:
        """Does the key open a small file? Then a copy that it does not open is damaged."""
        for name in self.timeline.changes[-2:]:
            if not isinstance(
                await read_changes(self.place, self.timeline, name, self.cipher), str
            ):
                return True
        return False

    async def _replay(
        self,
        store: Store,
        copy: Copy,
        problems: list[str],
        begin_bar: Callable[[str], ProgressCallback],
    ) -> RebuiltStore:
        replayed = await replay_changes(
            self.place,
            self.timeline,
            self.cipher,
            store,
            index=self.index,
            revision=self.revision,
            tell=begin_bar("Applying changes"),
        )
        if replayed.problem:
            problems.append(replayed.problem)
        if self.revision is not None and store.revision != self.revision:
            problem = f" ({replayed.problem})" if replayed.problem else ""
            raise BackupNotFound(
                f"there is no revision {self.revision}: this part of the backup goes from"
                f" {self.manifest.revision} to {store.revision}{problem}"
            )
        time_ms = replayed.time_ms or copy.name.time_ms
        if self.index is not None and not replayed.problem:
            time_ms = self.time_ms
        return RebuiltStore(copy, replayed, time_ms, store.revision, problems)


async def list_backups(place: Place) -> list[ClusterBackups]:
    """All backups in a place, by cluster. Raises `PlaceError`."""
    found = []
    for cluster_id in await catalog.clusters(place):
        timelines = await catalog.timelines(place, cluster_id)
        found.append(ClusterBackups(cluster_id, timelines, await _predecessor(place, cluster_id)))
    return found


async def _predecessor(place: Place, cluster_id: int) -> int:
    folder = cluster_folder(cluster_id)
    before = PREDECESSOR[:-1]  # a listing starts behind this name
    for file in await place.files(folder, before):
        if file.name == folder + PREDECESSOR:
            text = (await place.get(file.name)).decode("ascii", "replace").strip()
            return cluster_named(text) or 0
    return 0


async def plan_restore(place: Place, wanted: RestorePoint, secret: str) -> RestorePlan:
    """Plan a restore; `secret` opens encrypted backups. Raises `KvshimError`."""
    found = await list_backups(place)
    line = (
        lineage(found, wanted.time_ms)
        if wanted.cluster_id is None
        else cluster_by_id(found, wanted.cluster_id)
    )
    if wanted.revision is not None:
        cluster, timeline = await _with_revision(place, line, wanted.revision)
    elif wanted.time_ms is not None:
        cluster, timeline = timeline_at(line, wanted.time_ms)
    else:
        refuse_new_beginning(line[0])
        cluster, timeline = newest_timeline(line)
    cipher = _cipher(timeline, cluster.cluster_id, secret)
    index, time_ms = None, timeline.end[1]
    if wanted.time_ms is not None:
        moment = await _moment(place, timeline, cipher, wanted.time_ms)
        index, time_ms = moment.index, moment.time_ms
    copies = copies_before(timeline, index)
    if wanted.revision is not None:
        copies = await _copies_with(place, timeline, wanted.revision)
    copy, manifest = await _first_whole(place, timeline, copies)
    refuse_newer(manifest.cluster_version)
    await _refuse_newer_changes(place, timeline, cipher, copy)
    if wanted.revision is not None:
        _refuse_beyond(timeline, copy, manifest, wanted.revision)
    family = related_clusters(found, cluster.cluster_id)
    return RestorePlan(
        place,
        cipher,
        cluster,
        timeline,
        copies,
        copy,
        manifest,
        index,
        wanted.revision,
        time_ms,
        newest_ms=max(each.newest_ms for each in family),
        newest_revision=await _newest_revision(place, family),
    )


async def _first_whole(
    place: Place, timeline: Timeline, copies: Sequence[Copy]
) -> tuple[Copy, Manifest]:
    """The first of the copies whose manifest can be read. Raises `PlaceError`."""
    for copy in copies[:-1]:
        try:
            return copy, await manifest_of(place, timeline, copy)
        except PlaceError:
            await place.files(timeline.folder)  # raises if the whole place fails
    return copies[-1], await manifest_of(place, timeline, copies[-1])


def _refuse_beyond(timeline: Timeline, copy: Copy, manifest: Manifest, revision: int) -> None:
    """Raise `BackupNotFound` for a revision too high for the log: an entry raises it by one."""
    chain = timeline.since(copy.index)
    newest = manifest.revision + (chain[-1].last.index - copy.index if chain else 0)
    if revision > newest:
        raise BackupNotFound(f"there is no revision {revision}: the newest one is {newest} at most")


def _cipher(timeline: Timeline, cluster_id: int, secret: str) -> Cipher | None:
    encrypted = [copy.encrypted for copy in timeline.copies]
    if not any((*encrypted, *(changes.encrypted for changes in timeline.changes))):
        return None
    if not secret:
        raise KeyFileError("the backup is encrypted: say --key-file")
    cipher = cipher_for(secret, cluster_id)
    if timeline.key and cipher.name != timeline.key:
        raise KeyFileError(
            f"what is to be restored is encrypted with the key {timeline.key}, and --key-file has"
            f" {cipher.name}: kvshim backup list shows what that opens"
        )
    return cipher


async def _moment(place: Place, timeline: Timeline, cipher: Cipher | None, time_ms: int) -> Moment:
    found: Moment | None = None
    for name in changes_near(timeline, time_ms):
        changes = await read_changes(place, timeline, name, cipher)
        if isinstance(changes, str):
            continue  # the replay reports the damage, if it gets there
        refuse_newer(changes.cluster_version)
        if (found := last_moment(changes.moments, time_ms)) is not None:
            break
    return moment_at(timeline, time_ms, found)


async def _refuse_newer_changes(
    place: Place, timeline: Timeline, cipher: Cipher | None, copy: Copy
) -> None:
    """Raise `NewerFormat`. The last file is enough, since the version never goes down."""
    for name in timeline.since(copy.index)[-1:]:
        changes = await read_changes(place, timeline, name, cipher)
        if not isinstance(changes, str):
            refuse_newer(changes.cluster_version)


async def _with_revision(
    place: Place, line: Sequence[ClusterBackups], revision: int
) -> tuple[ClusterBackups, Timeline]:
    """The newest timeline that begins at or before a revision."""
    begins = 0
    for cluster in line:
        for timeline in reversed(cluster.whole):
            begins = (await _first_whole(place, timeline, timeline.copies))[1].revision
            if begins <= revision:
                return cluster, timeline
    raise BackupNotFound(f"the backups begin at revision {begins}")


async def _copies_with(place: Place, timeline: Timeline, revision: int) -> list[Copy]:
    """Copies at or before a revision, the newest first. Binary search."""
    low, high = 0, len(timeline.copies)
    while high - low > 1:
        middle = (low + high) // 2
        copy, there = await _first_whole(place, timeline, timeline.copies[middle::-1])
        fits = there.revision <= revision
        low, high = (middle, high) if fits else (low, timeline.copies.index(copy))
    return timeline.copies[low::-1]


async def _newest_revision(place: Place, family: Sequence[ClusterBackups]) -> int:
    """Highest possible revision: each entry raises it by one at most."""
    newest = 0
    for timeline in (timeline for cluster in family for timeline in cluster.whole):
        copy, manifest = await _first_whole(place, timeline, timeline.copies[::-1])
        last = max([copy.index, *(changes.last.index for changes in timeline.changes)])
        newest = max(newest, manifest.revision + last - copy.index)
    return newest
