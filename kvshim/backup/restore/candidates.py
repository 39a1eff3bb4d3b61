"""The backups from which a node could continue, for `cluster.operator.newest_data`. Event loop."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.destination.folder import ID_NAME, Folder
from kvshim.backup.destination.opening import open_to_read
from kvshim.backup.layout import catalog
from kvshim.backup.layout.changes import decode_changes
from kvshim.backup.layout.encryption import KeyFileError, keyring_in
from kvshim.backup.layout.histories import History, not_replaced, read_histories, relatives
from kvshim.backup.layout.restorable import Restorable
from kvshim.backup.layout.times import format_time
from raft.history import (
    MARKS_MAX,
    EntryMark,
    Evidence,
    HistoryComparison,
    HistoryVerdict,
    compare_histories,
)
from raft.interface import LogError
from raft.storage.log_reader import marks_in


@dataclass(frozen=True, slots=True)
class OwnHistory:
    """What identifies a node's history. 0 and None stand for unknown."""

    cluster_id: int = 0
    founding: int = 0
    committed: int = 0
    log_path: Path | None = None
    has_fork: bool = False
    """The node has recorded a fork, so other data is of its history only if that is proved."""


async def find_backups(
    url: str, key_file: str, own: OwnHistory, *, has_data: bool, after: int = 0
) -> list[tuple[Restorable, bool]]:
    """The histories that matter to a node, and whether each is a fork. Raises `KvshimError`.

    Unrelated clusters count only for a node that has neither data nor backups. With `after`, the
    node's own history says what it holds after that entry.
    """
    destination = await open_to_read(url)
    histories = [
        history for history in await read_histories(destination) if history.restorable_timelines
    ]
    if not histories and isinstance(destination, Folder) and not await destination.exists(ID_NAME):
        raise DestinationError("the folder is empty or missing; check that its disk is mounted")
    same = [history for history in histories if _may_be_own(history, own)]
    if not same:
        if has_data:
            return []
        return [(Restorable.of(history), True) for history in not_replaced(histories, histories)]
    same.sort(key=lambda history: history.timelines[-1].name, reverse=True)
    wanted = [history for history in not_replaced(same, histories) if not history.is_dismissed]
    verdicts = {
        history: (await _compare(destination, history, own, key_file)).verdict
        for history in wanted or same[:1]
    }
    continued = _continued(verdicts, own)
    heads = not_replaced(related_to(own, histories), histories)
    shown = dict.fromkeys([*verdicts, *(head for head in heads if not head.is_dismissed)])
    forks = [(Restorable.of(history), True) for history in shown if history is not continued]
    if continued is None:
        return forks
    surplus = await _surplus(destination, continued, after)
    return [(replace(Restorable.of(continued), surplus=surplus), False), *forks]


def related_to(own: OwnHistory, histories: Sequence[History]) -> list[History]:
    """A node's possible histories, and all that are linked to them by restores or recoveries."""
    same = [history for history in histories if _may_be_own(history, own)]
    return list(dict.fromkeys(other for history in same for other in relatives(history, histories)))


def _continued(verdicts: Mapping[History, HistoryVerdict], own: OwnHistory) -> History | None:
    """The node's own history: the first that its log proves, or the only one that it may be."""
    possible = [each for each, verdict in verdicts.items() if verdict is not HistoryVerdict.FORKED]
    proved = (each for each in possible if verdicts[each] is HistoryVerdict.SAME)
    return next(proved, possible[0] if len(possible) == 1 and not own.has_fork else None)


async def _surplus(destination: Destination, history: History, after: int) -> str:
    """What the backups hold after an entry, in words.

    By the names of files, which need no key. Some entries do not raise the revision.
    """
    last, end_ms = history.latest.end.entry, history.latest.restore_point_ms
    if not 0 < after < last.index:
        return ""
    files = (await catalog.with_changes(destination, history.latest, after, after)).changes
    first = next((file for file in files if file.first <= after + 1 <= file.last.index), None)
    since = f"from {format_time(first.time_ms)} " if first else ""
    return f"up to {last.index - after} revisions, backed up {since}until {format_time(end_ms)}"


def _may_be_own(history: History, own: OwnHistory) -> bool:
    if history.cluster_id != own.cluster_id:
        return False
    return history.id is None or own.founding in (0, history.id.founding)


async def _compare(
    destination: Destination, history: History, own: OwnHistory, key_file: str
) -> HistoryComparison:
    """Compare the last committed entries that both the backups and the log hold, if readable."""
    index = min(own.committed, history.latest.end.entry.index)
    begun = [timeline for timeline in history.restorable_timelines if timeline.first_index <= index]
    if (path := own.log_path) is None or not begun:
        return HistoryComparison(HistoryVerdict.UNKNOWN)
    timeline = await catalog.with_changes(destination, begun[-1], index, index)
    ends = [backup.name.at for backup in timeline.full_backups]
    ends += [file.last for file in timeline.changes]
    sent = [end.mark for end in sorted(ends) if end.index <= index][-MARKS_MAX:]
    logged: list[EntryMark] = []
    for last in {index, *(mark.index for mark in sent[-1:])}:
        with suppress(LogError):
            logged += await asyncio.to_thread(marks_in, path, last)
    by_names = compare_histories(Evidence(logged), Evidence(sent))
    if by_names.is_forked or by_names.is_same_through(index):
        return by_names
    holding = (file for file in timeline.changes if file.first <= index <= file.last.index)
    if (name := next(holding, None)) is not None:
        with suppress(KeyFileError, DestinationError):
            data = await destination.get(timeline.folder + name.file)
            keys = await keyring_in(key_file)
            cipher = await asyncio.to_thread(timeline.cipher, keys)
            changes = await asyncio.to_thread(decode_changes, name, data, cipher)
            sent += [
                EntryMark.of(entry)
                for entry in changes.entries
                if 0 <= index - entry.index < MARKS_MAX
            ]
    return compare_histories(Evidence(logged), Evidence(sent))
