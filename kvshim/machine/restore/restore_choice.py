"""Which state `kvshim restore` takes from the backups: the options, the plan and the report."""

import time
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from kvshim.backup.layout.times import format_age, format_moment
from kvshim.backup.restore.restore_plan import RebuiltStore, RestorePlan, RestorePoint, plan_restore
from kvshim.backup.restore.restore_selection import BackupNotFound, SeveralClusters
from kvshim.backup.restore.restore_target import TimeSeenTwice
from kvshim.machine.backups.backup_access import nearby_backups, open_backups, read_keys
from kvshim.machine.backups.store_credentials import service_key_files
from kvshim.machine.dialog import Dialog, Said
from kvshim.machine.facts.replaced_clusters import kept_clusters, note_in

WOULD_RESTORE: Final = "This would be restored; nothing was changed:"

_MS: Final = 1000
_ALIVE_MS: Final = 15_000
"""A cluster that sent changes this recently may still be running."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The state that the command line asks for."""

    point: RestorePoint
    key_files: Sequence[Path]
    own_ids: Collection[int] = ()
    """The clusters of the node whose destination is read, unless the operator has named one."""

    @property
    def key_file(self) -> Path | None:
        """The key for the new cluster's backups."""
        return self.key_files[0] if self.key_files else None

    @property
    def is_newest(self) -> bool:
        """Whether it is the newest state of its cluster."""
        return self.point.time_ms is None and self.point.revision is None and not self.point.pin

    @property
    def selects(self) -> bool:
        """Whether an option was given that makes no sense for a snapshot."""
        return self.point != RestorePoint(allow_missing=self.point.allow_missing)

    def of_node(self, data_dir: Path) -> Choice:
        """For that node's own destination, which other clusters may share."""
        ids = {note.cluster_id for note in (note_in(data_dir), *kept_clusters(data_dir))} - {0}
        return self if self.point.cluster else replace(self, own_ids=ids)

    def arguments(self) -> list[str]:
        """The options that choose the same state at any later time."""
        point = self.point
        options = [
            ("--at", point.time_ms and format_moment(point.time_ms)),
            ("--occurrence", point.occurrence),
            ("--revision", point.revision),
            ("--pin", point.pin),
            ("--cluster", point.cluster),
            *(("--key-file", file.absolute()) for file in self.key_files),
        ]
        words = [word for option, value in options if value for word in (option, str(value))]
        return words + ["--allow-missing"] * point.allow_missing

    async def plan(self, dialog: Dialog, source: str) -> RestorePlan:
        """Find the files to restore in the destination `source`. Raises `KvshimError`."""
        keys = read_keys(dialog, self.key_files or service_key_files())
        try:
            return await plan_restore(await open_backups(source), self.point, keys, self.own_ids)
        except (SeveralClusters, TimeSeenTwice) as error:
            dialog.say("Candidates:", *(f"  {line}" for line in error.candidates), kind=Said.ASIDE)
            raise
        except BackupNotFound as error:
            if nearby := await nearby_backups(source):
                raise BackupNotFound(f"{error}{nearby}") from None
            raise


async def describe(dialog: Dialog, source: str, choice: Choice) -> None:
    """Print the plan, for --dry-run."""
    say_plan(dialog, await choice.plan(dialog, source))
    dialog.say(
        "The files were not downloaded: check them with `kvshim backup verify` or --rehearse."
    )


def say_plan(dialog: Dialog, plan: RestorePlan) -> None:
    """Print what would be restored."""
    dialog.say(WOULD_RESTORE, *_plan_lines(plan))


def say_moment(dialog: Dialog, plan: RestorePlan) -> None:
    """Print what would be restored, without the files that it comes from."""
    dialog.say(f"This would restore {_moment(plan)}.")
    if plan.target.missing:
        dialog.say(_missing_line(plan.wanted, plan.target.missing))


def say_damage(dialog: Dialog, rebuilt: RebuiltStore) -> None:
    """Print the full backups that were passed over."""
    for problem in rebuilt.problems:
        dialog.say(f"Damaged, and not used: {problem}.")


def say_restored(
    dialog: Dialog, plan: RestorePlan, choice: Choice, rebuilt: RebuiltStore, *, replaces: bool
) -> None:
    """Print what was restored, and what is missing. Replaced data may have held more."""
    dialog.say(
        f"Restored: the cluster {plan.target.history.label} as of {_when(rebuilt.time_ms)}, entry"
        f" {rebuilt.replayed.at.index}, revision {rebuilt.revision}."
    )
    say_damage(dialog, rebuilt)
    if rebuilt.missing or not replaces:
        dialog.say(_missing_line(choice.point, rebuilt.missing))
    if choice.key_files and not rebuilt.backup.encrypted:
        dialog.say(
            "Warning: this backup is not encrypted, so --key-file cannot prove where it came from."
        )


def warn_if_alive(dialog: Dialog, plan: RestorePlan) -> None:
    """Advise stopping the old cluster if it may still run. Not for a rehearsal."""
    if any(abs(time.time() * _MS - each.newest.time_ms) < _ALIVE_MS for each in plan.family):
        dialog.say(
            "The old cluster sent a backup seconds ago: if it is still running, stop it and"
            " restore again."
        )


def _moment(plan: RestorePlan) -> str:
    cluster = f"the cluster {plan.target.history.label}"
    if plan.wanted.revision is not None:
        return f"{cluster} at revision {plan.wanted.revision}"
    return f"{cluster} as of {_when(plan.target.time_ms)}, entry {plan.target.index}"


def _plan_lines(plan: RestorePlan) -> Iterator[str]:
    backup, target, revision = plan.backup, plan.target, plan.wanted.revision
    yield f"  {_moment(plan)}"
    verified = "verified" if backup.verified else "not verified"
    yield (
        f"  from the full backup of {_when(backup.name.time_ms)}: revision"
        f" {plan.manifest.revision}, {plan.manifest.size >> 20} MiB, {verified}"
    )
    most = "up to " if revision is not None else ""
    yield f"  and {most}{target.index - backup.index} entries after it"
    if target.missing:
        yield _missing_line(plan.wanted, target.missing)


def _missing_line(wanted: RestorePoint, missing: str) -> str:
    if missing:
        return f"Missing: {missing}."
    if wanted.time_ms is None and wanted.revision is None and not wanted.pin:
        return "Missing: nothing that was backed up."
    return "Missing: nothing that was acknowledged before that point."


def _when(time_ms: int) -> str:
    return f"{format_moment(time_ms)} ({format_age(time_ms, datetime.now(UTC))})"
