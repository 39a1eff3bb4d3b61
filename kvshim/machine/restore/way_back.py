"""After a guided restore: how to take it back, and how to delete what it has kept.

It reads only the kept folders and the service's destination, so it also knows the cluster that an
interrupted restore has replaced.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.encryption import keys_in
from kvshim.backup.layout.histories import read_histories, replaced_by
from kvshim.backup.layout.times import format_time
from kvshim.backup.restore.restore_plan import RestorePoint, plan_restore
from kvshim.backup.restore.restore_target import RestoreTarget
from kvshim.base.advice import Step, printed
from kvshim.base.cancellation import run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.text import shell
from kvshim.config.model import BackupConfig, Config
from kvshim.machine.facts.replaced_clusters import awaited_clusters, kept_clusters, note_in
from kvshim.machine.root_shell import as_root
from kvshim.store.backend.own_files import BACKUPS_NAME

_SECONDS_MAX: Final = 20.0


def way_back_lines(config: Config) -> Iterator[str]:
    """`config` is the service's, after `setup`."""
    data_dir, old, replaced = config.data_dir, list[RestoreTarget](), list[str]()
    if config.backup is not None:
        kept = [note.cluster_id for note in reversed(kept_clusters(data_dir))]
        with suppress(KvshimError, OSError):
            old, replaced = run_cancellable(
                _look(config.backup, note_in(data_dir).cluster_id, kept)
            )
    for each in old:  # after a repeated restore, the latest is only the state that was restored
        back = as_root(f"kvshim restore --cluster {shell(each.history.label)}")
        yield f"The way back, to the old cluster as of {format_time(each.time_ms)}: `{back}`"
    steps = []
    if any(data_dir.glob(f"{BACKUPS_NAME}/recover-*")):
        files = f"rm -r {shell(data_dir / BACKUPS_NAME)}/recover-*"
        loses = "writes without a backup" if old else "what may be its only copy"
        steps.append(Step("delete its files", files, loses=loses))
    if replaced:
        prune = " && ".join(f"kvshim backup prune --cluster {shell(label)}" for label in replaced)
        loses = "the way back" if old else "its restore points"
        steps.append(Step("delete its backups", prune, loses=loses))
    if steps:
        # `add-node` reads the old cluster's ID in those files.
        ready = "all servers have joined" if awaited_clusters(data_dir) else "everything works"
        yield f"The old cluster never expires. Once {ready}, and you need no earlier state:"
        yield from printed(steps)


async def _look(
    backup: BackupConfig, own_id: int, kept_ids: Sequence[int]
) -> tuple[list[RestoreTarget], list[str]]:
    """The last state of each kept cluster that has one, and the clusters that can be pruned.

    `backup prune` refuses a cluster without a successor that has a backup.
    """
    async with asyncio.timeout(_SECONDS_MAX):
        destination = await open_to_read(backup.url)
        found = await read_histories(destination)
        own = (each for each in found if each.cluster_id == own_id and each.restorable_timelines)
        replaced = [old.label for each in own for old in replaced_by(each, found)]
        keys = keys_in([backup.key_file] if backup.key_file else [])
        states = []
        for cluster_id in dict.fromkeys(kept_ids):
            with suppress(KvshimError):
                newest = RestorePoint(cluster=f"{cluster_id:x}")
                states.append((await plan_restore(destination, newest, keys)).target)
        return states, replaced
