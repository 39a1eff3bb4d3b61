"""Rebuilds a store that is too damaged to open, on a node without other members or backups.

The start rebuilds it from its own rows if that provably loses nothing. If `kvshim recover` can do
it with losses, the node waits for the operator: every restart would read the whole store in vain.
Under systemd it exits instead, with the code that prevents a restart. Event loop.
"""

import asyncio
from functools import partial
from typing import Final

from kvshim.advice.damage_steps import salvage_store
from kvshim.advice.detection import own_machine
from kvshim.base.advice import ERROR_PREFIX, printed
from kvshim.base.errors import KvshimError, RebuildNeeded
from kvshim.cluster.integrity.own_rows import require_alone, run_salvage, way_out
from kvshim.config.model import Config
from kvshim.logs import LogEvent, NodeLog
from kvshim.recovery.directory.data_dir_facts import DataDirFacts
from kvshim.recovery.repairs.store_install import OWN_ROWS, LostStore
from kvshim.serving.http.waiting import health_pages, refusing_socket
from kvshim.store.backend.own_files import REBUILD_DRAFT, remove_own
from kvshim.store.salvage.inputs import Hooks, LogTail, SalvageSource
from kvshim.store.salvage.rebuild import estimate_losses, salvage
from kvshim.store.salvage.report import BelowGrade, Grade, NoRoom

WAITING: Final = "the store is damaged: run `kvshim status`"


def has_only_own_rows(facts: DataDirFacts, config: Config) -> bool:
    """Return whether the store is damaged, not missing or old, and known to be the only copy."""
    is_alone = facts.member_file.peers == {} and not facts.is_pair and config.backup is None
    return is_alone and facts.log is not None and facts.log.generation in facts.damaged_stores


async def rebuild_at_start(lost: LostStore, obstacle: str) -> None:
    """Replace the store, unless there is an `obstacle` to automatic repairs.

    Raises `RebuildNeeded` if the operator can have it done, and otherwise as `LostStore.install`.
    """
    machine = own_machine(lost.data_dir.path)
    try:
        if not obstacle:
            await run_salvage(partial(rebuild_store, lost))
            return
        report = await run_salvage(partial(estimate_losses, _source(lost), lost.data_dir.path))
        require_alone(report)
        steps = salvage_store(machine, report.summary())
    except BelowGrade as error:
        require_alone(error.report)
        obstacle, steps = str(error), way_out(error, machine)
    except NoRoom as error:
        obstacle, steps = str(error), [machine.stop(), *way_out(error, machine), machine.start()]
    raise RebuildNeeded(f"{lost.finding}, and has not been replaced: {obstacle}").with_advice(steps)


def rebuild_store(lost: LostStore, hooks: Hooks) -> None:
    """Build the new store, and install it. Blocks."""
    try:
        built = salvage(_source(lost), lost.data_dir.path, at_least=Grade.PROVEN, hooks=hooks)
        require_alone(built.report)
        lost.install(lost.verify(built.path, OWN_ROWS, from_leader=False))
    finally:
        remove_own(lost.data_dir.path, REBUILD_DRAFT)


def _source(lost: LostStore) -> SalvageSource:
    """A sole voter may have acknowledged every entry of its log."""
    return SalvageSource(
        lost.data_dir.generation_path(lost.log.generation),
        LogTail(lost.data_dir.raft_path, lost.log.last_index),
        cluster_id=lost.log.cluster_id,
        options=lost.store_options,
        log_options=lost.log_options,
    )


async def wait_for_operator(
    refusal: KvshimError, config: Config, log: NodeLog, reason: str = WAITING
) -> None:
    """Tell the operator, and answer probes and `kvshim status`, until cancelled."""
    directory, logger = config.data_dir.absolute(), log.logger
    async with (
        health_pages(config, directory, logger, reason),
        refusing_socket(directory, lambda: refusal, logger),
    ):
        logger.error(LogEvent.START_FAILED, error=str(refusal))
        log.say(ERROR_PREFIX + refusal.finding, *printed(refusal.steps))
        if config.notify is not None:
            from kvshim.notifications.not_serving import LoneSender

            await LoneSender(config.notify, config.name, directory).report_waiting(refusal, logger)
        await asyncio.Event().wait()
