"""The wait of a node whose data is outdated. It is recorded, so a restart does not end it."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.detection import own_machine
from kvshim.advice.node_setup import NodeSetup
from kvshim.base.component import Job, first_of
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.config.model import Config
from kvshim.logs import LogEvent, NodeLog
from kvshim.node.notify import notify
from kvshim.node.start_progress import StartProgress
from kvshim.store.backend.member_file import (
    SERVE_NAME,
    MemberNote,
    WaitNote,
    accept_newer,
    change_member,
    read_member,
)
from raft.paths import exists

POLL_SECONDS: Final = 0.5

QUIET_SECONDS: Final = 2.0
"""Other members may end the wait as soon as they are connected, which needs no message."""

_REASON: Final = "the data is outdated: run `kvshim status`"


def record_wait(data_dir: Path, proof: WaitNote) -> None:
    """Raises `StartupError`, `StorageError`, `OSError`."""
    if not (read_member(data_dir) or MemberNote()).wait.kind:  # nobody has seen this wait yet
        (data_dir / SERVE_NAME).unlink(missing_ok=True)
    change_member(data_dir, lambda note: replace(note, wait=proof))


async def wait_until_accepted(
    proof: WaitNote, config: Config, log: NodeLog, progress: StartProgress, *ends: Job
) -> None:
    """Return after `kvshim serve-anyway`, or when one of `ends` does. Raises as `record_wait`."""
    from kvshim.node.outdated.ways_on import ways_on
    from kvshim.recovery.repairs.lone_store import wait_for_operator

    async def tell() -> None:
        await asyncio.sleep(QUIET_SECONDS if ends else 0)
        setup = NodeSetup.of(config)
        steps = ways_on(proof, own_machine(data_dir, setup), setup)
        error = KvshimError(f"this node is waiting, and serves no clients: {proof.finding}")
        progress.waits(_REASON)
        await wait_for_operator(error.with_advice(steps), config, log, _REASON)

    data_dir = config.data_dir.absolute()
    record_wait(data_dir, proof)
    await first_of(_asked(data_dir), tell(), *ends)
    accept_newer(data_dir, proof.newer)
    change_member(data_dir, lambda note: replace(note, wait=WaitNote()))
    (data_dir / SERVE_NAME).unlink(missing_ok=True)
    log.logger.info(LogEvent.WAIT_ENDED)
    notify("STATUS=")


async def _asked(data_dir: Path) -> None:
    while not exists(data_dir / SERVE_NAME):
        await next_tick(POLL_SECONDS)
