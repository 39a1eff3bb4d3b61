"""Decides at a sole voter's start whether its backups prove its data outdated.

No other member can tell it that it runs on an old disk image, or on a copy. Event loop.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

from kvshim.backup.layout.times import format_time
from kvshim.backup.sending.left_behind import is_related
from kvshim.backup.sending.progress import SenderState
from kvshim.backup.sending.resuming import label_of, resume
from kvshim.backup.work.job_reports import FoundHistory, Surveyed
from kvshim.store.backend.member_file import WaitNote, WaitReason

LOST_MS_MAX: Final = 3_600_000
"""A disk that lies, or a failover to a replica, loses less. Neither must need a person."""

WATCH_SECONDS: Final = 4.0
"""The default of --backup-send-interval, at which even an idle cluster sends."""

RECENT_MS: Final = 7_000
"""The last upload of a node that still runs is newer. That before a reboot is older."""


@dataclass(frozen=True, slots=True)
class LastRun:
    """How the node has found its files."""

    log_end: int
    had_power_cut: bool
    may_be_live_copy: bool


async def proof_of_newer_data(
    state: SenderState,
    surveyed: Surveyed,
    last_run: LastRun,
    look_again: Callable[[], Awaitable[Surveyed]],
) -> WaitNote | None:
    """None if the node may serve. Changes nothing. Raises `KvshimError` and `TimeoutError`."""
    host, shown = state.host, state.destination.shown
    resumed = await resume(host, surveyed.histories, None)
    own = resumed.left or ([resumed.found] if resumed.found else [])
    own = [each for each in own if label_of(host, each) not in host.left_histories()]
    lost = [each for each in own if resumed.left and not each.is_dismissed]
    is_rolled_back = bool(lost) and resumed.lost_revision is not None and not resumed.may_hold_one
    # The history that was sent last decides. Older ones are left from earlier rollbacks.
    lost_ms = next((each.ahead_ms for each in lost if each.ahead_ms is not None), 0)
    if is_rolled_back and not (last_run.had_power_cut and lost_ms < LOST_MS_MAX):
        finding = f"its backups in {shown} hold later writes, so it runs on an old disk or a copy"
    elif _may_be_sent(state, own, last_run) and await _has_grown(own, look_again):
        finding = f"another node is sending its backups to {shown}, so this one runs on a copy"
    else:
        return None
    heads = [head for head in surveyed.heads if is_related(head, host)]
    return WaitNote(
        WaitReason.BEHIND_BACKUPS,
        finding,
        newer=tuple(label_of(host, each) for each in own),
        backup_to=state.destination.url,
        restorable={head.label: format_time(head.time_ms) for head in heads},
    )


def _may_be_sent(state: SenderState, own: Sequence[FoundHistory], last_run: LastRun) -> bool:
    """Is there a reason to watch? An ordinary restart has none, and a standby may be the sender."""
    if len(state.host.log_status().membership.members) != 1:
        return False
    marks, now_ms = [each.newest for each in own if each.newest], state.clock.wall_ms()
    is_recent = any(abs(now_ms - mark.time_ms) < RECENT_MS for mark in marks)
    has_run_since = any(mark.index > last_run.log_end for mark in marks)
    return has_run_since or (last_run.may_be_live_copy and is_recent)


async def _has_grown(
    own: Sequence[FoundHistory], look_again: Callable[[], Awaitable[Surveyed]]
) -> bool:
    await asyncio.sleep(WATCH_SECONDS)
    later = {each.history: each.newest for each in (await look_again()).histories}
    return any((later.get(each.history) or each.newest) != each.newest for each in own)
