"""`kvshim backup list`: the periods that can be restored, and the full backups."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Final

from kvshim.backup.destination.destinations import Destination, DestinationError
from kvshim.backup.layout.catalog import FullBackup, Timeline
from kvshim.backup.layout.histories import History, not_replaced, read_histories
from kvshim.backup.layout.manifest import manifest_of
from kvshim.backup.layout.missing_files import missing_files, with_current_full_backups
from kvshim.backup.layout.spans import PRECISION_MS, Span, read_runs, spans_of
from kvshim.backup.layout.times import format_start, format_time
from kvshim.backup.restore.restore_selection import named, origin
from kvshim.base.text import rough_size
from kvshim.cli.backup_source import open_backups
from kvshim.cli.output import say, say_json
from kvshim.cli.time_option import format_age

_MANIFESTS_AT_ONCE: Final = 16


@dataclass(frozen=True, slots=True)
class _FullBackup:
    time: str
    revision: int | None
    """None if the manifest is damaged."""
    verified: bool
    pins: Sequence[str]


@dataclass(frozen=True, slots=True)
class _Period:
    """Every second from `start` to `end` can be restored."""

    start: str
    end: str
    encrypted: bool
    key: str
    full_backups: Sequence[_FullBackup]


@dataclass(frozen=True, slots=True)
class _Cluster:
    cluster: str
    size_bytes: int
    periods: Sequence[_Period]
    missing: Sequence[str]


async def show(url: str, cluster: str, output: str) -> int:
    """Print the list. Raises `KvshimError`."""
    destination = await open_backups(url)
    found = await read_histories(destination)
    if not found:
        raise DestinationError("there are no backups yet")
    shown = sorted(named(found, cluster) if cluster else found, key=lambda each: each.begun_ms)
    listed = [await _read(destination, each) for each in shown]
    heads = not_replaced([each for each in found if each.restorable_timelines], found)
    if output == "json":
        default = heads[0].label if len(heads) == 1 else None
        say_json({"clusters": [asdict(each) for each in listed], "restore_default": default})
        return 0
    for history, each in zip(shown, listed, strict=True):
        say(f"Cluster {history.label}{origin(history, found)}", *_lines(each))
    if len(found) > 1 and heads:
        default = f"uses {heads[0].label}" if len(heads) == 1 else "needs --cluster"
        say(f"A restore {default}.")
    return 0


async def _read(destination: Destination, history: History) -> _Cluster:
    runs = {each.name: await read_runs(destination, each) for each in history.timelines}
    history = await with_current_full_backups(destination, history)
    limit = asyncio.Semaphore(_MANIFESTS_AT_ONCE)

    async def full_backup(timeline: Timeline, stored: FullBackup) -> _FullBackup:
        async with limit:
            try:
                revision = (await manifest_of(destination, timeline, stored)).revision
            except DestinationError:
                revision = None
        return _FullBackup(
            format_start(stored.name.time_ms), revision, stored.verified, stored.pins
        )

    periods = []
    for timeline in history.restorable_timelines:
        backups = await asyncio.gather(
            *(full_backup(timeline, each) for each in timeline.full_backups)
        )
        for span in spans_of(timeline, runs[timeline.name]):
            inside = [
                backup
                for stored, backup in zip(timeline.full_backups, backups, strict=True)
                if span.from_ms <= stored.name.time_ms <= span.to_ms
            ]
            periods.append(_period(timeline, span, inside))
    size = sum(run.size for each in runs.values() for run in each)
    size += sum(stored.size for _, stored in history.full_backups)
    return _Cluster(history.label, size, periods, missing_files(history, runs))


def _period(timeline: Timeline, span: Span, backups: Sequence[_FullBackup]) -> _Period:
    start = format_start(span.from_ms)
    end = max(start, format_time(span.to_ms))
    return _Period(start, end, timeline.full_backups[-1].encrypted, timeline.key, backups)


def _lines(cluster: _Cluster) -> Iterator[str]:
    before: _Period | None = None
    for period in cluster.periods:
        if before is not None and (gap := _gap(before, period)):
            yield f"  {gap}"
        moments = f"any moment from {period.start} to {period.end}"
        if period.start == period.end:
            moments = f"only the moment {period.start}"
        encrypted = f", encrypted (key {period.key or '?'})" if period.encrypted else ""
        yield f"  {moments} ({format_age(_ms(period.end), datetime.now(UTC))}){encrypted}"
        yield from (f"    {_full_backup_line(each)}" for each in period.full_backups)
        before = period
    yield from (f"  WRONG: {each}" for each in cluster.missing)
    yield f"  about {rough_size(cluster.size_bytes)} in total"


def _full_backup_line(backup: _FullBackup) -> str:
    verified = "verified" if backup.verified else "not verified"
    pins = "".join(f", pinned as {pin}" for pin in backup.pins)
    if backup.revision is None:
        return f"full backup of {backup.time}{pins}: WRONG: its manifest cannot be read"
    return f"full backup of {backup.time}, revision {backup.revision}, {verified}{pins}"


def _gap(before: _Period, after: _Period) -> str:
    """The line about a gap. Empty after a single restore point, whose own line implies the gap."""
    gap_ms = _ms(after.start) - _ms(before.end)
    if gap_ms < -2 * PRECISION_MS:
        return "the clock went backwards here: where the periods overlap, --at needs --occurrence"
    if gap_ms <= PRECISION_MS or before.start == before.end:
        return ""
    return f"gap of {gap_ms // 1000} s: nothing between {before.end} and {after.start}"


def _ms(time: str) -> int:
    return int(datetime.fromisoformat(time).timestamp() * 1000)
