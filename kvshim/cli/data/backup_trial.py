"""Tries out the backups that `kvshim recover` is about to advise. Blocks.

Their names say where they end, but only a rebuild shows damage. That takes too long for `status`
and for a start, whose advice has a dry run instead.
"""

from dataclasses import replace

from kvshim.advice.node_setup import NodeSetup
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.encryption import keyring_in
from kvshim.backup.restore.restore_plan import (
    AllBackupsDamaged,
    RebuiltStore,
    RestorePoint,
    plan_restore,
)
from kvshim.base.cancellation import CommandStopped, run_cancellable
from kvshim.base.errors import KvshimError
from kvshim.base.progress import SuccessiveBars
from kvshim.cli.progress import progress_bar
from kvshim.cluster.operator.newest_data import Candidate, DataComparison, End
from kvshim.inspection.scratch import remove_leftovers, scratch_dir
from kvshim.store.backend.disk_reserve import require_space


def with_tried_backups(compared: DataComparison, setup: NodeSetup) -> DataComparison:
    """The comparison, with backups that end where a restore would. Only damage demotes them."""
    candidates, unchecked, reached = [], list(compared.unchecked), compared.reached
    for each in compared.candidates:
        if not each.label or each not in compared.choices or compared.rejoin:
            candidates.append(each)
            continue
        if each.end is not None and not each.is_fork:  # what damage has taken still counts as lost
            reached = max(reached, each.end.entry)
        try:
            rebuilt = run_cancellable(_rebuild(each.label, setup))
        except CommandStopped:
            raise
        except AllBackupsDamaged as damage:
            unchecked.append(f"{each.title} cannot be restored ({damage})")
        except (KvshimError, OSError) as error:
            unchecked.append(f"{each.title} were not checked for damage ({error})")
            candidates.append(each)
        else:
            if rebuilt.missing:
                unchecked.append(f"{each.title} are damaged ({rebuilt.missing})")
            candidates.append(_what_is_left(each, rebuilt) if rebuilt.missing else each)
    return replace(compared, candidates=candidates, unchecked=unchecked, reached=reached)


async def _rebuild(label: str, setup: NodeSetup) -> RebuiltStore:
    destination, keys = await open_to_read(setup.backup_to), await keyring_in(setup.backup_key_file)
    plan = await plan_restore(destination, RestorePoint(cluster=label, allow_missing=True), keys)
    remove_leftovers()
    with scratch_dir() as scratch, SuccessiveBars(progress_bar) as bars:
        require_space(scratch, plan.manifest.size + plan.backup.size, instead=", or set TMPDIR")
        store, rebuilt = await plan.rebuild(scratch / "kv-1.db", bars.begin)
        store.close()
    return rebuilt


def _what_is_left(backups: Candidate, rebuilt: RebuiltStore) -> Candidate:
    at, flag = rebuilt.replayed.at, "--allow-missing"
    return replace(
        backups,
        title=f"what is left of the damaged backups of cluster {backups.label}",
        end=End(at.term, at.index),
        source=backups.source if flag in backups.source else [*backups.source, flag],
        may_lack_more=backups.may_lack_more or bool(rebuilt.damage),
        keeps_damage=bool(rebuilt.damage),
        surplus="",
    )
