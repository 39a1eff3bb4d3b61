"""Plans a restore, and builds the store.

`plan_restore` changes nothing: it reads names, manifests and a few small files.
`RestorePlan.rebuild` downloads the full backup and applies the changes after it. The calling thread
is the store's only user.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.backup.destination.destinations import Destination, DestinationError, ProgressCallback
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import Cipher, KeyFileError, Keyring
from kvshim.backup.layout.histories import History, read_histories, relatives, replaced_by
from kvshim.backup.layout.manifest import Manifest
from kvshim.backup.layout.markers import Predecessor
from kvshim.backup.layout.times import format_moment, latest_time
from kvshim.backup.restore.rebuild import (
    DamagedBackup,
    DamagedChanges,
    ReplayResult,
    check_format_version,
    fetch_full_backup,
    read_changes,
    replay_changes,
)
from kvshim.backup.restore.restore_selection import (
    BackupNotFound,
    SeveralClusters,
    choose_lineage,
    describe,
    first_manifest,
    highest_revision,
    named,
    related,
)
from kvshim.backup.restore.restore_target import (
    RestoreTarget,
    newest_target,
    pinned_target,
    target_at,
    target_of_revision,
)
from kvshim.store.backend.backend import Backend
from kvshim.store.backend.files import remove_database
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.offline import opened_store
from kvshim.store.mvcc.revision_jump import first_revision
from kvshim.store.mvcc.store import Store


class IncompleteBackup(BackupNotFound):
    """Only a state older than the requested one can be restored: that of the entry `index`."""

    def __init__(self, missing: str, time_ms: int, index: int) -> None:
        self.time_ms, self.index = time_ms, index
        super().__init__(
            f"{missing}. Nothing was restored; to accept the state of {format_moment(time_ms)}"
            " instead, pass --allow-missing"
        )


class _NoIntactBackup(DestinationError):
    """Every full backup up to the target is damaged, or could not be fetched."""


class AllBackupsDamaged(_NoIntactBackup):
    """Each of them was fetched, and does not match its manifest."""


@dataclass(slots=True)
class _ContentCheck:
    """Finds backups of a store that was already damaged, which match their manifests.

    Verified backups are checked too, since versions before 0.5.0 missed some damage.
    """

    first_problem: str = ""
    first_damaged_index: int = 0

    def problem_of(self, backup: FullBackup, path: Path) -> str:
        """What is wrong with the store that was fetched to `path`; empty if it is intact."""
        with opened_store(path) as store:
            damage = find_damage(store)
        if not damage:
            return ""
        problem = f"{backup.name.stem} holds damaged data ({damage})"
        if not self.first_problem:
            self.first_problem, self.first_damaged_index = problem, backup.index
        return problem

    def is_bypassed_at(self, index: int) -> bool:
        """Does an intact store with this entry have all that the damaged backups have?"""
        return index >= self.first_damaged_index


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """The state to restore: at a time, at a revision, a pinned one, or else the newest."""

    time_ms: int | None = None
    revision: int | None = None
    cluster: str = ""
    pin: str = ""
    allow_missing: bool = False
    occurrence: int | None = None
    """Chooses among the states of a time that clocks showed more than once; 1 is the first."""


@dataclass(frozen=True, slots=True)
class RebuiltStore:
    """The result of building a store."""

    backup: FullBackup
    replayed: ReplayResult
    time_ms: int
    """The store includes every write acknowledged before this time."""
    revision: int
    problems: Sequence[str]
    """Damage that was found, even if an older full backup compensated for it."""
    missing: str
    """Describes the part of the requested state that is missing; empty if none is."""
    predecessors: Sequence[Predecessor]
    """The restored cluster and then its relatives, as the plan found them."""
    damage: str = ""
    """What is wrong with the store itself, if a damaged one was the last resort."""


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The plan of a restore."""

    destination: Destination
    keys: Keyring
    wanted: RestorePoint
    target: RestoreTarget
    starts: Sequence[tuple[Timeline, FullBackup]]
    """Full backups to start from, the best first."""
    backup: FullBackup
    """The first of them whose manifest can be read."""
    manifest: Manifest
    """Its manifest."""
    family: Sequence[History]
    """The history to restore, and then its relatives."""
    newest_revision: int
    """Highest revision that a cluster in the destination may have had."""

    def new_revision(self, now_ms: int) -> int:
        """First revision of the new cluster. Raises `StorageError` if none is left."""
        return first_revision(self.newest_revision, now_ms)

    async def rebuild(
        self, path: Path, start_progress: Callable[[str], ProgressCallback]
    ) -> tuple[Store, RebuiltStore]:
        """Build the store in the new file `path`. The caller closes it.

        `start_progress` is called with the title of each phase. If a full backup is damaged, the
        previous one is used. The backup of a damaged store is the last resort, which needs
        `allow_missing`. Raises `KvshimError`; then `path` may exist.
        """
        check, alternative = _ContentCheck(), ""
        try:
            store, rebuilt = await self._rebuild_from_first(path, start_progress, check.problem_of)
        except IncompleteBackup as older:
            if check.is_bypassed_at(older.index):
                raise
            alternative = f". The newest intact state, for --at, is {format_moment(older.time_ms)}"
        except _NoIntactBackup:
            if not check.first_problem:
                raise
        else:
            if not rebuilt.missing or check.is_bypassed_at(rebuilt.replayed.at.index):
                return store, rebuilt
            store.close()
        if not self.wanted.allow_missing:
            raise DamagedBackup(
                f"{check.first_problem}. No intact backup reaches the requested state, so nothing "
                f"was restored: to accept the damage, pass --allow-missing{alternative}"
            )
        store, rebuilt = await self._rebuild_from_first(path, start_progress, lambda *_: "")
        damage = (
            f"{check.first_problem}. If `kvshim status` then reports damage, see "
            "docs/recovery.md#a-damaged-value"
        )
        missing = f"{rebuilt.missing}; {damage}" if rebuilt.missing else damage
        return store, replace(rebuilt, missing=missing, damage=check.first_problem)

    async def _rebuild_from_first(
        self,
        path: Path,
        start_progress: Callable[[str], ProgressCallback],
        problem_of: Callable[[FullBackup, Path], str],
    ) -> tuple[Store, RebuiltStore]:
        """Build the store from the first full backup that can be fetched and has no problem."""
        problems: list[str] = []
        damaged = 0
        for timeline, backup in self.starts:
            window = await catalog.with_changes(
                self.destination, timeline, backup.index, self.target.index
            )
            self._check_reaches_target(window, backup, problems)
            remove_database(path)
            try:
                cipher = timeline.cipher(self.keys)
                fetching = start_progress("Fetching the full backup")
                await fetch_full_backup(self.destination, timeline, backup, cipher, path, fetching)
            except DestinationError as error:
                # This raises if the whole destination is failing, not just one file.
                await catalog.with_full_backups(self.destination, timeline)
                problems.append(str(error))
                damaged += isinstance(error, DamagedBackup)
                continue
            except KeyFileError as error:
                if not problems and not await self._is_key_correct(window):
                    raise
                problems.append(f"{backup.name.stem}: {error}")
                continue
            if problem := problem_of(backup, path):
                problems.append(problem)
                continue
            store = Store(Backend.open(path))
            try:
                on_progress = start_progress("Applying changes")
                return store, await self._replay(
                    store,
                    window,
                    cipher=cipher,
                    backup=backup,
                    problems=problems,
                    on_progress=on_progress,
                )
            except BaseException:
                store.close()
                raise
        kind = AllBackupsDamaged if damaged == len(self.starts) else _NoIntactBackup
        raise kind(f"no full backup is intact: {'; '.join(problems)}")

    def _check_reaches_target(
        self, window: Timeline, backup: FullBackup, problems: Sequence[str]
    ) -> None:
        """Avoid downloading a full backup whose changes do not reach the target."""
        if self.wanted.allow_missing or self.wanted.revision is not None:
            return
        if not window.leads(backup.index, self.target.index):
            chain = window.since(backup.index)
            time_ms = latest_time([backup.name.time_ms, *(file.time_ms for file in chain)])
            missing = "; ".join(problems) or "a file of incremental changes is missing"
            raise IncompleteBackup(
                missing, time_ms, chain[-1].last.index if chain else backup.index
            )

    async def _is_key_correct(self, window: Timeline) -> bool:
        """Is the key correct? If so, a backup that it cannot decrypt is damaged."""
        cipher = window.cipher(self.keys)
        if window.key:
            return True
        for name in window.changes[-2:]:
            with suppress(DamagedChanges):
                await read_changes(self.destination, window, name, cipher)
                return True
        return False

    async def _replay(
        self,
        store: Store,
        window: Timeline,
        *,
        cipher: Cipher | None,
        backup: FullBackup,
        problems: Sequence[str],
        on_progress: ProgressCallback,
    ) -> RebuiltStore:
        target, revision = self.target, self.wanted.revision
        replayed = await replay_changes(
            self.destination,
            window,
            cipher,
            store,
            index=target.index,
            revision=revision,
            on_progress=on_progress,
        )
        time_ms, missing = replayed.time_ms or backup.name.time_ms, replayed.problem
        if revision is None and not missing:
            time_ms, missing = target.time_ms, target.missing
        elif revision is not None and store.revision != revision:
            reason = f" ({replayed.problem})" if replayed.problem else ""
            missing = (
                f"revision {revision} cannot be restored: the preceding backups end at revision "
                f"{store.revision}{reason}"
            )
        if missing and not self.wanted.allow_missing:
            raise IncompleteBackup(missing, time_ms, replayed.at.index)
        predecessors = self._predecessors()
        return RebuiltStore(
            backup=backup,
            replayed=replayed,
            time_ms=time_ms,
            revision=store.revision,
            problems=problems,
            missing=missing,
            predecessors=predecessors,
        )

    def _predecessors(self) -> list[Predecessor]:
        """The records of the histories that the new cluster replaces.

        Forks share a founding id, and so one record: the one with the latest activity.
        """
        newest: dict[tuple[int, int], Predecessor] = {}
        for predecessor in (history.as_predecessor() for history in self.family):
            key = (predecessor.cluster_id, predecessor.founding)
            newest[key] = max(predecessor, newest.get(key, predecessor))
        return list(newest.values())


async def plan_restore(
    destination: Destination, wanted: RestorePoint, keys: Keyring, own_ids: Collection[int] = ()
) -> RestorePlan:
    """Plan a restore. With `own_ids`, only those clusters and their relatives are candidates.

    Raises `KvshimError`.
    """
    histories = await read_histories(destination)
    candidates = related(histories, own_ids) if own_ids else histories
    target = await _target(destination, candidates, wanted, keys)
    if target.missing and not wanted.allow_missing:
        raise IncompleteBackup(target.missing, target.time_ms, target.index)
    starts = _starts(target)
    first = await first_manifest(destination, starts)
    if first is None:
        raise DestinationError("no full backup is usable: all manifests are damaged")
    timeline, backup, manifest = first
    check_format_version(manifest.cluster_version)
    await _check_changes_version(destination, timeline, timeline.cipher(keys), target.index)
    last_revision = manifest.revision + target.index - backup.index
    is_beyond_backups = wanted.revision is not None and wanted.revision > last_revision
    if is_beyond_backups and not wanted.allow_missing:
        raise BackupNotFound(
            f"revision {wanted.revision} is not in the backups: the nearest earlier revision is at "
            f"most {last_revision}. To restore that instead, pass --allow-missing"
        )
    family = relatives(target.history, histories)
    newest_revision = await highest_revision(destination, histories)
    return RestorePlan(
        destination=destination,
        keys=keys,
        wanted=wanted,
        target=target,
        starts=starts,
        backup=backup,
        manifest=manifest,
        family=family,
        newest_revision=newest_revision,
    )


async def _target(
    destination: Destination, histories: Sequence[History], wanted: RestorePoint, keys: Keyring
) -> RestoreTarget:
    if wanted.pin:
        return pinned_target(await _history_with_pin(destination, histories, wanted), wanted.pin)
    lineage = await choose_lineage(destination, histories, wanted.cluster, wanted.time_ms)
    if wanted.revision is not None:
        return await target_of_revision(destination, lineage, wanted.revision)
    if wanted.time_ms is not None:
        return await target_at(destination, lineage, keys, wanted.time_ms, wanted.occurrence)
    target = newest_target(lineage[0])
    successors = [history for history in histories if lineage[0] in replaced_by(history, histories)]
    if successors and not wanted.cluster:
        missing = (
            f"the backed-up cluster was replaced by {successors[0].label}, which never completed "
            "its first full backup"
        )
        return replace(target, missing=missing)
    return target


async def _history_with_pin(
    destination: Destination, histories: Sequence[History], wanted: RestorePoint
) -> History:
    asked = named(histories, wanted.cluster) if wanted.cluster else histories
    having = [history for history in asked if wanted.pin in history.pins]
    if not having:
        pins = ", ".join(pin for history in asked for pin in history.pins) or "none"
        raise BackupNotFound(f"no backup is pinned as {wanted.pin}; existing pins: {pins}")
    if len(having) > 1:
        raise SeveralClusters(
            [await describe(destination, history, histories) for history in having]
        )
    return having[0]


def _starts(target: RestoreTarget) -> list[tuple[Timeline, FullBackup]]:
    """The full backups up to the target: its own timeline's first, then newest first."""
    last = target.index if target.backup is None else target.backup.index

    def rank(start: tuple[Timeline, FullBackup]) -> tuple[bool, bool]:
        timeline, backup = start
        return backup != target.backup, timeline.name != target.timeline.name

    newest_first = reversed(target.history.full_backups)
    fitting = [(timeline, backup) for timeline, backup in newest_first if backup.index <= last]
    return sorted(fitting, key=rank)


async def _check_changes_version(
    destination: Destination, timeline: Timeline, cipher: Cipher | None, index: int
) -> None:
    """Raise `NewerFormat` before any download. The version never goes down."""
    if needed := [file for file in timeline.changes if file.first <= index]:
        with suppress(DamagedChanges):
            changes = await read_changes(destination, timeline, needed[-1], cipher)
            check_format_version(changes.cluster_version)
