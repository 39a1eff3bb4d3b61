"""Replaces an unusable store at a start: from another member, the backups, or its own rows.

Raft does not run meanwhile, and the log and the store are unchanged until a copy is verified. Event
loop.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

from kvshim.advice.repair_limit import repair_obstacle
from kvshim.base.errors import KvshimError, RebuildNeeded
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger
from kvshim.recovery.directory.data_dir_facts import gather
from kvshim.recovery.repairs.lone_store import has_only_own_rows, rebuild_at_start
from kvshim.recovery.repairs.store_install import OWN_ROWS, LostStore, StoreCopy, store_damage
from kvshim.recovery.repairs.store_peers import REPAIRING, StorePeers
from kvshim.serving.http.waiting import health_pages, refusing_socket
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.last_backup import COPY_NAME
from kvshim.store.backend.own_files import BACKUP_COPY, remove_own
from kvshim.store.backend.repairs import Part
from raft.interface import LogError

WAIT_SECONDS: Final = 60.0
"""A start waits this long for known members, which may start later after a power cut. The refusal
that follows tells the operator, and a service manager starts the next attempt."""

LISTEN_SECONDS: Final = 5.0
"""A start waits this long for unknown members. Those that run dial it every second."""


class NotRepaired(KvshimError):
    """The store was not replaced; the message says why."""


async def repair_store(config: Config, data_dir: DataDir, logger: Logger) -> bool:
    """Replace the store, if only that prevents a start. False if there is nothing to try.

    Raises `NotRepaired`, `RebuildNeeded`.
    """
    facts = gather(data_dir)
    if facts.log is None or not (finding := store_damage(facts)):
        return False
    is_alone = has_only_own_rows(facts, config) and facts.log.last_index > 0
    if not config.self_repair and not is_alone:
        return False
    obstacle = repair_obstacle(data_dir.path, Part.STORE, enabled=config.self_repair)
    if obstacle and not is_alone:
        raise NotRepaired(obstacle)
    lost, began = LostStore(data_dir, facts.log, facts.member_file, finding), time.monotonic()
    try:
        if is_alone:
            async with _repairing(lost, config, logger, lambda: f"it is reading {OWN_ROWS}"):
                await rebuild_at_start(lost, obstacle)
            source = OWN_ROWS
        elif not lost.log.last_index:
            await asyncio.to_thread(lost.install, None)
            source = "none"
        else:
            peers = StorePeers(lost, config, logger)
            may_have_peers = peers.has_candidates or peers.may_be_dialled
            if not may_have_peers and config.backup is None:
                return False
            source = await _replace(lost, peers, config, logger)
    except RebuildNeeded:
        raise
    except (KvshimError, LogError, OSError) as error:
        raise NotRepaired(str(error)) from error
    finally:
        lost.abandoned.set()  # a stop waits for the thread that checks a copy
    seconds = round(time.monotonic() - began, 3)
    logger.info(LogEvent.STORE_REPAIRED, source=source, took_seconds=seconds)
    return True


@asynccontextmanager
async def _repairing(
    lost: LostStore, config: Config, logger: Logger, progress: Callable[[], str]
) -> AsyncIterator[None]:
    """Answer probes and `kvshim status` inside the block."""
    logger.warn(LogEvent.STORE_UNUSABLE, reason=lost.finding)

    def status() -> str:
        return f"{REPAIRING}, because {lost.finding}: {progress()}"

    async with (
        health_pages(config, lost.data_dir.path, logger, REPAIRING),
        refusing_socket(lost.data_dir.path, status, logger),
    ):
        yield


async def _replace(lost: LostStore, peers: StorePeers, config: Config, logger: Logger) -> str:
    """Install a copy, and return its source."""
    async with _repairing(lost, config, logger, lambda: peers.reasons):
        try:
            await peers.start()
            copy = await peers.find(
                partial(_from_backups, lost, config) if config.backup else None,
                connect_seconds=LISTEN_SECONDS if peers.may_be_dialled else 0.0,
                wait_seconds=WAIT_SECONDS,
            )
        finally:
            await peers.stop()
        await asyncio.to_thread(lost.install, copy)
    return copy.source


async def _from_backups(lost: LostStore, config: Config) -> StoreCopy:
    from kvshim.backup.work.store_source import rebuild_from_backups

    assert config.backup is not None
    # Every version cleans up a file of this name.
    draft, log_path = lost.data_dir.path / COPY_NAME, lost.data_dir.raft_path
    try:
        remove_own(lost.data_dir.path, BACKUP_COPY)
        await rebuild_from_backups(
            config.backup, log_path, lost.log.cluster_id, lost.committed, draft
        )
        return await asyncio.to_thread(lost.verify, draft, "the backups", from_leader=False)
    except KvshimError:
        remove_own(lost.data_dir.path, BACKUP_COPY)
        raise
