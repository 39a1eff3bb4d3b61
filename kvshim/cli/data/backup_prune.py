"""`kvshim backup prune` and `unpin`: delete backups, or let them expire."""

import asyncio
import time
from collections.abc import Sequence
from typing import Final

from kvshim.admin.calls import PruneReply
from kvshim.backup.destination.destinations import Destination
from kvshim.backup.layout.histories import History, read_histories, replaced_by
from kvshim.backup.layout.names import PIN
from kvshim.backup.restore.restore_selection import BackupNotFound, describe, named
from kvshim.backup.work.pruning import Pruned, Pruner
from kvshim.base.errors import KvshimError
from kvshim.base.text import duration_flag, rough_size, shell
from kvshim.cli.backup_source import BackupSource
from kvshim.cli.output import say
from kvshim.cli.prompts import confirm
from kvshim.machine.backups.backup_access import open_backups

WATCH_SECONDS: Final = 10.0
"""A running cluster sends something within this time, at the default interval."""

_RECENT_MS: Final = 3_600_000


def say_expired(done: PruneReply, *, dry_run: bool) -> None:
    """Print a node's answer to `backup-prune`."""
    keep, daily = duration_flag(done.keep_ms / 1000), duration_flag(done.keep_daily_ms / 1000)
    say(f"Retention: {keep} for point-in-time restore, {daily} for daily full backups.")
    _say_pruned(Pruned(done.full_backups, done.changes, done.size), dry_run=dry_run)


async def remove(
    source: BackupSource, cluster: str, *, dry_run: bool, yes: bool, force: bool
) -> int:
    """Delete all backups of a cluster. Raises `KvshimError`."""
    destination = await open_backups(source.url)
    found = await read_histories(destination)
    history = _only(named(found, cluster))
    say((await describe(destination, history, found)).replace("--cluster", "Cluster", 1))
    if source.cluster_id is not None and history in source.own(found):
        raise _running_error()
    if history.pins:
        raise KvshimError(
            "nothing was deleted, because the cluster has pinned backups"
            f" ({', '.join(history.pins)}). Unpin each one first, for example:"
            f" {_unpin_command(source, history, history.pins[0])}"
        )
    is_replaced = any(
        history in replaced_by(each, found) and each.restorable_timelines for each in found
    )
    if history.restorable_timelines and not (is_replaced or force):
        raise KvshimError(
            "nothing was deleted: no restored cluster has replaced this one, so this may be the"
            " last copy of its data. If you are sure that it is no longer needed, pass --force"
        )
    await _refuse_running(destination, history)
    if not dry_run and not yes:
        confirm("delete all of its backups", "nothing was deleted")
    pruner = Pruner(destination, dry_run=dry_run)
    await pruner.remove(history)
    _say_pruned(pruner.done, dry_run=dry_run)
    return 0


async def unpin(source: BackupSource, cluster: str, pin: str) -> int:
    """Remove a pin. Raises `KvshimError`."""
    destination = await open_backups(source.url)
    found = await read_histories(destination)
    selected = named(found, cluster) if cluster else source.own(found)
    pinned = [each for each in selected if pin in each.pins]
    if not pinned:
        if others := [each for each in found if pin in each.pins]:
            command = _unpin_command(source, others[0], pin)
            raise BackupNotFound(f"{pin} is a pin of another cluster; to remove it, run: {command}")
        pins = ", ".join(pin for each in selected for pin in each.pins) or "none"
        raise BackupNotFound(f"no backup is pinned as {pin}; existing pins: {pins}")
    await destination.delete(
        timeline.folder + backup.name.stem + PIN + pin
        for timeline in _only(pinned).timelines
        for backup in (*timeline.full_backups, *timeline.unfinished)
        if pin in backup.pins
    )
    say(f"{pin} is no longer pinned.")
    return 0


def _only(histories: Sequence[History]) -> History:
    if len(histories) > 1:
        labels = ", ".join(each.label for each in histories)
        raise BackupNotFound(f"several clusters match: pass --cluster with one of {labels}")
    return histories[0]


async def _refuse_running(destination: Destination, history: History) -> None:
    """Raise if a recently active cluster sends new files. Timestamps alone may be wrong."""
    if time.time() * 1000 > history.newest.time_ms + _RECENT_MS:
        return
    say(f"Checking for {WATCH_SECONDS:.0f} seconds that it no longer sends backups.")
    await asyncio.sleep(WATCH_SECONDS)
    now = named(await read_histories(destination), f"{history.cluster_id:x}-{history.tag}")
    if any(each.newest != history.newest for each in now):
        raise _running_error()


def _running_error() -> KvshimError:
    return KvshimError("nothing was deleted, because this cluster is still running: stop it first")


def _unpin_command(source: BackupSource, history: History, pin: str) -> str:
    return shell("kvshim", "backup", "unpin", pin, source.url, "--cluster", history.label)


def _say_pruned(done: Pruned, *, dry_run: bool) -> None:
    if not (done.full_backups or done.changes or done.size):
        say("There is nothing to delete.")
        return
    say(
        f"{'Would delete' if dry_run else 'Deleted'} {done.full_backups} full backups and"
        f" {done.changes} change files, {rough_size(done.size)}."
    )
