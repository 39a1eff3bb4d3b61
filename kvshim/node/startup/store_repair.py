"""Replaces an unusable store at a start: from another member, or else from the backups.

Raft does not run meanwhile, and the log and the store are unchanged until a copy is verified
(ADR 0043). Event loop.
"""

from __future__ import annotations

import asyncio
import time
from functools import partial
from typing import Final

from kvshim.base.errors import KvshimError
from kvshim.config import Config
from kvshim.logs import LogEvent, Logger
from kvshim.node.startup.data_dir_facts import gather
from kvshim.node.startup.store_install import LostStore, StoreCopy, store_damage
from kvshim.node.startup.store_peers import REPAIRING, StorePeers
from kvshim.node.startup.waiting import health_pages, refusing_socket
from kvshim.store.backend.datadir import DataDir
from kvshim.store.backend.last_backup import COPY_NAME
from kvshim.store.backend.own_files import BACKUP_COPY, remove_own
from kvshim.store.backend.repairs import Part, repair_obstacle
from raft.interface import LogError

WAIT_SECONDS: Final = 60.0
"""How long to wait for known members, which may start later after a power cut. The refusal that
follows tells the operator, and a service manager starts the next attempt."""

LISTEN_SECONDS: Final = 5.0
"""How long to wait for unknown members. Those that run dial this one every second."""


class NotRepaired(KvshimError):
    """Why the store was not replaced."""


async def repair_store(config: Config, data_dir: DataDir, logger: Logger) -> bool:
    """Replace the store, if only that prevents a start. False if there is nothing to try.

    Raises `NotRepaired`.
    """
    if not config.self_repair:
        return False
    facts = gather(data_dir)
    if facts.log is None or not (finding := store_damage(facts)):
        return False
    if obstacle := repair_obstacle(data_dir.path, Part.STORE, enabled=True):
        raise NotRepaired(obstacle)
    lost, began = LostStore(data_dir, facts.log, facts.note, finding), time.monotonic()
    try:
        if not lost.log.last_index:
            await asyncio.to_thread(lost.install, None)
            source = "none"
        else:
            peers = StorePeers(lost, config, logger)
            may_have_peers = peers.has_candidates or peers.may_be_dialled
            if not may_have_peers and config.backup is None:
                return False
            logger.warn(LogEvent.STORE_UNUSABLE, reason=finding)
            source = await _replace(lost, peers, config, logger)
    except (KvshimError, LogError, OSError) as error:
        raise NotRepaired(str(error)) from error
    seconds = round(time.monotonic() - began, 3)
    logger.info(LogEvent.STORE_REPAIRED, source=source, took_seconds=seconds)
    return True


async def _replace(lost: LostStore, peers: StorePeers, config: Config, logger: Logger) -> str:
    """Install a copy, and return its source. Probes and `kvshim status` are answered meanwhile."""

    def status() -> str:
        return f"{REPAIRING}, because {lost.finding}: {peers.reasons}"

    async with (
        health_pages(config, lost.data_dir.path, logger, REPAIRING),
        refusing_socket(lost.data_dir.path, status, logger),
    ):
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
