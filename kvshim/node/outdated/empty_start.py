"""Keeps a node without data from beginning a new cluster beside the backups of an earlier one."""

import asyncio
import time
from contextlib import aclosing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from kvshim.advice.detection import is_kubeadm_pod
from kvshim.backup.destination.destinations import redacted_url
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout.histories import not_replaced, read_histories
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.layout.times import format_time
from kvshim.backup.sending.sender import START_SECONDS_MAX
from kvshim.base.errors import KvshimError
from kvshim.base.periodic import next_tick
from kvshim.config.model import Config
from kvshim.logs import LogEvent, Logger, NodeLog
from kvshim.node.outdated.waiting import wait_until_accepted
from kvshim.node.start_progress import StartProgress
from kvshim.node.startup.founding import own_incarnation
from kvshim.node.startup.initial_members import initial_members
from kvshim.pki.decoding import decode_file
from kvshim.recovery.comparison.member_client import OutsiderClient, options_by_flags
from kvshim.store.backend.member_file import MemberNote, WaitNote, WaitReason, read_member

ASK_SECONDS: Final = 1.0

_KUBEADM_BACKDATES_SECONDS: Final = 300


async def wait_beside_backups(
    config: Config, url: str, log: NodeLog, progress: StartProgress
) -> float:
    """Return once the node may found a cluster, or has found that its cluster runs.

    Returns the seconds that the destination took.
    """
    directory = config.data_dir.absolute()
    note = read_member(directory) or MemberNote()
    began = time.monotonic()
    heads = [head for head in await _heads(url, log.logger) if head.label not in note.accepted]
    seconds = time.monotonic() - began
    if heads and not _is_after_kubeadm_init(config, max(head.time_ms for head in heads)):
        proof = WaitNote(
            WaitReason.EMPTY,
            f"it has no data, but {redacted_url(url)} holds the backups of a cluster",
            newer=tuple(head.label for head in heads),
            backup_to=url,
            restorable={head.label: format_time(head.time_ms) for head in heads},
        )
    elif not heads and note.wait.backup_to == url:  # the destination may be down by now
        finding = (
            f"it has no data, and {redacted_url(url)} held the backups of a cluster, which are not"
            " found there now"
        )
        proof = replace(note.wait, finding=finding)
    else:
        return seconds
    own_incarnation(directory)  # by which `kvshim restore` knows that the directory is unused
    cluster_runs = _until_cluster_runs(config, directory, log.logger)
    await wait_until_accepted(proof, config, log, progress, cluster_runs)
    return seconds


async def _heads(url: str, logger: Logger) -> list[Restorable]:
    """The histories that nothing has replaced, and nobody has dismissed. None if unknown."""
    try:
        async with asyncio.timeout(START_SECONDS_MAX):
            known = await read_histories(await open_to_read(url))
    except (KvshimError, OSError) as error:
        reason = str(error) or "no answer in time"
        logger.warn(LogEvent.ROLLBACK_UNCHECKED, place=redacted_url(url), reason=reason)
        return []
    heads = not_replaced([history for history in known if history.restorable_timelines], known)
    return [Restorable.of(head) for head in heads if not head.is_dismissed]


def _is_after_kubeadm_init(config: Config, backup_ms: int) -> bool:
    """`kubeadm init` asks for a new cluster, and only the new CA that it makes shows that."""
    if is_kubeadm_pod() and (ca := config.peer_tls.trusted_ca_file):
        with suppress(KvshimError, OSError):  # the start reports that
            made_at = decode_file(ca).validity.not_before + _KUBEADM_BACKDATES_SECONDS
            return made_at > backup_ms / 1000
    return False


async def _until_cluster_runs(config: Config, directory: Path, logger: Logger) -> None:
    """Return once another initial member has data. `founding` then admits or refuses this one."""
    initial = initial_members(config)
    async with aclosing(OutsiderClient(options_by_flags(config, directory, logger))) as client:
        while True:
            for other in initial.others:
                info = await client.cluster_info(other.urls, initial.own.member_id)
                if not isinstance(info, str) and not info.founding:
                    return
            await next_tick(ASK_SECONDS)
