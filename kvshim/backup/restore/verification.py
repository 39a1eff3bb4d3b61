"""Verifies backups: downloads and compares full backups, and applies the changes after each.

The changes after a full backup must reproduce the next one. The calling thread owns the stores,
which are in a temporary directory. Files that retention removes during a run are not reported as
missing.
"""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path

from kvshim.backup.destination.destinations import Destination, DestinationError, ProgressCallback
from kvshim.backup.layout import catalog
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.encryption import KeyFileError, Keyring
from kvshim.backup.layout.histories import History
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.missing_files import missing_files, with_current_full_backups
from kvshim.backup.layout.spans import changes_kept_from, read_runs
from kvshim.backup.restore.rebuild import opened_backup, replay_changes
from kvshim.store.backend.disk_reserve import require_space
from kvshim.store.backend.options import SCRATCH_REPLAY
from kvshim.store.mvcc.hashing import hash_all
from kvshim.store.mvcc.integrity_check import find_damage
from kvshim.store.mvcc.store import Store


@dataclass(frozen=True, slots=True)
class VerificationResult:
    """The result for one full backup and the changes after it."""

    backup: FullBackup
    revision: int = 0
    entries: int | None = None
    """Number of entries applied after the full backup; None if the changes have expired."""
    compared: bool = False
    """Were the changes compared with the next full backup?"""
    problem: str = ""


class Verification:
    """Verifies one history. Methods raise `DestinationError` if the destination fails."""

    def __init__(
        self,
        destination: Destination,
        history: History,
        keys: Keyring,
        folder: Path,
        start_progress: Callable[[str], ProgressCallback],
    ) -> None:
        self._destination = destination
        self._history = history
        self._keys = keys
        self._path = folder / "verify.db"
        self._start_progress = start_progress
        self._kept_from: dict[str, int] = {}

    async def missing(self) -> list[str]:
        """Messages about missing files and damaged manifests. Call this first."""
        runs = {
            timeline.name: await read_runs(self._destination, timeline)
            for timeline in self._history.timelines
        }
        present = await with_current_full_backups(self._destination, self._history)
        for timeline in present.timelines:
            kept = changes_kept_from(timeline, runs[timeline.name], present.pruned_index)
            self._kept_from[timeline.folder] = kept
        return [*missing_files(present, runs), *await self._unreadable_manifests(present)]

    async def _unreadable_manifests(self, history: History) -> list[str]:
        problems = []
        for timeline, backup in history.full_backups:
            try:
                await manifest_of(self._destination, timeline, backup)
            except DestinationError as error:
                present = await catalog.with_full_backups(self._destination, timeline)
                if backup in present.full_backups:  # otherwise retention has just deleted it
                    problems.append(str(error))
        return problems

    async def newest(self) -> AsyncIterator[VerificationResult]:
        """Verify the full backup and the changes that a restore of the newest state uses."""
        if self._history.restorable_timelines:
            timeline = self._history.latest
            yield await self._verify(timeline, timeline.full_backups[-1], None)

    async def every(self) -> AsyncIterator[VerificationResult]:
        """Verify all full backups, the newest first."""
        for timeline in reversed(self._history.restorable_timelines):
            following: FullBackup | None = None
            for backup in reversed(timeline.full_backups):
                result = await self._verify(timeline, backup, following)
                if result.problem:
                    present = await with_current_full_backups(self._destination, self._history)
                    if not any(kept.name == backup.name for _, kept in present.full_backups):
                        continue
                    if present.pruned_index > self._history.pruned_index:
                        self._history = present
                        result = await self._verify(timeline, backup, following)
                yield result
                following = backup

    async def _verify(
        self, timeline: Timeline, backup: FullBackup, following: FullBackup | None
    ) -> VerificationResult:
        destination, path = self._destination, self._path
        try:
            cipher = timeline.cipher(self._keys)
            manifest = await manifest_of(destination, timeline, backup)
            size = manifest.size + backup.size
            require_space(path.parent, size, instead=", or set TMPDIR to a different directory")
            on_progress = self._start_progress("Fetching the full backup")
            async with opened_backup(
                destination,
                timeline,
                backup,
                cipher=cipher,
                path=path,
                options=SCRATCH_REPLAY,
                on_progress=on_progress,
            ) as store:
                if damage := find_damage(store):
                    return VerificationResult(backup, problem=f"its store is damaged ({damage})")
                if _hash(store) != manifest.content_hash:
                    return VerificationResult(
                        backup, problem="its content does not match its manifest"
                    )
                return await self._changes(timeline, backup, following, store)
        except (DestinationError, KeyFileError) as error:
            # This raises if the whole destination is failing, not just one file.
            await catalog.with_full_backups(destination, timeline)
            return VerificationResult(backup, problem=str(error))

    async def _changes(
        self, timeline: Timeline, backup: FullBackup, following: FullBackup | None, store: Store
    ) -> VerificationResult:
        """Apply the changes after a full backup, unless they have expired before it."""
        revision = store.revision
        if backup.index < max(self._kept_from.get(timeline.folder, 0), self._history.pruned_index):
            return VerificationResult(backup, revision)
        goal = timeline.end.entry.index if following is None else following.index
        window = await catalog.with_changes(self._destination, timeline, backup.index, goal)
        chain = window.since(backup.index, goal)
        last = min(goal, chain[-1].last.index if chain else backup.index)  # `missing` has the rest
        done = await replay_changes(
            self._destination,
            window,
            timeline.cipher(self._keys),
            store,
            index=last,
            on_progress=self._start_progress("Applying changes"),
        )
        problem, compares = done.problem, following is not None and last == goal
        if following is not None and compares and not problem:
            expected = await manifest_of(self._destination, timeline, following)
            if _hash(store) != expected.content_hash:
                problem = (
                    "applying its changes does not reproduce the next full backup,"
                    f" {following.name.stem}: a restore to a time between the two may be wrong"
                )
        return VerificationResult(
            backup, revision=revision, entries=done.entries, compared=compares, problem=problem
        )


def _hash(store: Store) -> int:
    with store.read() as view:
        return hash_all(view)
