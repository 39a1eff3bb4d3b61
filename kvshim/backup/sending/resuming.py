"""Decides which history in a destination is this cluster's, and where it ends. Event loop."""

import asyncio
import secrets
import zlib
from collections.abc import Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from typing import Final

from kvshim.backup.layout.histories import tag_of
from kvshim.backup.layout.markers import HistoryId
from kvshim.backup.layout.names import EntryName
from kvshim.backup.layout.position import Position
from kvshim.backup.sending.host import BackupHost, NotCaughtUp
from kvshim.backup.work.job_reports import (
    FoundHistory,
)
from raft.core.types import Compacted
from raft.history import Evidence, HistoryVerdict, compare_histories
from raft.interface import Index, ProposalDropped
from raft.storage.log_reader import marks_in, read_after

LEADER_SECONDS_MAX: Final = 5.0


@dataclass(frozen=True, slots=True)
class Resumed:
    """This cluster's history."""

    history: HistoryId
    found: FoundHistory | None
    """None if the destination has no files of it."""
    position: Position | None
    """None if the log does not continue it."""
    lost_revision: int | None = None
    """After a rollback: an upper bound on the revisions in the backups."""
    left: Sequence[FoundHistory] = ()
    """After a rollback: this cluster's other histories."""
    may_hold_one: bool = False
    """The log fits one of those as far as can be seen, so the rollback is not proved."""


class _Log(Enum):
    """The result of looking up a history's last entry in the log."""

    HOLDS = auto()
    MAY_HOLD = auto()
    """It has that index and term, but the entry is empty or has no checksum."""
    DIFFERS = auto()
    TRUNCATED = auto()


_BY_VERDICT: Final = {
    HistoryVerdict.SAME: _Log.HOLDS,
    HistoryVerdict.UNKNOWN: _Log.MAY_HOLD,
    HistoryVerdict.FORKED: _Log.DIFFERS,
}


async def resume(
    host: BackupHost, histories: Sequence[FoundHistory], known: HistoryId | None
) -> Resumed:
    """Find this cluster's history; `known` is the one that it last sent to.

    Raises `NotCaughtUp` if the log is too far behind to decide.
    """
    founding = host.founding()
    newest_first = sorted(histories, key=lambda stored: -stored.number)
    own = [
        stored for stored in newest_first if stored.history and stored.history.founding == founding
    ]
    own = [stored for stored in own if stored.history == known] if known else own
    old = [stored for stored in newest_first if stored.history is None]
    verdicts = []
    for stored in (*own, *old):
        is_left = label_of(host, stored) in host.left_histories()
        verdict = _Log.DIFFERS if is_left else await _compare(host, stored.position)
        verdicts.append(verdict)
        has_forked = _Log.DIFFERS in verdicts[: len(own)]
        if verdict is _Log.MAY_HOLD and await _has_last_command(host, stored):
            verdict = _Log.HOLDS
        if verdict is _Log.HOLDS or (verdict is _Log.MAY_HOLD and not has_forked):
            history = stored.history or known
            if history is None:  # 0.2.0 wrote it, and the first id may be taken
                history = _fork(founding) if own else HistoryId(founding)
            return Resumed(history, found=stored, position=stored.position)
    if not own:
        return Resumed(known or HistoryId(founding), found=None, position=None)
    newest = own[0]
    log_differs = verdicts[0] is _Log.DIFFERS
    if log_differs and founding:
        resumed = await _after_rollback(host, own, histories)
        left = [stored for stored in own if stored.history != resumed.history]
        return replace(resumed, left=left, may_hold_one=_Log.MAY_HOLD in verdicts)
    # All clusters created by 0.1.0 have founding id 0, so only the log can identify them.
    is_identified = founding != 0 or known is not None
    may_hold_others_data = not is_identified and newest.position is not None
    if log_differs or may_hold_others_data:
        return Resumed(_fork(founding), found=None, position=None)
    assert newest.history is not None
    return Resumed(newest.history, found=newest, position=None)


def label_of(host: BackupHost, stored: FoundHistory) -> str:
    """Unlike its `label`, this one does not change when a second history appears."""
    return f"{host.cluster_id:x}-{tag_of(stored.history)}" if stored.history else stored.label


async def _after_rollback(
    host: BackupHost, own: Sequence[FoundHistory], histories: Sequence[FoundHistory]
) -> Resumed:
    """The history that follows `own`, which is sorted newest first.

    Several members may notice the rollback, so each derives the same id. A sole member draws one,
    because only a second copy of its disk could derive the same.
    """
    founding, lost_revision = host.founding(), max(stored.revision_max for stored in own)
    if len(host.log_status().membership.members) != 1:
        successor = _successor(own[0])
        begun = next((stored for stored in histories if stored.history == successor), None)
        if begun is None or begun.position is None:
            return Resumed(successor, found=begun, position=None, lost_revision=lost_revision)
        if await _compare(host, begun.position) is _Log.HOLDS:
            return Resumed(successor, found=begun, position=begun.position)
    return Resumed(_fork(founding), found=None, position=None, lost_revision=lost_revision)


def _successor(lost: FoundHistory) -> HistoryId:
    assert lost.history is not None
    fork = zlib.crc32(f"{lost.history.fork:x}-{lost.number}".encode())
    return HistoryId(lost.history.founding, fork or 1)


def _fork(founding: int) -> HistoryId:
    return HistoryId(founding, secrets.randbits(32) or 1)


async def _has_last_command(host: BackupHost, stored: FoundHistory) -> bool:
    """Does the log provably have a history's last command, and all empty entries after it?"""
    if stored.position is None or not stored.preceding:
        return False
    end = stored.position.at
    sent = Evidence([entry.mark for entry in (end, *stored.preceding)])
    logged = Evidence(await asyncio.to_thread(marks_in, host.log_path, end.index))
    return compare_histories(sent, logged).is_same_through(end.index)


async def _compare(host: BackupHost, position: Position | None) -> _Log:
    """Look up a position's entry in the log.

    Only committed entries count: a deposed leader may hold others.
    """
    if position is None:
        return _Log.TRUNCATED
    at = position.at
    if host.log_status().commit_index < at.index:
        try:
            async with asyncio.timeout(LEADER_SECONDS_MAX):
                if await host.read_index() < at.index:
                    return _Log.DIFFERS
        except ProposalDropped, TimeoutError:
            raise NotCaughtUp("the cluster has no leader") from None
        if host.log_status().commit_index < at.index:
            raise NotCaughtUp("this member's log is behind the backups")
    try:
        part = await asyncio.to_thread(
            read_after, host.log_path, Index(at.index), Index(at.index), 0
        )
    except Compacted:
        return _Log.TRUNCATED if at.term <= host.log_status().term else _Log.DIFFERS
    if part is None:
        return _Log.DIFFERS
    return _BY_VERDICT[at.compare(EntryName(at.index, part.previous_term, part.previous_crc))]
